//! A fleet for each StorageCluster: begun when something names it, ended when nothing does.

use std::collections::BTreeSet;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use backon::{BackoffBuilder, ExponentialBuilder};
use kube::Client;
use thermocline_crds::reasons::Reason;
use thermocline_fleet::chain;
use thermocline_fleet::controller::Controller;
use tokio::sync::Semaphore;
use tokio::task::{JoinError, JoinSet};
use tokio::time::Instant;

use crate::cache::{Cache, ClusterKey};
use crate::home::{HomeError, KubernetesHome, Settings};
use crate::retention::protect_from_pruning;

/// Between two rounds of a cluster in which something is left to do; doubled each time that nothing was heard meanwhile: what is waited for may
/// never come.
const BUSY: Duration = Duration::from_millis(500);
/// Between two rounds of one that is as declared, where nothing is heard of it.
const CALM: Duration = Duration::from_secs(5);
/// Changes that come together are one round.
const TOGETHER: Duration = Duration::from_millis(50);
/// After a round that failed; doubled each time ...
const FIRST_PAUSE: Duration = Duration::from_secs(1);
/// ... up to this.
const LONGEST_PAUSE: Duration = Duration::from_secs(30);
const BACKOFF: ExponentialBuilder =
    ExponentialBuilder::new().with_min_delay(FIRST_PAUSE).with_max_delay(LONGEST_PAUSE).without_max_times();
/// Rounds under way, at most. Each holds a copy of its cluster's objects, and all are due at once when an operator takes over.
const ROUNDS: usize = 16;

/// Keeps all clusters as they are declared, until it is dropped. Returns only where the work for one of them has panicked: the others
/// could go on, but nobody would see that one is left alone.
pub async fn keep_clusters(client: Client, cache: Arc<Cache>, settings: Settings) -> JoinError {
    let mut kept: JoinSet<ClusterKey> = JoinSet::new();
    let mut under_way: BTreeSet<ClusterKey> = BTreeSet::new();
    let turns = Arc::new(Semaphore::new(ROUNDS));
    let mut protection = pin!(protect_from_pruning(&client, &cache));
    loop {
        for key in cache.named_clusters() {
            if under_way.insert(key.clone()) {
                let home = KubernetesHome::new(client.clone(), Arc::clone(&cache), key.clone(), settings.clone());
                kept.spawn(keep(Arc::new(home), Arc::clone(&cache), key, settings.clone(), Arc::clone(&turns)));
            }
        }
        settings.metrics.clusters.set(i64::try_from(under_way.len()).unwrap_or(i64::MAX));
        tokio::select! {
            () = cache.clusters_changed() => {}
            never = &mut protection => match never {},
            Some(ended) = kept.join_next(), if !kept.is_empty() => match ended {
                Ok(key) => {
                    under_way.remove(&key);
                    cache.forget(&key);
                }
                Err(error) => return error,
            },
        }
    }
}

/// Keeps one cluster, until nothing of it is left.
async fn keep(
    home: Arc<KubernetesHome>,
    cache: Arc<Cache>,
    key: ClusterKey,
    settings: Settings,
    turns: Arc<Semaphore>,
) -> ClusterKey {
    settings.metrics.add_cluster([&key.0, &key.1]);
    let changes = cache.changes_of(&key);
    let (mut controller, mut backoff, mut busy, id) = (None, BACKOFF.build(), BUSY, home.object_id());
    loop {
        settings.metrics.queue_depth.inc();
        let turn = turns.acquire().await;
        // One that is created anew has nothing of what was known of the one before.
        if !home.is_named() || home.object_id() != id {
            settings.metrics.queue_depth.dec();
            settings.metrics.remove_cluster([&key.0, &key.1]);
            return key;
        }
        let began = Instant::now();
        // Boxed, or a cluster at rest would hold the memory of its largest step.
        let outcome = Box::pin(round(&home, &mut controller, &settings)).await;
        drop(turn);
        settings.metrics.queue_depth.dec();
        settings.metrics.looked(if outcome.is_ok() { "ok" } else { "error" }, began.elapsed());
        let rest = match outcome {
            Ok(is_settled) => {
                backoff = BACKOFF.build();
                if is_settled { jittered(CALM, &key) } else { busy }
            }
            Err(error) => {
                tracing::warn!(namespace = key.0, cluster = key.1, error = %chain(&error), "reconcile failed; retrying");
                let pause = backoff.next().unwrap_or(LONGEST_PAUSE);
                // Whatever is heard: it may be the API server that has too much to do.
                tokio::time::sleep(jittered(pause, &key)).await;
                continue;
            }
        };
        let heard = async {
            match &controller {
                Some(controller) => {
                    tokio::select! { () = changes.notified() => {}, () = controller.node_changed() => {} }
                }
                None => changes.notified().await,
            }
            tokio::time::sleep(TOGETHER).await;
        };
        let was_heard = tokio::time::timeout(rest, heard).await.is_ok();
        busy = if was_heard { BUSY } else { (busy * 2).min(CALM) };
    }
}

/// Up to a tenth shorter, by cluster: all begin together when an operator takes over, and are not to stay in step.
fn jittered(pause: Duration, key: &ClusterKey) -> Duration {
    let [share, ..] = BuildHasherDefault::<DefaultHasher>::default().hash_one(key).to_le_bytes();
    pause.mul_f64(1.0 - f64::from(share) / 2560.0)
}

/// One round; whether nothing is left to do.
async fn round(
    home: &Arc<KubernetesHome>,
    controller: &mut Option<Controller<KubernetesHome>>,
    settings: &Settings,
) -> Result<bool, HomeError> {
    if home.is_gone() {
        let why = "there is no StorageCluster in this namespace with the name in spec.cluster: apply it";
        return home.tell_unfollowed(Reason::ReferenceNotFound, why).await.map(|()| true);
    }
    // Kubernetes removes or lets go of what it owns: nothing is made again, and nothing is given to it again.
    if home.is_being_deleted() {
        return Ok(true);
    }
    let outcome = follow(home, controller, settings).await;
    if let Err(taken @ HomeError::Taken { .. }) = &outcome {
        home.tell_unfollowed(Reason::Conflict, &taken.to_string()).await?;
    }
    outcome
}

async fn follow(
    home: &Arc<KubernetesHome>,
    controller: &mut Option<Controller<KubernetesHome>>,
    settings: &Settings,
) -> Result<bool, HomeError> {
    home.tell_zones().await?;
    if controller.is_none() && home.has_leftovers() {
        return Ok(false);
    }
    Box::pin(home.reconcile_network()).await;
    Box::pin(home.read_volume_affinities()).await;
    home.tend_volumes().await?;
    if controller.is_none() {
        *controller = Some(Controller::new(Arc::clone(home), settings.clock).await?);
    }
    let Some(controller) = controller else { return Ok(false) };
    Ok(controller.round().await?.settled)
}
