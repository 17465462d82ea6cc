//! Drives one transaction through two-phase commit.

use std::collections::VecDeque;
use std::sync::Weak;

use bytes::Bytes;
use futures::future::join_all;
use thermocline_proto::replica::v1::{self as wire, PrepareMode};
use thermocline_proto::v1;

use super::part::Part;
use super::{CONCURRENCY, Failure, Lease, Shards, complete, finish, insist};
use crate::operation::{self, Change, Kind, Obstacle, Operation, Outcome, Update, blocked};
use crate::session::RequestId;

/// The lock timeout of each attempt. A dead coordinator blocks its keys briefly, and a slow batch still gets through.
pub const LOCK_TIMEOUTS_MS: [u64; 4] = [2_000, 5_000, 15_000, 60_000];

/// Applies an update atomically, whichever shards its keys are in. Dropping the future leaves the locks to the resolver.
///
/// The outcome is that of a single-shard update, or [`Obstacle::Aborted`] if every attempt timed out without effect.
///
/// # Errors
/// When a shard stays unavailable. The failure is never [`Failure::SpansShards`].
pub async fn commit<S: Shards>(
    shards: &S,
    update: Update,
    request: Option<RequestId>,
) -> Result<Outcome, Failure<S::Error>> {
    let mut transaction = Transaction::new(request);
    let result = transaction.write(shards, &update, Order::ByKey).await;
    transaction.clean_up(shards).await;
    result
}

/// How the parts after the anchor's are prepared.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Order {
    /// One after the other.
    ByKey,
    /// All at once, and by key after a conflict. Every node must support the feature `request-core`.
    Parallel,
}

#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
enum State {
    #[default]
    Open,
    /// The commit was sent and has no answer. Only the resolvers may release the locks.
    InDoubt,
    Committed,
}

/// `None` once all parts are prepared. Otherwise the outcome that ended the attempt. A failure has had no effect.
type Prepared<S> = Result<Option<Outcome>, Failure<<S as Shards>::Error>>;

/// The coordinator's state of a transaction. Internal to Thermocline's crates.
///
/// Its owner ends it with [`clean_up`](Self::clean_up), also after a failure or after dropping the future of another method.
#[derive(Debug, Default)]
pub struct Transaction {
    request: Option<RequestId>,
    timeout_ms: u64,
    receipts: Vec<wire::StagedReceipt>,
    /// Its spans cover every prepare that may have taken effect.
    decision: wire::Decision,
    state: State,
    has_yielded: bool,
    callers: Vec<Weak<()>>,
}

impl Transaction {
    /// A transaction without locks.
    #[must_use]
    pub fn new(request: Option<RequestId>) -> Self {
        Self { request, timeout_ms: LOCK_TIMEOUTS_MS[0], ..Self::default() }
    }

    /// Sets the receipts that are staged with the changes. After [`lock`](Self::lock), their keys must be among the locked ones.
    pub fn set_receipts(&mut self, receipts: Vec<wire::StagedReceipt>) {
        self.receipts = receipts;
    }

    /// Once one of these callers has gone, every prepare and commit that has not begun ends with [`Obstacle::Aborted`].
    ///
    /// A commit that has begun may still be repeated. All keys are locked by then, so no later write can overtake it.
    pub fn serve(&mut self, callers: impl IntoIterator<Item = Weak<()>>) {
        self.callers.extend(callers);
    }

    fn is_abandoned(&self) -> bool {
        self.callers.iter().any(|caller| caller.strong_count() == 0)
    }

    /// Whether parallel prepares met another transaction's locks.
    #[must_use]
    pub const fn has_yielded(&self) -> bool {
        self.has_yielded
    }

    /// As [`commit`], but returns at the commit point.
    pub async fn write<S: Shards>(
        &mut self,
        shards: &S,
        update: &Update,
        order: Order,
    ) -> Result<Outcome, Failure<S::Error>> {
        for timeout_ms in LOCK_TIMEOUTS_MS {
            self.timeout_ms = timeout_ms;
            let outcome = match self.prepare(shards, update, order).await? {
                None => self.commit(shards).await?,
                Some(Outcome::ConditionFailed(failed)) => self.reject(shards, failed).await?,
                Some(outcome) => outcome,
            };
            if outcome != blocked(Obstacle::Aborted) {
                return Ok(outcome);
            }
        }
        Ok(blocked(Obstacle::Aborted))
    }

    /// Starts an attempt that checks an update's conditions and stages its changes.
    pub async fn prepare<S: Shards>(&mut self, shards: &S, update: &Update, order: Order) -> Prepared<S> {
        let receipts = self.receipts.clone();
        let whole = || Part::new(update.clone(), Vec::new()).with_receipts(&receipts);
        if order == Order::Parallel && !self.has_yielded {
            self.clean_up(shards).await;
            match self.prepare_all(shards, whole(), PrepareMode::Yield).await? {
                Some(outcome) if outcome == blocked(Obstacle::Locked) => self.has_yielded = true,
                prepared => return Ok(prepared),
            }
        }
        self.clean_up(shards).await;
        self.prepare_all(shards, whole(), PrepareMode::Queue).await
    }

    /// Starts an attempt that locks keys in their order, before its changes are known. Only its commit proves that the locks were held
    /// throughout. Every node must support the feature `request-core`.
    pub async fn lock<S: Shards>(&mut self, shards: &S, keys: Vec<Bytes>, timeout_ms: u64) -> Prepared<S> {
        self.clean_up(shards).await;
        self.timeout_ms = timeout_ms;
        self.prepare_all(shards, Part::new(Update::default(), keys), PrepareMode::Queue).await
    }

    /// Locks further keys after [`lock`](Self::lock), if the conditions on them hold. They are out of key order, so the outcome is
    /// [`Obstacle::Locked`] if one stays in use. After an obstacle some of them may be locked.
    ///
    /// `keys` must not include the anchor: locking it again would let an aborted transaction commit.
    pub async fn extend<S: Shards>(
        &mut self,
        shards: &S,
        keys: Vec<Bytes>,
        conditions: Vec<v1::Condition>,
    ) -> Prepared<S> {
        self.prepare_all(shards, Part::new(Update { conditions, changes: Vec::new() }, keys), PrepareMode::Yield).await
    }

    /// Begins long work after [`lock`](Self::lock). No later write can overtake it, so it outlives its callers: one that times out
    /// and retries would otherwise never see it end. `readable_until_ms` is the first expiry among the locked records, or 0.
    pub fn lease(&mut self, readable_until_ms: u64) -> Lease {
        self.callers.clear();
        Lease { transaction: self.decision.transaction.clone(), readable_until_ms }
    }

    /// Stages changes to the locked keys and to their elements. `keys` must be all locked keys.
    pub async fn stage<S: Shards>(&mut self, shards: &S, keys: Vec<Bytes>, changes: Vec<Change>) -> Prepared<S> {
        let (whole, locked) = (Part::new(Update { conditions: Vec::new(), changes }, keys), self.decision.spans.len());
        let obstacle = self.prepare_all(shards, whole.with_receipts(&self.receipts), PrepareMode::Stage).await?;
        if obstacle.is_none() {
            // The new spans cover all locks. A former one would finish a collection's head before its elements.
            self.decision.spans.drain(..locked);
        }
        Ok(obstacle)
    }

    async fn prepare_all<S: Shards>(&mut self, shards: &S, whole: Part, mode: PrepareMode) -> Prepared<S> {
        let mut parts = VecDeque::from(whole.split(|key| shards.shard_end(key)));
        if mode == PrepareMode::Stage {
            self.decision.spans.extend(parts.iter().filter(|part| !part.has_changes()).filter_map(Part::span));
            parts.retain(Part::has_changes);
        }
        let mut is_in_order = mode != PrepareMode::Stage && self.decision.transaction.is_none();
        while !parts.is_empty() {
            if self.is_abandoned() {
                return Ok(Some(blocked(Obstacle::Aborted)));
            }
            is_in_order &= mode == PrepareMode::Queue || self.decision.transaction.is_none() || parts.len() == 1;
            let (count, mode) = if is_in_order { (1, PrepareMode::Queue) } else { (CONCURRENCY, mode) };
            if let Some(outcome) = self.prepare_first(shards, &mut parts, count, mode).await? {
                return Ok(Some(outcome));
            }
        }
        Ok(None)
    }

    /// Sends up to `count` parts at once. One that spans shards returns to the front in two halves.
    async fn prepare_first<S: Shards>(
        &mut self,
        shards: &S,
        parts: &mut VecDeque<Part>,
        count: usize,
        mode: PrepareMode,
    ) -> Prepared<S> {
        let sent: Vec<_> =
            parts.drain(..count.min(parts.len())).filter_map(|part| Some((part.span()?, part))).collect();
        let settled = self.decision.spans.len();
        // Noted first, in case this future is dropped.
        self.decision.spans.extend(sent.iter().map(|(span, _)| span.clone()));
        let prepares: Vec<_> = sent.iter().map(|(_, part)| insist(shards, self.operation(part, mode))).collect();
        let results = join_all(prepares).await;
        self.decision.spans.truncate(settled);
        let mut prepared = Ok(None);
        // In reverse, so that the obstacle with the smallest key is reported.
        for ((span, mut part), result) in sent.into_iter().zip(results).rev() {
            match result {
                Ok(Outcome::Prepared(version)) => {
                    let anchor = span.start.clone();
                    self.decision.transaction.get_or_insert(wire::TransactionId { anchor, version });
                    self.decision.version = self.decision.version.max(version);
                    self.decision.spans.push(span);
                }
                Ok(outcome) => prepared = Ok(Some(outcome)),
                Err(Failure::SpansShards(boundary)) => {
                    let left = part.split_to(&boundary);
                    parts.push_front(part);
                    parts.push_front(left);
                }
                // Nothing can commit without this coordinator. The shard's next leader resolves any locks.
                Err(Failure::Refused(error) | Failure::Unknown(error)) => prepared = Err(Failure::Refused(error)),
            }
        }
        prepared
    }

    fn operation(&self, part: &Part, mode: PrepareMode) -> Operation {
        let transaction = self.decision.transaction.clone();
        // The anchor's shard keeps the session.
        let request = self.request.filter(|_| transaction.is_none());
        let prepare =
            wire::Prepare { transaction, timeout_ms: self.timeout_ms, mode: mode.into(), ..part.to_prepare() };
        operation::new(Kind::Prepare(prepare), request)
    }

    /// Records the decision. The outcome is [`Obstacle::Aborted`] if the locks have timed out.
    pub async fn commit<S: Shards>(&mut self, shards: &S) -> Result<Outcome, Failure<S::Error>> {
        if self.is_abandoned() {
            return Ok(blocked(Obstacle::Aborted));
        }
        let commit = operation::new(Kind::Commit(self.decision.clone()), self.request);
        self.state = State::InDoubt;
        let outcome = match shards.execute(commit.clone()).await {
            Err(Failure::Unknown(error)) => match shards.execute(commit).await {
                Ok(done @ Outcome::Done(_)) => done,
                // A transaction that the resolver has completed and forgotten also looks aborted.
                Ok(_) | Err(_) => return Err(Failure::Unknown(error)),
            },
            result => result?,
        };
        self.state = if matches!(outcome, Outcome::Done(_)) { State::Committed } else { State::Open };
        Ok(outcome)
    }

    /// Makes a failed condition the request's outcome, unless another attempt of the request has one.
    async fn reject<S: Shards>(&self, shards: &S, failed: v1::ConditionFailed) -> Result<Outcome, Failure<S::Error>> {
        let (Some(transaction), Some(_)) = (&self.decision.transaction, self.request) else {
            return Ok(Outcome::ConditionFailed(failed));
        };
        let reject = wire::Reject { anchor: transaction.anchor.clone(), failed: Some(failed) };
        insist(shards, operation::new(Kind::Reject(reject), self.request)).await
    }

    /// Releases the locks, and applies the changes if the transaction has committed. The resolvers do whatever fails here.
    pub async fn clean_up<S: Shards>(&mut self, shards: &S) {
        self.clean_up_then(shards, || ()).await;
    }

    /// As [`clean_up`](Self::clean_up). It calls `unlocked` as soon as the next transaction can have the keys.
    pub async fn clean_up_then<S: Shards>(&mut self, shards: &S, unlocked: impl FnOnce()) {
        let decision = std::mem::take(&mut self.decision);
        match std::mem::take(&mut self.state) {
            State::Committed => return complete(shards, decision, unlocked).await,
            State::Open if decision.transaction.is_some() => {
                finish(shards, &wire::Decision { version: 0, ..decision }).await;
            }
            State::Open | State::InDoubt => {}
        }
        unlocked();
    }
}
