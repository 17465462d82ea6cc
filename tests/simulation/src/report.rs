//! What came of a run.

use std::fmt;

use crate::faults::Wrongs;
use crate::hardware::HardwareFaults;
use crate::invariant::Violation;
use crate::observer::Sights;
use crate::operator::Asked;

/// What came of a run.
#[derive(Debug, Clone)]
pub struct Report {
    /// Its seed.
    pub seed: u64,
    /// The first invariant that did not hold, and when.
    pub violation: Option<(u64, Violation)>,
    /// The hash of all that happened.
    pub hash: u128,
    /// How many events that is.
    pub events: u64,
    /// Messages that were sent.
    pub messages: u64,
    /// Simulated milliseconds.
    pub millis: u64,
    /// Calls of clients that were answered.
    pub answered: usize,
    /// Writes whose outcome nobody was told.
    pub open: usize,
    /// Bank transfers that committed, and those with an unknown outcome.
    pub transactions: (u64, u64),
    /// What was seen.
    pub sights: Sights,
    /// What was asked for.
    pub asked: Asked,
    /// Jobs that were done.
    pub done: usize,
    /// Of these, exchanges of a data replica with the witness.
    pub exchanges: usize,
    /// What went wrong.
    pub wrongs: Wrongs,
    /// Faults of disks and clocks.
    pub hardware: HardwareFaults,
    /// Leases that were seen to expire.
    pub expired: u64,
    /// Reads that a leader lease confirmed.
    pub lease_reads: u64,
}

impl fmt::Display for Report {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { seed, hash, events, messages, millis, answered, open, done, exchanges, .. } = self;
        let (sights, asked, wrongs) = (self.sights, self.asked, self.wrongs);
        writeln!(formatter, "seed={seed} hash={hash:032x} events={events} messages={messages} millis={millis}")?;
        writeln!(
            formatter,
            "answered={answered} open={open} elections={} shards={} snapshots={} splits={} merges={} jobs={} done={done} exchanges={exchanges} transfers={} purges={}",
            sights.elections,
            sights.shards,
            sights.snapshots,
            asked.splits,
            sights.merges,
            asked.jobs,
            asked.transfers,
            asked.purges,
        )?;
        writeln!(formatter, "committed={} abandoned={}", self.transactions.0, self.transactions.1)?;
        let HardwareFaults { full_disks, failed_disks, hung_disks, wrong_clocks } = self.hardware;
        write!(formatter, "full-disks={full_disks} failed-disks={failed_disks} hung-disks={hung_disks} ")?;
        writeln!(formatter, "wrong-clocks={wrong_clocks} expired={} lease-reads={}", self.expired, self.lease_reads)?;
        write!(
            formatter,
            "kills={} power-losses={} pauses={} cuts={} others={}",
            wrongs.kills, wrongs.power_losses, wrongs.pauses, wrongs.cuts, wrongs.others,
        )?;
        match &self.violation {
            None => Ok(()),
            Some((at, violation)) => write!(formatter, "\nviolation after {at} ms: {violation}"),
        }
    }
}
