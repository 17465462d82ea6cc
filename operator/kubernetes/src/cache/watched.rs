//! The objects of one kind, found by their cluster: a round of one costs the same however many others there are.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Debug;
use std::hash::Hash;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use kube::runtime::reflector::store::WriterDropped;
use kube::runtime::reflector::{ObjectRef, Store, store};
use kube::runtime::watcher::Event;
use kube::runtime::{WatchStreamExt, watcher};
use kube::{Api, Resource, ResourceExt};
use parking_lot::Mutex;
use serde::de::DeserializeOwned;
use tokio::task::JoinSet;

use super::{Changes, ClusterKey, trim};

/// After a write its watch has caught up within milliseconds; nobody waits for longer than this.
const CAUGHT_UP: Duration = Duration::from_secs(2);
/// Objects that are listed at once; they are whole until they are kept.
const PAGE: u32 = 100;

/// The objects of one kind.
pub(crate) struct Watched<K: Resource<DynamicType = ()> + Clone + 'static>
where
    K::DynamicType: Hash + Eq,
{
    objects: Store<K>,
    names: Arc<Names>,
    cluster: fn(&K) -> Option<String>,
}

/// The names of each cluster's objects. They say where to look, not that something is there: a name comes before its object and goes after it.
#[derive(Default)]
struct Names(Mutex<BTreeMap<ClusterKey, BTreeSet<String>>>);

impl Names {
    fn add(&self, cluster: ClusterKey, name: String) {
        self.0.lock().entry(cluster).or_default().insert(name);
    }

    /// Forgets those for which nothing is there any more.
    fn retain(&self, is_there: impl Fn(&str, &str) -> bool) {
        self.0.lock().retain(|(namespace, _), names| {
            names.retain(|name| is_there(namespace, name));
            !names.is_empty()
        });
    }

    fn remove(&self, cluster: &ClusterKey, name: &str) {
        let mut all = self.0.lock();
        if let Some(names) = all.get_mut(cluster) {
            names.remove(name);
            if names.is_empty() {
                all.remove(cluster);
            }
        }
    }

    fn of(&self, cluster: &ClusterKey) -> Vec<String> {
        self.0.lock().get(cluster).into_iter().flatten().cloned().collect()
    }
}

impl<K> Watched<K>
where
    K: Resource<DynamicType = ()> + Clone + Debug + DeserializeOwned + Send + Sync + 'static,
{
    /// Begins to follow them. `cluster` says whose an object is: who waits for that cluster hears of it. `leave_out` takes from it what
    /// is not to be kept.
    pub(super) fn follow(
        api: Api<K>,
        config: watcher::Config,
        changes: &Arc<Changes>,
        cluster: fn(&K) -> Option<String>,
        leave_out: fn(&mut K),
        watches: &mut JoinSet<()>,
    ) -> Self {
        let (objects, writer) = store();
        let names = Arc::<Names>::default();
        let place = move |object: &K| Some(((object.namespace()?, cluster(object)?), object.name_any()));
        let before = Arc::clone(&names);
        let come = move |event: &watcher::Result<Event<K>>| {
            if let Ok(Event::Apply(object) | Event::InitApply(object)) = event
                && let Some((cluster, name)) = place(object)
            {
                before.add(cluster, name);
            }
        };
        let listed = Arc::clone(changes);
        let (after, left) = (Arc::clone(&names), objects.clone());
        let gone = move |event: &watcher::Result<Event<K>>| match event {
            Ok(Event::Delete(object)) => {
                if let Some((cluster, name)) = place(object) {
                    after.remove(&cluster, &name);
                }
            }
            // What was deleted while nobody watched is told by its absence.
            Ok(Event::InitDone) => {
                after.retain(|namespace, name| left.get(&ObjectRef::new(name).within(namespace)).is_some());
                // Only now what was listed can be found.
                listed.clusters.notify_one();
            }
            _ => {}
        };
        let changes = Arc::clone(changes);
        let events = watcher(api, config.page_size(PAGE)).default_backoff().modify(move |object| {
            trim::metadata(object.meta_mut());
            leave_out(object);
        });
        let told = events.inspect(come).reflect(writer).inspect(gone).touched_objects().for_each(move |event| {
            match event {
                Ok(object) => changes.tell(object.namespace(), cluster(&object).as_deref()),
                Err(error) => tracing::warn!(kind = %K::kind(&()), %error, "watch failed"),
            }
            futures::future::ready(())
        });
        watches.spawn(told);
        Self { objects, names, cluster }
    }

    /// Waits until everything there is was read.
    pub(super) async fn ready(&self) -> Result<(), WriterDropped> {
        self.objects.wait_until_ready().await
    }

    /// One object of a namespace.
    pub fn get(&self, namespace: &str, name: &str) -> Option<Arc<K>> {
        self.objects.get(&ObjectRef::new(name).within(namespace))
    }

    /// One that is in no namespace.
    pub fn outside(&self, name: &str) -> Option<Arc<K>> {
        self.objects.get(&ObjectRef::new(name))
    }

    /// Those of a cluster, by name.
    pub fn of(&self, cluster: &ClusterKey) -> Vec<Arc<K>> {
        let found = self.names.of(cluster).into_iter().filter_map(|name| self.get(&cluster.0, &name));
        found.filter(|object| (self.cluster)(object).as_ref() == Some(&cluster.1)).collect()
    }

    /// The clusters that there are objects of.
    pub(super) fn clusters(&self) -> Vec<ClusterKey> {
        let mut named: Vec<ClusterKey> = self.names.0.lock().keys().cloned().collect();
        named.retain(|cluster| !self.of(cluster).is_empty());
        named
    }

    /// Those of all clusters.
    pub fn all(&self) -> Vec<Arc<K>> {
        self.objects.state()
    }

    /// Waits until what was written is here, so that nobody decides by what was before.
    pub async fn catch_up(&self, written: &K) {
        let reference = ObjectRef::from_obj(written);
        let wanted = version(written);
        let caught_up = async {
            while self.objects.get(&reference).is_none_or(|known| version(&*known) < wanted) {
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
        };
        // Removed meanwhile, or a watch that is late: what follows is decided again.
        let _ = tokio::time::timeout(CAUGHT_UP, caught_up).await;
    }
}

/// Versions of one kind grow with every write.
fn version<K: Resource>(object: &K) -> u64 {
    object.meta().resource_version.as_deref().and_then(|version| version.parse().ok()).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_is_found_by_its_cluster_until_nothing_is_there_any_more() {
        let (names, cluster) = (Names::default(), |namespace: &str| (namespace.to_owned(), "demo".to_owned()));
        for name in ["main-1", "main-0", "main-2"] {
            names.add(cluster("a"), name.to_owned());
        }
        names.add(cluster("b"), "main-0".to_owned());
        names.remove(&cluster("a"), "main-1");
        assert_eq!(names.of(&cluster("a")), ["main-0", "main-2"]);
        names.retain(|namespace, name| namespace == "a" && name == "main-2");
        assert_eq!([names.of(&cluster("a")), names.of(&cluster("b"))], [vec!["main-2".to_owned()], vec![]]);
        names.remove(&cluster("a"), "main-2");
        assert!(names.0.lock().is_empty(), "clusters come and go");
    }
}
