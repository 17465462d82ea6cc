//! Evicts keys in steps. A hand circles the node's key space and takes the keys up to a cutoff, so a step's deletes lie close
//! together and one compaction frees much.
//!
//! The tiers' size includes dead records. So the evictor frees those before it judges the size, and takes no further step until the
//! last one has freed its space.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use thermocline_engine::{Engine, EngineError, Fill, KeyRange, chain};
use thermocline_kv::KvError;
use thermocline_kv::prefixes::PrefixMap;
use thermocline_kv::range::Candidate;
use thermocline_kv::restore_fence::stored_ranges;
use thermocline_shard::host::{Consistency, ReadError};
use thermocline_shard::{ReplicaId, Role};
use thermocline_structures::elements_end;
use tokio::task::JoinError;
use tokio::time::{Instant, sleep};

use super::budget::{self, Arrival, Credit};
use super::ranking::{Rank, Sample};
use super::{DataReplica, KeyEviction};

const INTERVAL: Duration = Duration::from_millis(100);
/// The pause while eviction is off, after a failure, and at least after a step that found too few keys.
const LONG_INTERVAL: Duration = Duration::from_secs(1);
/// After such a step, the evictor rests for this many times as long as it has searched.
const REST: u32 = 4;
/// A step has found too few keys if they have less than this part of its bytes.
const FRUITLESS_SHARE: u64 = 4;
/// Writers count as waiting for this long after one did.
const WAIT_OUTLASTS: Duration = Duration::from_secs(1);
const SNAPSHOT_POLL: Duration = Duration::from_millis(20);
/// Most snapshots end sooner, and are not worth a spill.
const DETACH_AFTER: Duration = Duration::from_millis(500);
/// A snapshot that cannot be spilled ends after this long, if writers wait.
const EXPIRE_AFTER: Duration = Duration::from_secs(5);
/// Up to so many stored bytes, all dead records are freed before each step ...
const SMALL_STORE_BYTES: u64 = 1 << 30;
/// ... and in a larger store the dense ones, when this part of the capacity was written.
const PASS_SHARE: u64 = 20;
/// A sample reads at about so many places, and serves until this part of the capacity was written or evicted.
const SAMPLE_PLACES: u64 = 48;
const SAMPLE_SHARE: u64 = 32;
/// The read counts halve at most once while this part of the capacity is written.
const HALVING_SHARE: u64 = 2;

#[derive(Debug, thiserror::Error)]
enum EvictionError {
    #[error("cannot read the keys")]
    Read(#[source] KvError),
    #[error("cannot delete the keys")]
    Delete(#[source] KvError),
    #[error("cannot catch up with the shard's leader")]
    CatchUp(#[source] ReadError),
    #[error("cannot free the space of dead records")]
    Reclaim(#[source] EngineError),
    #[error("cannot measure the restored keys")]
    Measure(#[source] EngineError),
    #[error("a blocking task has failed")]
    Task(#[from] JoinError),
}

type Result<T> = std::result::Result<T, EvictionError>;

/// What changes when a repair, a move or a restore takes space.
struct Layout {
    /// Each data replica, and whether it is installed.
    replicas: BTreeSet<(ReplicaId, bool)>,
    restores_revision: u64,
    /// The keys of the unfinished restores.
    restoring: Vec<KeyRange>,
}

impl Layout {
    /// A replica's records take space before it is reported as installed. A split counts too, but adds nothing.
    fn arrival_since(&self, earlier: &Self, engine: &Engine) -> Result<Option<Arrival>> {
        if self.restores_revision != earlier.restores_revision {
            let restored = earlier.restoring.iter().filter(|range| !self.restoring.contains(range));
            let sizes = restored.map(|range| engine.stored_bytes(range).map_err(EvictionError::Measure));
            return Ok(Some(Arrival::Restore { stored_bytes: sizes.sum::<Result<_>>()? }));
        }
        let is_settled = |one @ (_, is_installed): &(ReplicaId, bool)| *is_installed && earlier.replicas.contains(one);
        Ok((!self.replicas.iter().all(is_settled)).then_some(Arrival::Replica))
    }
}

/// The progress of one step.
struct Step {
    rules: Arc<PrefixMap>,
    wanted_bytes: u64,
    evicted_bytes: u64,
    /// Whether this turn of the hand has passed a key that the rules allow.
    has_spared: bool,
}

impl Step {
    const fn missing_bytes(&self) -> u64 {
        self.wanted_bytes.saturating_sub(self.evicted_bytes)
    }

    const fn is_fruitless(&self) -> bool {
        self.evicted_bytes < self.wanted_bytes / FRUITLESS_SHARE
    }
}

/// The times in here are the store's written bytes.
pub(super) struct Evictor<'a> {
    node: &'a KeyEviction,
    credit: Credit,
    /// Before the last measurement since eviction was turned on.
    layout: Option<Layout>,
    /// The next key to look at.
    hand: Bytes,
    /// The ranges whose deletes have not freed their space yet.
    unreclaimed: Vec<KeyRange>,
    passed_at: Option<u64>,
    /// With the time of its sample, which each eviction moves back.
    cutoff: Option<(Rank, u64)>,
    /// The number of halvings, and since when it holds.
    halvings: (u64, u64),
    /// When a step was fruitless, and under which rules.
    exhausted: Option<(u64, Arc<PrefixMap>)>,
}

impl<'a> Evictor<'a> {
    pub(super) fn new(node: &'a KeyEviction) -> Self {
        Self {
            node,
            credit: Credit::default(),
            layout: None,
            hand: Bytes::new(),
            unreclaimed: Vec::new(),
            passed_at: None,
            cutoff: None,
            halvings: (0, 0),
            exhausted: None,
        }
    }

    pub(super) async fn run(mut self) {
        loop {
            let pause = Box::pin(self.advance()).await.unwrap_or_else(|error| {
                tracing::warn!(error = chain(&error), "key eviction failed and will be retried");
                LONG_INTERVAL
            });
            self.node.state.lock().is_exhausted = self.exhausted.is_some();
            sleep(pause).await;
        }
    }

    /// Does what is due, and returns the pause that follows.
    async fn advance(&mut self) -> Result<Duration> {
        if !self.node.is_enabled() {
            self.layout = None;
            return Ok(LONG_INTERVAL);
        }
        if !self.unreclaimed.is_empty() {
            return Ok(if self.reclaim_evicted().await? { Duration::ZERO } else { INTERVAL });
        }
        let Some((fill, _)) = self.due_step().await? else { return Ok(INTERVAL) };
        if !self.reclaim_others(&fill).await? {
            return Ok(INTERVAL);
        }
        let Some((fill, wanted_bytes)) = self.due_step().await? else { return Ok(INTERVAL) };

        let (rules, started) = (self.node.cluster.book.prefixes.load_full(), Instant::now());
        let mut step = Step { rules, wanted_bytes, evicted_bytes: 0, has_spared: false };
        for cutoff in self.cutoff(&fill, &step.rules).await?.widening() {
            self.turn(cutoff, &mut step).await?;
            if !step.is_fruitless() || !step.has_spared {
                break;
            }
        }
        tracing::debug!(wanted_bytes, step.evicted_bytes, fill.used_bytes, "evicted keys");
        if !step.is_fruitless() {
            self.exhausted = None;
            return Ok(Duration::ZERO);
        }
        if self.exhausted.replace((fill.written_bytes, step.rules)).is_none() {
            tracing::warn!(
                "the node is nearly full, and spec.eviction and the pinned prefixes leave too few keys to evict"
            );
        }
        Ok(LONG_INTERVAL.max(started.elapsed() * REST))
    }

    /// Measures the store. Returns the bytes to evict too, if a step is due.
    async fn due_step(&mut self) -> Result<Option<(Fill, u64)>> {
        // The compared layouts enclose this measurement and the last one, so they show every arrival between the two.
        let earlier = self.layout.replace(self.current_layout());
        let fill = self.node.blocking(Engine::fill).await?;
        let (layout, is_active) = (self.current_layout(), self.node.is_active());
        let arrival = move |engine: &Engine| earlier.map_or(Ok(None), |earlier| layout.arrival_since(&earlier, engine));
        self.credit.earn(&fill, self.node.blocking(arrival).await??);
        self.node.state.lock().floor = self.credit.floor();
        let writers_wait = self.writers_wait();
        let Some(bytes) = is_active.then(|| self.credit.step(&fill, writers_wait)).flatten() else {
            self.exhausted = None;
            return Ok(None);
        };
        let rules = self.node.cluster.book.prefixes.load_full();
        let is_unchanged = |(at, then): &(u64, Arc<PrefixMap>)| *at == fill.written_bytes && Arc::ptr_eq(then, &rules);
        Ok((!self.exhausted.as_ref().is_some_and(is_unchanged)).then_some((fill, bytes)))
    }

    fn writers_wait(&self) -> bool {
        self.node.state.lock().writers_waited_at.is_some_and(|at| at.elapsed() < WAIT_OUTLASTS)
    }

    fn current_layout(&self) -> Layout {
        let cluster = &self.node.cluster;
        let replicas =
            cluster.host.all().into_iter().filter(|resident| resident.replica().role() == Role::Data).map(|resident| {
                let view = resident.view();
                (resident.replica().id(), view.descriptor.is_some() && !view.awaits_snapshot)
            });
        let unfinished = cluster.book.restores().unwrap_or_default();
        let restoring =
            unfinished.restores.into_iter().flat_map(|restore| stored_ranges(&restore.keys.unwrap_or_default()));
        Layout { replicas: replicas.collect(), restores_revision: unfinished.revision, restoring: restoring.collect() }
    }

    /// Frees the space of the last step. Returns whether that was complete.
    async fn reclaim_evicted(&mut self) -> Result<bool> {
        self.unreclaimed.sort_by(|left, right| left.start().cmp(right.start()));
        let ranges = self.unreclaimed.clone();
        let is_complete = self.reclaim(move |engine| engine.reclaim_thoroughly(&ranges)).await?;
        if is_complete {
            self.unreclaimed.clear();
        }
        Ok(is_complete)
    }

    /// Frees the space of what clients have overwritten or deleted, and other nodes have evicted.
    async fn reclaim_others(&mut self, fill: &Fill) -> Result<bool> {
        if fill.used_bytes <= SMALL_STORE_BYTES {
            return self.reclaim(|engine| engine.reclaim_thoroughly(&[KeyRange::all()])).await;
        }
        if self.passed_at.is_none_or(|at| fill.written_bytes >= at + budget::part(fill, PASS_SHARE)) {
            self.reclaim(Engine::reclaim).await?;
            self.passed_at = Some(self.node.blocking(Engine::fill).await?.written_bytes);
        }
        Ok(true)
    }

    /// First gets rid of the snapshots that keep dead records, such as those of shard moves and backups.
    async fn reclaim<T: Send + 'static>(
        &self,
        pass: impl FnOnce(&Engine) -> std::result::Result<T, EngineError> + Send + 'static,
    ) -> Result<T> {
        let (sequence_number, started) = (self.node.engine().sequence_number(), Instant::now());
        let mut has_expired = false;
        while self.node.blocking(move |engine| engine.has_snapshot_before(sequence_number)).await? {
            if started.elapsed() > DETACH_AFTER {
                self.node.blocking(Engine::detach_snapshots).await?;
            }
            // Once is enough: a later snapshot does not block this pass.
            if !has_expired && started.elapsed() > EXPIRE_AFTER && self.writers_wait() {
                has_expired = true;
                self.node.blocking(Engine::expire_undetachable_snapshots).await?;
            }
            sleep(SNAPSHOT_POLL).await;
        }
        self.node.blocking(pass).await?.map_err(EvictionError::Reclaim)
    }

    /// The highest rank to evict. Ages the read counts if they no longer tell the keys apart.
    async fn cutoff(&mut self, fill: &Fill, rules: &PrefixMap) -> Result<Rank> {
        let is_within = |at: u64, share: u64| fill.written_bytes < at + budget::part(fill, share);
        if let Some((cutoff, _)) = self.cutoff.filter(|(_, at)| is_within(*at, SAMPLE_SHARE)) {
            return Ok(cutoff);
        }
        let (ranges, now_ms, mut drawn) = (self.node.store.ranges(), self.node.cluster.host.now_millis(), Vec::new());
        for DataReplica { range, .. } in self.reachable_replicas() {
            let sampled = ranges.sample_candidates(range, fill.used_bytes / SAMPLE_PLACES, now_ms).await;
            drawn.extend(sampled.map_err(EvictionError::Read)?);
        }
        drawn.retain(|(candidate, _)| rules.may_evict(&candidate.key, candidate.has_ttl));
        let halvings = self.node.engine().read_counts().halvings();
        if halvings != self.halvings.0 {
            self.halvings = (halvings, fill.written_bytes);
        }
        if !is_within(self.halvings.1, HALVING_SHARE) && self.ranked(&drawn).is_crowded() {
            self.node.blocking(move |engine| engine.read_counts().age_to(halvings + 1)).await?;
            self.halvings = (halvings + 1, fill.written_bytes);
        }
        let cutoff = self.ranked(&drawn).cutoff();
        self.cutoff = Some((cutoff, fill.written_bytes));
        Ok(cutoff)
    }

    fn ranked(&self, drawn: &[(Candidate, f64)]) -> Sample {
        Sample(drawn.iter().map(|(candidate, bytes)| (self.rank(candidate), *bytes)).collect())
    }

    fn rank(&self, Candidate { key, version, .. }: &Candidate) -> Rank {
        Rank { reads: self.node.engine().read_count(key), mark: self.node.state.lock().ages.mark_of(key, *version) }
    }

    /// Those whose shard has a leader.
    fn reachable_replicas(&self) -> Vec<DataReplica> {
        let mut replicas = self.node.data_replicas();
        replicas.retain(|DataReplica { resident, .. }| {
            resident.replica().leads() || resident.replica().leader_node().is_some()
        });
        replicas
    }

    /// Moves the hand until the step is done or the hand is back. A shard that fails does not stop it, but is no reason to evict
    /// warmer keys of the others.
    async fn turn(&mut self, cutoff: Rank, step: &mut Step) -> Result<()> {
        let (replicas, start, mut outcome) = (self.reachable_replicas(), self.hand.clone(), Ok(()));
        step.has_spared = false;
        let ahead = replicas.iter().map(|replica| (replica, replica.range.from_key(&start)));
        let behind = replicas.iter().map(|replica| (replica, replica.range.until_key(&start)));
        let parts: Vec<_> = ahead.chain(behind).filter(|(_, part)| part.contains(part.start())).collect();
        for (replica, part) in parts {
            if step.missing_bytes() > 0 {
                outcome = outcome.and(Box::pin(self.pass(replica, &part, cutoff, step)).await);
            }
        }
        outcome
    }

    /// Moves the hand through a part of one shard.
    async fn pass(&mut self, replica: &DataReplica, part: &KeyRange, cutoff: Rank, step: &mut Step) -> Result<()> {
        let (mut next, earlier_ranges) = (Some(Bytes::copy_from_slice(part.start())), self.unreclaimed.len());
        while let Some(start) = next.filter(|_| step.missing_bytes() > 0) {
            let now_ms = self.node.cluster.host.now_millis();
            let page = self.node.store.ranges().candidates(part.from_key(&start), now_ms).await;
            let page = page.map_err(EvictionError::Read)?;
            let (victims, unread) = self.choose(page.candidates, cutoff, step);
            next = unread.or(page.unread);
            self.hand = next.clone().unwrap_or_else(|| Bytes::copy_from_slice(part.end().unwrap_or_default()));
            if let Some(span) = span_of(&victims) {
                // Noted first, because a delete that fails may still take effect.
                match self.unreclaimed.get_mut(earlier_ranges) {
                    Some(range) => *range = range.hull(&span),
                    None => self.unreclaimed.push(span),
                }
                Box::pin(self.evict(replica, victims, cutoff, step)).await?;
            }
        }
        if self.unreclaimed.len() > earlier_ranges {
            replica.resident.begin_read_keys(&[], Consistency::Follower).await.map_err(EvictionError::CatchUp)?;
        }
        Ok(())
    }

    /// The victims among a page's candidates, and the key of the first candidate that the step no longer needs.
    fn choose(&self, candidates: Vec<Candidate>, cutoff: Rank, step: &mut Step) -> (Vec<Candidate>, Option<Bytes>) {
        let (mut victims, mut missing_bytes) = (Vec::new(), step.missing_bytes());
        for candidate in candidates.into_iter().filter(|one| step.rules.may_evict(&one.key, one.has_ttl)) {
            if missing_bytes == 0 {
                return (victims, Some(candidate.key));
            } else if self.rank(&candidate) <= cutoff {
                missing_bytes = missing_bytes.saturating_sub(candidate.bytes);
                victims.push(candidate);
            } else {
                step.has_spared = true;
            }
        }
        (victims, None)
    }

    async fn evict(
        &mut self,
        replica: &DataReplica,
        mut victims: Vec<Candidate>,
        cutoff: Rank,
        step: &mut Step,
    ) -> Result<()> {
        let listed = victims.iter().map(|victim| (victim.key.clone(), victim.version)).collect();
        let evicted = self.node.store.evict(listed, cutoff.reads).await.map_err(EvictionError::Delete)?;
        step.has_spared |= evicted.len() < victims.len();
        victims.retain(|victim| evicted.binary_search(&victim.key).is_ok());
        let bytes: u64 = victims.iter().map(|victim| victim.bytes).sum();
        step.evicted_bytes += bytes;
        self.credit.spend(bytes);
        self.cutoff = self.cutoff.and_then(|(rank, at)| Some((rank, at.checked_sub(bytes)?)));
        self.node.evicted_keys.inc_by(evicted.len() as u64);
        if let Some(redis) = &self.node.redis {
            Box::pin(redis.evicted(&evicted)).await;
        }
        victims.retain(|victim| victim.has_elements);
        let Some(collections) = span_of(&victims).and_then(|span| span.intersection(&replica.range)) else {
            return Ok(());
        };
        self.delete_orphans(replica, &collections).await
    }

    /// The expiry sweeper would find the elements of evicted collections too, but at its own pace.
    async fn delete_orphans(&self, replica: &DataReplica, range: &KeyRange) -> Result<()> {
        let (ranges, now_ms) = (self.node.store.ranges(), self.node.cluster.host.now_millis());
        let mut rest = Some(range.clone());
        while let Some(part) = rest {
            let survey = Box::pin(ranges.survey_with(Consistency::Follower, &replica.resident, range, &part, now_ms));
            let survey = survey.await.map_err(EvictionError::Read)?;
            Box::pin(self.node.store.reclaim_orphans(survey.orphans)).await.map_err(EvictionError::Delete)?;
            rest = survey.unread.map(|key| range.from_key(&key));
        }
        Ok(())
    }
}

/// The range of ascending keys and their elements.
fn span_of(keys: &[Candidate]) -> Option<KeyRange> {
    let end = keys.iter().map(|candidate| elements_end(&candidate.key)).max()?;
    KeyRange::new(keys.first()?.key.clone(), end)
}
