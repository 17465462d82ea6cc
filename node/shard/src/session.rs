//! Client sessions: a retried write is applied once, and a retry whose outcome the shard has forgotten is refused.
//!
//! Part of a shard's replicated state: every replica makes the same decisions from the same entries, in their order,
//! however they are chunked. Time is the shard's own (`time`), never a clock here. Bounded in writes, so an answer can be "no
//! longer known".
//!
//! A client numbers its writes upwards. Write `n` is remembered in slot `n % WINDOW` until a later one takes that slot, so
//! a slot with a later write says that an earlier one was forgotten, and one with an earlier write that a later one was
//! not seen yet.
//!
//! Of a client that was forgotten nothing says that: its next write begins anew, and an earlier one that was sent again after that
//! would be applied twice. So no client is forgotten before all sendings of its writes are over ([`LONGEST_WRITE`]).
//!
//! `nodes` has the sessions of the nodes, which retry for the clients that send no request id.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use thermocline_engine::WriteOutcome;
use thermocline_proto::LONGEST_WRITE;

pub use self::receipt::staged_receipt;
pub use self::time::{Election, ShardTime};

pub(crate) mod nodes;
pub(crate) mod receipt;
mod time;

/// Writes that are remembered of a client. A client keeps the numbers of its writes under way closer than this.
pub const WINDOW: u64 = 64;
/// So many clients are remembered however long they are silent.
pub const KEPT_CLIENTS: usize = 4096;
/// Writes that a shard remembers, at most: all of as many clients, or the only one of each of 400 new clients a second.
pub const MAX_WRITES: usize = KEPT_CLIENTS * WINDOW as usize;
/// Among more clients one that was silent for so long is forgotten, in milliseconds. Half of that is for what is late on its way.
pub const FORGET_AFTER_MILLIS: u64 = 2 * 1000 * LONGEST_WRITE.as_secs();
/// Clients that are forgotten for a write, at most: more than come by it, and few enough that no entry waits for it.
const FORGOTTEN_AT_ONCE: usize = 2;

/// Who writes: 16 random bytes of the client.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ClientId(pub [u8; 16]);

impl fmt::Debug for ClientId {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "client {:032x}", u128::from_be_bytes(self.0))
    }
}

/// Names one write; a retry carries the same name.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RequestId {
    /// Who writes.
    pub client: ClientId,
    /// The how-manieth write of theirs.
    pub sequence: u64,
    /// Whether it may have been sent before. An unknown client's first sending begins a session; its retry is refused,
    /// since what became of the first sending is forgotten.
    pub retry: bool,
}

/// What is to be done with a write.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Admission {
    /// It was not seen before: it is to be applied, and [`Sessions::settle`] told what came of it.
    New,
    /// It was applied; this is what came of it.
    Repeated(WriteOutcome),
    /// It was admitted and what came of it is not told yet.
    Undecided,
    /// Whether it was applied is no longer known.
    Expired,
    /// More is written than can be remembered.
    NoRoom,
}

/// The write in a slot.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Remembered {
    sequence: u64,
    at_millis: u64,
    /// `None` while it is being applied.
    outcome: Option<WriteOutcome>,
}

/// One client's writes.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Session {
    /// In the order of their slots. No map, which would take many times the memory of the one write that most clients make.
    writes: Vec<Remembered>,
    last_write_millis: u64,
}

/// All sessions of a shard.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Sessions {
    clients: BTreeMap<ClientId, Session>,
    /// By when they wrote last: the first is the first to be forgotten.
    by_age: BTreeSet<(u64, ClientId)>,
    /// Of all clients together.
    writes: usize,
    time: ShardTime,
}

/// A write of a session as it is stored: one record for each slot.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct StoredWrite {
    /// Whose it is.
    pub client: ClientId,
    /// The how-manieth of theirs.
    pub sequence: u64,
    /// When it was admitted, by the shard's time.
    pub at_millis: u64,
    /// What came of it.
    pub outcome: WriteOutcome,
}

/// What a write did to the sessions beside its own slot.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Admitted {
    /// What is to be done with it.
    pub admission: Admission,
    /// Clients that were forgotten to make room, with their slots.
    pub forgotten: Vec<Forgotten>,
}

/// A client that was forgotten, with its slots.
pub type Forgotten = (ClientId, Vec<u64>);

/// The slot of a client's write.
#[must_use]
pub const fn slot(sequence: u64) -> u64 {
    sequence % WINDOW
}

impl Remembered {
    /// As it is stored, once it is known what came of it.
    fn stored(&self, client: ClientId) -> Option<StoredWrite> {
        let Self { sequence, at_millis, outcome } = *self;
        Some(StoredWrite { client, sequence, at_millis, outcome: outcome? })
    }
}

impl Session {
    /// Where the write is that has a write's slot, or where it belongs.
    fn place(&self, sequence: u64) -> Result<usize, usize> {
        self.writes.binary_search_by_key(&slot(sequence), |write| slot(write.sequence))
    }

    /// The write that has a write's slot.
    fn in_slot(&self, sequence: u64) -> Option<&Remembered> {
        self.place(sequence).ok().and_then(|place| self.writes.get(place))
    }
}

impl Sessions {
    /// Goes on to an entry with writes, which says what its leader's clock said.
    pub fn pass(&mut self, election: Election, clock_millis: u64) {
        self.time.pass(election, clock_millis);
    }

    /// How late it is: it belongs to what is stored.
    #[must_use]
    pub const fn time(&self) -> ShardTime {
        self.time
    }

    /// Decides what is to be done with a write, and takes its slot if it is new.
    pub fn admit(&mut self, request: RequestId) -> Admitted {
        let forgotten = self.forget_silent();
        let admission = self.judge(request);
        if admission == Admission::New {
            let write = Remembered { sequence: request.sequence, at_millis: self.time.millis, outcome: None };
            self.take_slot(request.client, write);
        }
        Admitted { admission, forgotten }
    }

    /// Remembers a write that [`judge`](Self::judge) found new and whose outcome is already known.
    pub(crate) fn record(&mut self, request: RequestId, outcome: WriteOutcome) -> StoredWrite {
        let RequestId { client, sequence, .. } = request;
        let write = StoredWrite { client, sequence, at_millis: self.time.millis, outcome };
        self.restore(write);
        write
    }

    pub(crate) fn judge(&self, request: RequestId) -> Admission {
        let session = self.clients.get(&request.client);
        match session.and_then(|session| session.in_slot(request.sequence)) {
            Some(there) if there.sequence == request.sequence => {
                there.outcome.map_or(Admission::Undecided, Admission::Repeated)
            }
            Some(there) if there.sequence > request.sequence => Admission::Expired,
            None if session.is_none() && request.retry => Admission::Expired,
            None if self.writes >= MAX_WRITES => Admission::NoRoom,
            // There is room, or it takes that of an earlier one.
            None | Some(_) => Admission::New,
        }
    }

    /// Notes what came of a write that was admitted; what to store of it. `None` where it was forgotten meanwhile.
    pub fn settle(&mut self, request: RequestId, outcome: WriteOutcome) -> Option<StoredWrite> {
        let session = self.clients.get_mut(&request.client)?;
        let place = session.place(request.sequence).ok()?;
        let there = session.writes.get_mut(place).filter(|write| write.sequence == request.sequence)?;
        there.outcome = Some(outcome);
        there.stored(request.client)
    }

    /// Puts back how late it was.
    pub const fn restore_time(&mut self, time: ShardTime) {
        self.time = time;
    }

    /// Puts back what was stored.
    pub fn restore(&mut self, write: StoredWrite) {
        let StoredWrite { client, sequence, at_millis, outcome } = write;
        // Only where the time was not stored is it behind its writes.
        self.time.millis = self.time.millis.max(at_millis);
        self.take_slot(client, Remembered { sequence, at_millis, outcome: Some(outcome) });
    }

    /// Everything that is remembered and decided, for a shard that splits off or a replica that joins.
    pub fn stored(&self) -> impl Iterator<Item = StoredWrite> + '_ {
        let all = self.clients.iter();
        all.flat_map(|(client, session)| session.writes.iter().filter_map(move |write| write.stored(*client)))
    }

    /// Takes in what another shard remembers, and returns what of it is new here: of two writes in a slot the later one, which says
    /// that the earlier one is over.
    ///
    /// The other shard's time is not this one's. Its clients are as old as they were there, and time stands still until the next
    /// entry: whatever passed here since the last one, they may have written meanwhile.
    pub fn absorb(&mut self, other: &Self) -> Vec<StoredWrite> {
        self.time = self.time.stopped();
        let mut taken = Vec::new();
        for theirs in other.stored() {
            let age = other.time.millis.saturating_sub(theirs.at_millis);
            let at_millis = self.time.millis.saturating_sub(age);
            let session = self.clients.get(&theirs.client);
            let ours = session.and_then(|session| session.in_slot(theirs.sequence)?.stored(theirs.client));
            let later = ours.filter(|ours| ours.sequence >= theirs.sequence).unwrap_or(theirs);
            // Whichever is forgotten, the client wrote at that time.
            let at_millis = ours.map_or(at_millis, |ours| ours.at_millis.max(at_millis));
            let now = StoredWrite { at_millis, ..later };
            if ours != Some(now) {
                self.restore(now);
                taken.push(now);
            }
        }
        taken
    }

    /// How many clients are remembered.
    #[must_use]
    pub fn clients(&self) -> usize {
        self.clients.len()
    }

    fn take_slot(&mut self, client: ClientId, write: Remembered) {
        let new = || Session { writes: Vec::with_capacity(1), last_write_millis: 0 };
        let session = self.clients.entry(client).or_insert_with(new);
        self.by_age.remove(&(session.last_write_millis, client));
        session.last_write_millis = session.last_write_millis.max(write.at_millis);
        self.by_age.insert((session.last_write_millis, client));
        match session.place(write.sequence) {
            Ok(place) => session.writes[place] = write,
            Err(place) => {
                session.writes.insert(place, write);
                self.writes += 1;
            }
        }
    }

    /// Forgets clients that were silent for long, where there are many or there is no room.
    pub(crate) fn forget_silent(&mut self) -> Vec<Forgotten> {
        let mut forgotten = Vec::new();
        while forgotten.len() < FORGOTTEN_AT_ONCE
            && (self.clients.len() > KEPT_CLIENTS || self.writes >= MAX_WRITES)
            && let Some(one) = self.forget_oldest()
        {
            forgotten.push(one);
        }
        forgotten
    }

    /// Forgets the client that was silent for longest, if that is long enough.
    fn forget_oldest(&mut self) -> Option<Forgotten> {
        let (last, client) = *self.by_age.first()?;
        if self.time.millis.saturating_sub(last) < FORGET_AFTER_MILLIS {
            return None;
        }
        self.by_age.pop_first();
        let session = self.clients.remove(&client)?;
        self.writes -= session.writes.len();
        Some((client, session.writes.iter().map(|write| slot(write.sequence)).collect()))
    }
}

#[cfg(test)]
#[path = "session_test.rs"]
mod tests;
