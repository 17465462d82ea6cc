//! How long things take in a group, and what openraft is told by that.

use std::time::Duration;

use openraft::{Config, SnapshotPolicy};

/// How long things take in a group. The same for all of its replicas.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Pace {
    /// Between two signs of life of the leader.
    pub heartbeat: Duration,
    /// The shortest silence of the leader after which another one asks for votes. The longest is half as long again, and as
    /// long is a leader's promise not to be replaced.
    pub election: Duration,
}

impl Pace {
    /// How long a leader waits for the answer to a sign of life. A leader whose followers answer later is never told that it
    /// leads, and answers nothing, while they hear it and choose no other one: so it is as long as it may be, which is shorter
    /// than the shortest election.
    fn answer(self) -> Duration {
        self.election * 2 / 3
    }

    /// How long a leader counts as heard by a quorum after it was: the longest silence before an election.
    pub(super) fn lease(self) -> Duration {
        self.election * 3 / 2
    }

    /// How long a replica neither votes nor campaigns after a request of its leader. No election starts sooner anyway. A later build
    /// must not shorten it, because the leases of this one rely on it.
    pub(super) const fn grant(self) -> Duration {
        self.election
    }

    /// How long a leader serves reads after the start of a ReadIndex round. It ends before the grants do if every clock's rate is
    /// within 10 % of real time: 0.8 / 0.9 < 1 / 1.1.
    pub(super) fn read_lease(self) -> Duration {
        self.grant() * 4 / 5
    }

    /// How long a replica that heard its leader need not look whether it is to stand for election. With the time until the next
    /// sign of life is due and one tick of openraft it is shorter than the longest election. openraft does not know of signs
    /// that nobody answers, and may stand as soon as it looks: so this outlasts two signs that are late.
    pub(super) fn calm(self) -> Duration {
        self.election * 3 / 4
    }

    /// How long a leader that no quorum answers is silent, so that those who hear it without being heard choose another one, and
    /// how long it tries again then. The others' promise to it and one election, and half as much for chance.
    pub(super) fn silence(self) -> Duration {
        self.lease() * 3
    }

    /// How long an unfit replica leaves a leaderless shard to healthier ones. After that it may be the only one that can win.
    pub(super) fn deference(self) -> Duration {
        self.election * 5
    }

    /// How long a heartbeat waits for the follower's log sync before it is answered without it.
    pub(super) fn sync_wait(self) -> Duration {
        self.heartbeat / 3
    }

    /// The longest time that a voter adds to an election because its own sync was slow.
    pub(super) fn slow_sync(self) -> Duration {
        self.election * 10
    }

    /// How long a follower answers heartbeats although its log sync does not finish. After that it counts as unreachable.
    pub(super) fn longest_sync(self) -> Duration {
        self.election * 25
    }

    /// How long a leader may take to hand a large entry to its log store. After that it counts as stuck and is replaced.
    pub(super) fn longest_append(self, bytes: usize) -> Duration {
        const SLOWEST_BYTES_PER_SECOND: f64 = 16.0 * 1024.0 * 1024.0;
        self.election + Duration::from_secs_f64(bytes as f64 / SLOWEST_BYTES_PER_SECOND)
    }
}

impl Default for Pace {
    /// So that writes are back 3 s after their leader was killed: `make bench-promises` measures it
    /// (see `docs/reference/benchmarks.md`).
    fn default() -> Self {
        Self { heartbeat: Duration::from_millis(150), election: Duration::from_millis(600) }
    }
}

/// What openraft is told; its defaults are made for a demonstration.
pub(super) fn config(pace: Pace, may_lead: bool) -> Result<Config, openraft::ConfigError> {
    let millis = |duration: Duration| u64::try_from(duration.as_millis()).unwrap_or(u64::MAX);
    let config = Config {
        // Signs of life go out at the pace of `replica/pulse.rs`, and only there: openraft's own would be more messages, each by
        // itself.
        heartbeat_interval: millis(pace.answer()),
        enable_heartbeat: false,
        election_timeout_min: millis(pace.election),
        election_timeout_max: millis(pace.lease()),
        // `replica/quorum_loss.rs` silences a leader without a quorum.
        quorum_loss_probe_interval: None,
        // One that was cut off does not end the others' term when it comes back.
        enable_pre_vote: Some(true),
        // A leader that restarts stands for election like everybody: entries that it had sent and not synced are gone with a
        // power loss, and in its old term it would give their names to others.
        enable_leader_restore: Some(false),
        // A witness leads only where nobody else can: the watchdog sees to that. A replica whose snapshot was installed by half
        // never does.
        enable_elect: may_lead,
        // The shard's log says what of it may go (`host/log_bounds.rs`): a count of entries here would not know who needs them.
        snapshot_policy: SnapshotPolicy::Never,
        // Rings for statistics that are not compiled in.
        log_stage_capacity: Some(1),
        max_in_snapshot_log_to_keep: u64::MAX,
        ..Config::default()
    };
    config.validate()
}

/// The time from `now` to the next multiple of `period`. Timers that use it with the same clock fire together.
pub(super) const fn until_next(period: Duration, now: Duration) -> Duration {
    period.saturating_sub(Duration::from_nanos_u128(now.as_nanos() % period.as_nanos()))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn no_default_of_the_library_that_is_meant_for_a_demonstration_is_left() {
        let config = config(Pace::default(), true).unwrap();
        assert_eq!(config.enable_pre_vote, Some(true));
        assert_eq!(
            (config.heartbeat_interval, config.election_timeout_min, config.election_timeout_max),
            (400, 600, 900)
        );
        assert!(!config.enable_heartbeat);
        // It would silence a leader after a local stall. `replica/quorum_loss.rs` replaces it, and tests the same intervals.
        assert_eq!(config.quorum_loss_probe_interval, None);
        // What of a log may go is decided by those who know who needs it.
        assert_eq!((config.snapshot_policy, config.max_in_snapshot_log_to_keep), (SnapshotPolicy::Never, u64::MAX));
        // A follower whose log went back has lost its disk under its old number.
        assert_ne!(config.allow_log_reversion, Some(true));
    }

    #[test]
    fn a_replica_whose_leader_falls_silent_looks_again_before_the_longest_election() {
        let pace = Pace::default();
        // As openraft has it.
        let tick = pace.answer() * 13 / 64;
        assert!(pace.calm() + pace.heartbeat + tick < pace.lease());
        assert!(pace.calm() >= pace.heartbeat * 3, "two signs of life that are late change nothing");
    }

    #[test]
    fn a_witness_and_a_replica_without_data_ask_for_no_votes_by_themselves() {
        assert!(config(Pace::default(), true).unwrap().enable_elect);
        assert!(!config(Pace::default(), false).unwrap().enable_elect);
    }

    #[test]
    fn the_library_is_pinned_to_a_version_that_has_the_fixes_it_needs() {
        let manifest = include_str!("../../../../Cargo.toml");
        let line = manifest.lines().find(|line| line.starts_with("openraft = ")).unwrap();
        let version = line.split('"').nth(1).unwrap();
        // Before alpha 37 it commits on less than a quorum after some changes of members; exactly one version, for each next one
        // is to pass the whole suite first.
        let alpha: u32 = version.strip_prefix("=0.10.0-alpha.").unwrap().parse().unwrap();
        assert!(alpha >= 37, "{version}");
    }
}
