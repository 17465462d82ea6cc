//! Accounts for the time that a request waits, by stage. The slow log shows the result.
//!
//! The account is ambient, and a request that never waits reads no clock. Concurrent waits do not add up: each extends the account as it
//! was at its start, and the longest result stays. The account is thus the request's critical path.

use std::cell::RefCell;
use std::future::poll_fn;
use std::pin::Pin;
use std::time::Duration;

use thermocline_proto::replica::v1 as wire;
use tokio::time::Instant;

tokio::task_local! {
    static ACCOUNT: RefCell<Waits>;
}

/// The archive's place among the tiers.
pub const ARCHIVE: usize = u8::MAX as usize;

/// What a request waits for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Stage {
    /// A peer, or the search for a leader.
    Forward,
    /// Admission: a tier's queue, memory, or the write throttle.
    Queue,
    /// A read of a tier.
    Device,
    /// Earlier writes and transactions on its keys.
    Latch,
    /// A quorum: a log entry and its apply, or a read barrier.
    Commit,
    /// Anything else, such as a script.
    Other,
}

impl Stage {
    /// Every stage, with its name.
    pub const ALL: [(Self, &'static str); 6] = [
        (Self::Forward, "forward"),
        (Self::Queue, "queue"),
        (Self::Device, "device"),
        (Self::Latch, "latch"),
        (Self::Commit, "commit"),
        (Self::Other, "other"),
    ];
}

/// The time of each stage, and the slowest tier that was waited for.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Waits {
    micros: [u32; Stage::ALL.len()],
    tier: Option<Tier>,
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Tier {
    position: u8,
    /// Set if it is a peer's, whose pool may have other tiers than this node's.
    peer_name: Option<Box<str>>,
}

impl Waits {
    /// The time of one stage.
    pub fn micros(&self, stage: Stage) -> u64 {
        self.micros[stage as usize].into()
    }

    /// The time of all stages.
    pub fn total_micros(&self) -> u64 {
        self.micros.into_iter().map(u64::from).sum()
    }

    /// The tier's name, or an empty one. `local` names this node's tiers by position.
    pub fn tier_name<'a>(&self, local: impl FnOnce(usize) -> Option<&'a str>) -> String {
        match &self.tier {
            None => String::new(),
            Some(Tier { peer_name: Some(name), .. }) => name.to_string(),
            Some(tier) if usize::from(tier.position) == ARCHIVE => "archive".to_owned(),
            Some(tier) => local(tier.position.into()).unwrap_or_default().to_owned(),
        }
    }

    /// Gives `stage` the part of `elapsed` that no stage has yet.
    pub fn fill(&mut self, stage: Stage, elapsed: Duration) {
        let rest = elapsed.as_micros().saturating_sub(self.total_micros().into());
        let micros = &mut self.micros[stage as usize];
        *micros = micros.saturating_add(u32::try_from(rest).unwrap_or(u32::MAX));
    }

    /// Adds waits that followed these.
    pub fn append(&mut self, later: Self) {
        self.micros.iter_mut().zip(later.micros).for_each(|(micros, more)| *micros = micros.saturating_add(more));
        self.tier = self.tier.take().max(later.tier);
    }

    /// `None` if nothing was waited for. `local` is as in [`tier_name`](Self::tier_name).
    pub fn to_wire<'a>(&self, local: impl FnOnce(usize) -> Option<&'a str>) -> Option<wire::Waits> {
        if *self == Self::default() {
            return None;
        }
        let [forward_us, queue_us, device_us, latch_us, commit_us, other_us] = self.micros;
        let (tier, tier_name) = (self.tier.as_ref().map(|tier| u32::from(tier.position)), self.tier_name(local));
        Some(wire::Waits { forward_us, queue_us, device_us, latch_us, commit_us, other_us, tier, tier_name })
    }
}

impl From<wire::Waits> for Waits {
    fn from(encoded: wire::Waits) -> Self {
        let wire::Waits { forward_us, queue_us, device_us, latch_us, commit_us, other_us, tier, tier_name } = encoded;
        let position = tier.and_then(|position| u8::try_from(position).ok());
        let tier = position.map(|position| Tier { position, peer_name: Some(tier_name.into()) });
        Self { micros: [forward_us, queue_us, device_us, latch_us, commit_us, other_us], tier }
    }
}

/// Gives a future its own account.
pub fn scope<F: Future>(future: F) -> impl Future<Output = F::Output> {
    ACCOUNT.scope(RefCell::default(), future)
}

/// The account so far. It is empty outside a [`scope`].
pub fn current() -> Waits {
    ACCOUNT.try_with(|account| account.borrow().clone()).unwrap_or_default()
}

/// Empties the account for the next request.
pub fn clear() {
    update(|account| *account = Waits::default());
}

/// Notes that the request waits for a tier.
pub fn note_tier(tier: usize) {
    let tier = u8::try_from(tier).ok().map(|position| Tier { position, peer_name: None });
    update(|account| account.tier = account.tier.take().max(tier));
}

fn update(change: impl FnOnce(&mut Waits)) {
    ACCOUNT.try_with(|account| change(&mut account.borrow_mut())).unwrap_or_default();
}

/// Counts the time from a future's first `Pending` until it is dropped.
pub fn during<F: Future + Unpin>(stage: Stage, mut future: F) -> impl Future<Output = F::Output> {
    let mut wait = None;
    poll_fn(move |context| {
        let polled = Pin::new(&mut future).poll(context);
        if polled.is_pending() {
            wait.get_or_insert_with(|| Wait::start(stage));
        }
        polled
    })
}

/// A wait in progress. It counts when it is dropped, so a cancelled request has an account too.
#[must_use]
pub struct Wait {
    stage: Stage,
    /// The account and the time at the start. `None` outside a [`scope`].
    start: Option<([u32; Stage::ALL.len()], Instant)>,
}

impl Wait {
    /// Reads the clock.
    pub fn start(stage: Stage) -> Self {
        Self { stage, start: ACCOUNT.try_with(|account| (account.borrow().micros, Instant::now())).ok() }
    }

    /// Ends a wait for another task or node, which has `reported` its own waits. The remaining time goes to `rest`.
    pub fn end(&mut self, mut reported: Waits, rest: Stage) {
        let Some((micros, started)) = self.start.take() else { return };
        reported.fill(rest, started.elapsed());
        let mut path = Waits { micros, tier: None };
        path.append(reported);
        update(|account| {
            if path.total_micros() >= account.total_micros() {
                account.micros = path.micros;
            }
            account.tier = account.tier.take().max(path.tier);
        });
    }
}

impl Drop for Wait {
    fn drop(&mut self) {
        self.end(Waits::default(), self.stage);
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::{sleep, timeout};

    use super::*;

    async fn wait(stage: Stage, millis: u64) {
        during(stage, Box::pin(sleep(Duration::from_millis(millis)))).await;
    }

    /// The seconds of each stage.
    async fn account_of(request: impl Future<Output = ()>) -> [u32; 6] {
        scope(async {
            request.await;
            current().micros.map(|micros| micros / 1_000_000)
        })
        .await
    }

    #[tokio::test(start_paused = true)]
    async fn of_concurrent_waits_only_the_longest_chain_counts() {
        let read = async {
            wait(Stage::Queue, 2000).await;
            wait(Stage::Device, 3000).await;
        };
        let request = async {
            tokio::join!(read, wait(Stage::Forward, 4000));
            wait(Stage::Commit, 1000).await;
        };
        assert_eq!(account_of(request).await, [0, 2, 3, 0, 1, 0]);
    }

    #[tokio::test(start_paused = true)]
    async fn the_waits_of_a_peer_keep_their_stages_and_the_name_of_its_tier() {
        let request = async {
            let mut forwarding = Wait::start(Stage::Forward);
            sleep(Duration::from_secs(5)).await;
            let reported =
                Waits { micros: [0, 0, 4_000_000, 0, 0, 0], tier: Some(Tier { position: 1, peer_name: None }) };
            forwarding
                .end(reported.to_wire(|position| Some(["hot", "cold"][position])).unwrap().into(), Stage::Forward);
            note_tier(0);
            assert_eq!(current().tier_name(|position| Some(["hot", "warm", "cold"][position])), "cold");
        };
        assert_eq!(account_of(request).await, [1, 0, 4, 0, 0, 0]);
    }

    #[tokio::test(start_paused = true)]
    async fn a_cancelled_wait_counts() {
        let request = async { assert!(timeout(Duration::from_secs(2), wait(Stage::Device, 9000)).await.is_err()) };
        assert_eq!(account_of(request).await, [0, 0, 2, 0, 0, 0]);
    }
}
