//! Syncs in specific situations.

use std::cell::Cell;

use bytes::Bytes;
use thermocline_proto::v1::{Record, WatchRequest, WriteRequest, WriteResponse};
use tonic::Status;

use super::cluster::{Cluster, POISON, absolute};
use super::{in_memory, store_on, value};
use crate::transport::{Feed, Operation, Transport};
use crate::{Error, Lookup, Options, Outcome, Policy, Store, SyncReport};

fn device(options: Options) -> (Cluster, Store) {
    let cluster = Cluster::default();
    let store = store_on(in_memory("phone"), options, &cluster.host);
    (cluster, store)
}

fn sync(store: &Store, transport: &dyn Transport) -> Result<SyncReport, Error> {
    let mut report = SyncReport::default();
    store.sync_over(transport, &mut report).map(|()| report)
}

/// Calls a function before each write. Its error replaces the call.
struct Intercepted<'a>(&'a Cluster, &'a Interceptor<'a>);
type Interceptor<'a> = dyn Fn(Operation, &WriteRequest) -> Result<(), Status> + 'a;

impl Transport for Intercepted<'_> {
    fn get(&self, operation: Operation, key: Bytes) -> Result<Option<Record>, Status> {
        self.0.get(operation, key)
    }

    fn write(&self, operation: Operation, request: WriteRequest) -> Result<WriteResponse, Status> {
        self.1(operation, &request)?;
        self.0.write(operation, request)
    }

    fn watch(&self, request: WatchRequest) -> Result<Feed<'_>, Status> {
        self.0.watch(request)
    }
}

fn sync_without_acknowledgement(store: &Store, cluster: &Cluster) {
    let offline = Cell::new(false);
    let lose = |operation, request: &WriteRequest| {
        if operation == Operation::Push {
            cluster.apply(request, None)?;
            offline.set(true);
        }
        if offline.get() { Err(Status::unavailable("lost")) } else { Ok(()) }
    };
    assert!(matches!(sync(store, &Intercepted(cluster, &lose)), Err(Error::Offline { .. })));
}

#[test]
fn each_policy_logs_both_values() {
    let merge = Policy::callback(|conflict| {
        assert_eq!(conflict.base, value("base"));
        Ok(Some("both".into()))
    });
    for (policy, outcome, expected) in [
        (Policy::ServerWins, Outcome::ServerWon, "theirs"),
        (Policy::ClientWins, Outcome::ClientWon, "mine"),
        (merge, Outcome::Merged, "both"),
    ] {
        let (cluster, store) = device(Options::default().with_policy(policy));
        cluster.put("k", "base", 0);
        sync(&store, &cluster).unwrap();
        store.put("k", "mine").unwrap();
        cluster.put("k", "theirs", 0);
        assert_eq!(sync(&store, &cluster).unwrap().conflicts, 1);
        assert_eq!((store.get("k").unwrap(), cluster.value("k")), (value(expected), Some(expected.into())));
        let entry = store.conflicts().unwrap().remove(0);
        assert_eq!((entry.outcome, entry.local, entry.server), (outcome, Some("mine".into()), Some("theirs".into())));
    }
}

#[test]
fn a_new_version_of_the_same_value_is_no_conflict() {
    let (cluster, store) = device(Options::default());
    ["edited", "deleted"].iter().for_each(|key| cluster.put(key, "base", 0));
    sync(&store, &cluster).unwrap();
    store.write(&[(b"edited", Some(b"mine")), (b"deleted", None)]).unwrap();
    ["edited", "deleted"].iter().for_each(|key| cluster.put(key, "base", 1000));
    let report = sync(&store, &cluster).unwrap();
    assert_eq!((report.pushed, report.conflicts), (2, 0));
    assert_eq!((cluster.value("edited"), cluster.value("deleted")), (Some("mine".into()), None));
}

#[test]
fn an_unacknowledged_put_does_not_resurrect_a_deleted_key() {
    let (cluster, store) = device(Options::default().with_policy(Policy::ClientWins));
    store.put("k", "mine").unwrap();
    sync_without_acknowledgement(&store, &cluster);
    cluster.delete_range(absolute("k"), absolute("l"));
    cluster.truncate_feed();
    let report = sync(&store, &cluster).unwrap();
    assert_eq!((report.pushed, report.conflicts, store.get("k").unwrap()), (1, 0, Lookup::Absent));
}

#[test]
fn an_unacknowledged_put_is_logged_if_the_marker_was_deleted() {
    let (cluster, store) = device(Options::default());
    store.put("k", "mine").unwrap();
    sync_without_acknowledgement(&store, &cluster);
    cluster.delete_everything();
    sync(&store, &cluster).unwrap();
    let entry = store.conflicts().unwrap().remove(0);
    assert_eq!((entry.outcome, entry.local, cluster.value("k")), (Outcome::Unconfirmed, Some("mine".into()), None));
}

#[test]
fn a_refused_write_is_logged_and_blocks_no_other() {
    let (cluster, store) = device(Options::default());
    (0..20).for_each(|number| store.put(number.to_string(), if number == 7 { POISON } else { "fine" }).unwrap());
    let report = sync(&store, &cluster).unwrap();
    assert_eq!((report.pushed, report.conflicts, report.queued), (19, 1, 0));
    let entry = store.conflicts().unwrap().remove(0);
    assert_eq!((entry.local, entry.reason.as_deref()), (Some(POISON.into()), Some("poisoned value")));
}

#[test]
fn a_device_that_lost_write_access_keeps_its_queue_and_still_pulls() {
    let (cluster, store) = device(Options::default());
    store.put("k", "first").unwrap();
    sync(&store, &cluster).unwrap();
    store.put("k", "second").unwrap();
    cluster.put("news", "x", 0);
    let denied = sync(&store, &Intercepted(&cluster, &|_, _| Err(Status::permission_denied("read only"))));
    assert!(matches!(denied, Err(Error::Refused { .. })));
    assert_eq!((store.get("news").unwrap(), store.statistics().unwrap().queued), (value("x"), 1));
    sync(&store, &cluster).unwrap();
    assert_eq!(cluster.value("k"), Some("second".into()));
}

#[test]
fn a_failing_callback_keeps_its_write_and_blocks_no_other() {
    let (cluster, store) = device(Options::default().with_policy(Policy::callback(|_| Err("bug".into()))));
    store.write(&[(b"a", Some(b"mine")), (b"b", Some(b"mine"))]).unwrap();
    cluster.put("a", "theirs", 0);
    assert!(matches!(sync(&store, &cluster), Err(Error::Callback { key, .. }) if key == b"a"));
    assert_eq!((store.get("a").unwrap(), cluster.value("b")), (value("mine"), Some("mine".into())));
}

#[test]
fn a_contended_key_waits_for_the_next_sync_and_blocks_no_other() {
    let (cluster, store) = device(Options::default().with_policy(Policy::ClientWins));
    store.write(&[(b"hot", Some(b"mine")), (b"quiet", Some(b"mine"))]).unwrap();
    let contend = |_, _: &WriteRequest| {
        cluster.put("hot", "theirs", 0);
        assert!(matches!(sync(&store, &cluster), Err(Error::SyncInProgress)));
        Ok(())
    };
    let report = sync(&store, &Intercepted(&cluster, &contend)).unwrap();
    assert_eq!((report.pushed, report.queued), (1, 1));
    sync(&store, &cluster).unwrap();
    assert_eq!(cluster.value("hot"), Some("mine".into()));
}

#[test]
fn the_cap_evicts_the_least_recently_used_synced_value_and_no_queued_one() {
    let (cluster, store) = device(Options::default().with_max_bytes(35));
    let ten = "0123456789";
    ["a", "b", "c"].iter().for_each(|key| cluster.put(key, ten, 0));
    sync(&store, &cluster).unwrap();
    store.get("a").unwrap();
    store.put("d", ten).unwrap();
    let states = || store.scan("", None, 9).unwrap().into_iter().map(|(_, state)| state).collect::<Vec<_>>();
    assert_eq!(states(), [value(ten), Lookup::Evicted, value(ten), value(ten)]);
    assert_eq!(store.fetch_over(b"b", &cluster).unwrap(), Some(ten.into()));
    assert!(matches!(store.put("e", [0; 24]), Err(Error::Full { max_bytes: 35 })));
    assert_eq!(states(), [value(ten), value(ten), Lookup::Evicted, value(ten)]);
    store.put("e", [0; 23]).unwrap();
    assert_eq!(store.statistics().unwrap().evicted_keys, 3);
    assert_eq!(sync(&store, &cluster).unwrap().pushed, 2);
}

#[test]
fn a_record_expires_while_the_device_is_offline() {
    let (cluster, store) = device(Options::default());
    cluster.put("k", "v", 100);
    sync(&store, &cluster).unwrap();
    cluster.host.advance(99);
    assert_eq!(store.get("k").unwrap(), value("v"));
    cluster.host.advance(1);
    assert_eq!((store.get("k").unwrap(), store.scan("", None, 9).unwrap()), (Lookup::Absent, vec![]));
}

#[test]
fn an_upload_that_always_times_out_blocks_neither_other_writes_nor_the_pull() {
    let (cluster, store) = device(Options::default());
    store.put("film", vec![0; 1 << 20]).unwrap();
    store.put("note", "mine").unwrap();
    cluster.put("news", "x", 0);
    let slow = |_, request: &WriteRequest| {
        if request.conditions[0].key == absolute("film") { Err(Status::deadline_exceeded("slow")) } else { Ok(()) }
    };
    assert!(matches!(sync(&store, &Intercepted(&cluster, &slow)), Err(Error::Offline { .. })));
    assert_eq!((cluster.value("note"), store.get("news").unwrap()), (Some("mine".into()), value("x")));

    cluster.put("news", "y", 0);
    assert!(sync(&store, &Intercepted(&cluster, &|_, _| Err(Status::resource_exhausted("full")))).is_err());
    assert_eq!(store.get("news").unwrap(), value("y"));
    assert_eq!(sync(&store, &cluster).unwrap().pushed, 1);
}

#[test]
fn an_edit_of_a_fetched_value_is_based_on_its_version() {
    let (cluster, store) = device(Options::default().with_max_bytes(10));
    cluster.put("k", "larger than the cap", 0);
    sync(&store, &cluster).unwrap();
    cluster.put("k", "new", 0);
    assert_eq!(store.fetch_over(b"k", &cluster).unwrap(), Some("new".into()));
    assert!(store.compare_and_swap("k", Some(b"new"), Some(b"edit")).unwrap());
    assert_eq!((sync(&store, &cluster).unwrap().conflicts, cluster.value("k")), (0, Some("edit".into())));
}
