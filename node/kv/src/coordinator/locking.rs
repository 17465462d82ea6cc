//! Runs a group of programs under locks, which no concurrent write can invalidate.
//!
//! A script may use further keys, such as that of the job which it pops. Releasing the locks to take all in key order would let
//! another script pop that job. So the transaction keeps them, and *extends* them on the condition that the further keys are
//! unchanged. An extension could deadlock, so it yields to other locks, and the transaction then starts over with all known keys.

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use thermocline_proto::replica::v1::Program;
use thermocline_shard::operation::{Obstacle, Outcome, Update, blocked};
use thermocline_shard::program::staging_key;
use thermocline_shard::transaction::{Failure, LOCK_TIMEOUTS_MS};
use tokio::time::Instant;

use super::Coordinator;
use super::commit::{Attempted, Open, committed, timed_out};
use super::evaluation::{Locks, keys_of};
use super::view::Evaluated;

/// A transaction starts over for this long while its extensions yield.
const RESTART_TIMEOUT: Duration = Duration::from_secs(30);
/// It also starts over after this many evaluations.
const MAX_EVALUATIONS: usize = 16;

/// Or else the obstacle that has ended an attempt without effect.
type Unobstructed<T> = Result<T, Box<Outcome>>;

impl Coordinator {
    /// The outcomes of the first programs. `undeclared` has the further keys that they are likely to use.
    pub(super) async fn run_under_locks(
        &self,
        open: &mut Open,
        programs: &[Program],
        undeclared: Vec<Bytes>,
        evaluation_time: Duration,
    ) -> Attempted<Vec<Outcome>> {
        let mut keys: BTreeSet<Bytes> = keys_of(programs).into_iter().chain(undeclared).collect();
        let (deadline, mut timeouts_ms) = (Instant::now() + RESTART_TIMEOUT, lock_timeouts_ms(evaluation_time));
        while let [timeout_ms, longer @ ..] = timeouts_ms {
            let (outcome, replies) = match self.lock_and_evaluate(open, programs, &mut keys, *timeout_ms).await? {
                Ok(Evaluated { outcomes, update, .. }) => {
                    open.stage_receipts(programs, &outcomes, &update);
                    (self.stage_and_commit(open, &keys, update).await?, outcomes)
                }
                Err(obstacle) => (*obstacle, Vec::new()),
            };
            if outcome == blocked(Obstacle::Aborted) {
                timeouts_ms = longer;
            } else if outcome != blocked(Obstacle::Locked) {
                return committed(&outcome).map(|()| replies);
            } else if Instant::now() >= deadline {
                break;
            }
        }
        Err(Failure::Refused(timed_out()))
    }

    /// Returns an evaluation whose keys are all locked, and which needs no conditions. Adds the keys that it finds to `keys`.
    async fn lock_and_evaluate(
        &self,
        open: &mut Open,
        programs: &[Program],
        keys: &mut BTreeSet<Bytes>,
        timeout_ms: u64,
    ) -> Attempted<Unobstructed<Evaluated>> {
        let shards = &*self.dispatcher;
        self.reserve(open, &Update::default(), &listed(keys))?;
        if let Some(obstacle) = open.transaction.lock(shards, listed(keys), timeout_ms).await? {
            return Ok(Err(obstacle.into()));
        }
        // Keys may depend on the time, and on random numbers that it seeds.
        let mut pinned_ms = None;
        for _ in 0..MAX_EVALUATIONS {
            let evaluated = if open.stages {
                Box::pin(self.evaluate_staging(open, programs, listed(keys), pinned_ms)).await?
            } else {
                let evaluation = self.reader.evaluate_on(programs, listed(keys), Locks::Held, pinned_ms);
                Some(evaluation.await.map_err(Failure::Refused)?)
            };
            let Some(mut evaluated) = evaluated else { return Ok(Err(blocked(Obstacle::Aborted).into())) };
            let mut conditions = std::mem::take(&mut evaluated.update.conditions);
            if evaluated.undeclared.is_empty() {
                return Ok(Ok(evaluated));
            }
            conditions.retain(|condition| !keys.contains(&condition.key));
            keys.extend(evaluated.undeclared.iter().cloned());
            self.reserve(open, &evaluated.update, &listed(keys))?;
            match open.transaction.extend(shards, evaluated.undeclared.clone(), conditions).await? {
                // The program has stopped to have these keys locked before it stages.
                None if open.stages && evaluated.outcomes.iter().any(|outcome| staging_key(outcome).is_some()) => {
                    pinned_ms = Some(evaluated.now_ms);
                    continue;
                }
                None => return Ok(Ok(evaluated)),
                Some(Outcome::ConditionFailed(_)) => self.count_conflict(),
                Some(obstacle) => return Ok(Err(obstacle.into())),
            }
            if let Some(obstacle) = open.transaction.extend(shards, evaluated.undeclared, Vec::new()).await? {
                return Ok(Err(obstacle.into()));
            }
            pinned_ms = Some(evaluated.now_ms);
        }
        Ok(Err(blocked(Obstacle::Locked).into()))
    }

    async fn stage_and_commit(&self, open: &mut Open, keys: &BTreeSet<Bytes>, update: Update) -> Attempted<Outcome> {
        let (keys, shards) = (listed(keys), &*self.dispatcher);
        self.reserve(open, &update, &keys)?;
        match open.transaction.stage(shards, keys, update.changes).await? {
            Some(obstacle) => Ok(obstacle),
            None => open.transaction.commit(shards).await,
        }
    }
}

/// Skips the timeouts that two evaluations would outlast. The longest is never the first: a dead coordinator blocks keys that long.
fn lock_timeouts_ms(evaluation_time: Duration) -> &'static [u64] {
    let too_short = LOCK_TIMEOUTS_MS.partition_point(|ms| Duration::from_millis(*ms) < 2 * evaluation_time);
    &LOCK_TIMEOUTS_MS[too_short.min(LOCK_TIMEOUTS_MS.len() - 2)..]
}

fn listed(keys: &BTreeSet<Bytes>) -> Vec<Bytes> {
    keys.iter().cloned().collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn slow_scripts_start_with_a_lock_timeout_that_they_can_meet() {
        let first = [0, 2, 5, 100].map(|seconds| lock_timeouts_ms(Duration::from_secs(seconds))[0]);
        assert_eq!(first, [2_000, 5_000, 15_000, 15_000]);
    }
}
