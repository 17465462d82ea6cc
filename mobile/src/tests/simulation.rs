//! Seeded scripts of three devices that go offline, reconnect, are killed and conflict, over a network that loses, delays and
//! duplicates calls. Other steps run between the calls of a sync.
//!
//! `MOBILE_SCRIPTS` sets the number of scripts, and `THERMOCLINE_SEED` the first seed.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};

use bytes::Bytes;
use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;
use rusqlite::Connection;
use thermocline_proto::v1::{Record, WatchRequest, WriteRequest, WriteResponse};
use tonic::Status;

use super::cluster::{Cluster, POISON, absolute};
use super::oracle::Oracle;
use super::{in_memory, store_on};
use crate::database::records;
use crate::host::Host;
use crate::transport::{Feed, Operation, Transport};
use crate::{Conflict, Error, Lookup, Options, Outcome, Policy, Store, SyncReport};

const DEVICES: usize = 3;
const KEYS: [&str; 5] = ["a", "b", "c", "d", "e"];
const STEPS: usize = 50;

/// How often each situation occurred.
type Coverage = RefCell<BTreeMap<&'static str, u64>>;

#[suite::slow]
#[test]
fn seeded_scripts_converge_with_no_write_lost_or_applied_twice() {
    let setting = |name, default: u64| std::env::var(name).map_or(default, |text| text.parse().unwrap());
    let (first, scripts) = (setting("THERMOCLINE_SEED", 0), setting("MOBILE_SCRIPTS", 400));
    let coverage = Coverage::default();
    // Scripts reuse the connections, because preparing the statements would take most of their time.
    let mut connections: Vec<_> = (0..DEVICES).map(|device| in_memory(&device.to_string())).collect();
    for seed in first..first + scripts {
        connections = catch_unwind(AssertUnwindSafe(|| World::new(seed, connections, &coverage).run()))
            .unwrap_or_else(|_| panic!("replay with THERMOCLINE_SEED={seed} MOBILE_SCRIPTS=1"));
    }
    let coverage = coverage.into_inner();
    println!("{scripts} scripts: {coverage:?}");
    let faults = ["kill", "lost response", "late request applied", "duplicate", "resync", "evicted", "full"];
    for situation in faults.into_iter().chain(Outcome::ALL.map(Outcome::name)) {
        assert!(scripts < 400 || coverage.contains_key(situation), "no script covers {situation}");
    }
}

#[derive(Clone, Copy, PartialEq)]
enum Workload {
    /// Puts and deletes, while other clients write, expire and delete keys. An [`Oracle`] checks each device.
    Registers,
    /// Each write appends a unique byte, which must end up in the cluster exactly once.
    Appends,
}

/// A three-way merge that is not idempotent: resending an applied write would duplicate its bytes.
fn merge_appends(conflict: &Conflict) -> Vec<u8> {
    let server = conflict.server.clone().unwrap_or_default();
    let known = match &conflict.base {
        Lookup::Value(base) => base.as_slice(),
        Lookup::Absent => &[],
        Lookup::Evicted => &server,
    };
    server.iter().chain(conflict.local.iter().flatten().filter(|byte| !known.contains(byte))).copied().collect()
}

/// Unwinds a sync, so that none of its error handling runs.
struct Killed;

struct Device {
    store: RefCell<Option<Store>>,
    options: Options,
    offline: Cell<bool>,
    syncing: Cell<bool>,
    oracle: RefCell<Oracle>,
}

impl Device {
    fn with<T>(&self, action: impl FnOnce(&Store) -> T) -> T {
        action(self.store.borrow().as_ref().unwrap())
    }

    /// Drops everything but the committed contents of the database.
    fn stop(&self) -> Connection {
        self.store.take().unwrap().database.connection.into_inner()
    }
}

struct World<'a> {
    random: RefCell<ChaCha8Rng>,
    workload: Workload,
    cluster: Cluster,
    devices: Vec<Device>,
    faulty: Cell<bool>,
    markers_deleted: Cell<bool>,
    delayed: RefCell<Vec<(usize, WriteRequest)>>,
    last_value: Cell<u8>,
    appended: RefCell<Vec<u8>>,
    coverage: &'a Coverage,
}

impl<'a> World<'a> {
    fn new(seed: u64, connections: Vec<Connection>, coverage: &'a Coverage) -> Self {
        let (mut random, cluster) = (ChaCha8Rng::seed_from_u64(seed), Cluster::default());
        let workload = if random.random_bool(0.6) { Workload::Registers } else { Workload::Appends };
        let device = |connection| {
            let policy = match workload {
                Workload::Appends => Policy::callback(|conflict| Ok(Some(merge_appends(conflict)))),
                Workload::Registers if random.random() => Policy::ServerWins,
                Workload::Registers => Policy::ClientWins,
            };
            let max_bytes = if random.random_bool(0.3) { 20 } else { 1 << 20 };
            let options = Options::default().with_policy(policy).with_max_bytes(max_bytes);
            let store = RefCell::new(Some(store_on(connection, options.clone(), &cluster.host)));
            Device { store, options, offline: false.into(), syncing: false.into(), oracle: RefCell::default() }
        };
        Self {
            devices: connections.into_iter().map(device).collect(),
            random: random.into(),
            workload,
            cluster,
            faulty: true.into(),
            markers_deleted: false.into(),
            delayed: RefCell::default(),
            last_value: Cell::default(),
            appended: RefCell::default(),
            coverage,
        }
    }

    /// Returns the emptied databases.
    fn run(self) -> Vec<Connection> {
        (0..STEPS).for_each(|_| self.step());
        self.faulty.set(false);
        (0..DEVICES).for_each(|device| assert!(self.sync(device), "a sync without faults must empty the queue"));
        while self.deliver_delayed() {}
        for device in 0..DEVICES {
            assert!(self.sync(device));
            self.devices[device].with(|store| self.check_converged(store));
        }
        if self.workload == Workload::Appends {
            let mut stored: Vec<u8> = KEYS.iter().filter_map(|key| self.cluster.value(key)).flatten().collect();
            stored.sort_unstable();
            assert_eq!(stored, self.appended.take(), "an append was lost or applied twice");
        }
        self.devices.iter().map(|device| emptied(device.stop())).collect()
    }

    fn check_converged(&self, store: &Store) {
        for key in KEYS {
            assert_eq!(store.get(key).unwrap() == Lookup::Absent, self.cluster.value(key).is_none(), "{key}");
            assert_eq!(store.fetch_over(key.as_bytes(), &self.cluster).unwrap(), self.cluster.value(key), "{key}");
        }
        assert!(store.statistics().unwrap().bytes <= store.database.max_bytes);
    }

    fn step(&self) {
        let (device, key) = (self.pick(DEVICES), KEYS[self.pick(KEYS.len())]);
        match self.pick(100) {
            0..42 => self.devices[device].with(|store| self.write(device, store, key)),
            42..75 => _ = self.sync(device),
            75..83 => self.devices[device].offline.set(self.pick(2) == 0),
            83..89 => _ = self.deliver_delayed(),
            89..92 => self.cluster.truncate_feed(),
            _ if self.workload == Workload::Appends => {}
            92..96 => {
                let expires_at_ms = [0, self.cluster.host.now_ms() + 1][self.pick(2)];
                self.cluster.put(key, &format!("x{}", self.next_value()), expires_at_ms);
            }
            96..98 => self.cluster.host.advance(86_400_000),
            98 => self.cluster.delete_range(absolute(key), absolute("f")),
            _ => {
                self.markers_deleted.set(true);
                self.cluster.delete_everything();
            }
        }
    }

    fn write(&self, device: usize, store: &Store, key: &'static str) {
        let (number, old) = (self.next_value(), self.visible(store, key));
        let value = match (self.workload, self.pick(20)) {
            (Workload::Appends, _) => Some([old.clone().unwrap_or_default(), vec![number]].concat()),
            (_, 0) => Some(format!("{POISON}{number}").into()),
            (_, 1..5) => None,
            _ => Some(format!("v{number}").into()),
        };
        match store.write(&[(key.as_bytes(), value.as_deref())]) {
            Err(Error::Full { .. }) => return self.cover("full"),
            result => result.unwrap(),
        }
        self.cover("write");
        assert_eq!(store.get(key).unwrap(), value.clone().into());
        self.appended.borrow_mut().push(number);
        self.devices[device].oracle.borrow_mut().record(&self.cluster, key, old, value);
    }

    /// The local value of a key. The cluster's log supplies an evicted one.
    fn visible(&self, store: &Store, key: &str) -> Option<Vec<u8>> {
        let local = store.get(key).unwrap();
        if local != Lookup::Evicted {
            return local.into_value();
        }
        self.cover("evicted");
        let (version, _) = store.database.read(|sql| records::get(sql, key.as_bytes(), 0)).unwrap();
        let log = self.cluster.log.borrow();
        let commit = log.iter().find(|commit| commit.event.version == version && commit.event.key == absolute(key));
        Some(commit.unwrap().event.value.to_vec())
    }

    /// Returns whether the sync emptied the queue.
    fn sync(&self, index: usize) -> bool {
        let (device, mut report) = (&self.devices[index], SyncReport::default());
        if device.syncing.replace(true) {
            return false;
        }
        let had_token = device.with(|store| !store.database.read(records::resume_token).unwrap().is_empty());
        let network = Network { world: self, device: index };
        let result = catch_unwind(AssertUnwindSafe(|| device.with(|store| store.sync_over(&network, &mut report))));
        device.syncing.set(false);
        if had_token && report.resynced {
            self.cover("resync");
        }
        match result {
            Ok(Ok(())) if report.queued == 0 => {
                device.with(|store| self.audit(index, store));
                return true;
            }
            Ok(Ok(()) | Err(Error::Offline { .. })) => {}
            Ok(Err(error)) => panic!("{error:?}"),
            Err(cause) if cause.is::<Killed>() => {
                self.cover("kill");
                device.store.replace(Some(store_on(device.stop(), device.options.clone(), &self.cluster.host)));
            }
            Err(cause) => resume_unwind(cause),
        }
        false
    }

    fn audit(&self, device: usize, store: &Store) {
        let mut oracle = self.devices[device].oracle.borrow_mut();
        for entry in store.conflicts().unwrap() {
            assert!(entry.outcome != Outcome::Unconfirmed || self.markers_deleted.get());
            assert!(store.dismiss(entry.id).unwrap());
            self.cover(entry.outcome.name());
            oracle.conflicts.push(entry);
        }
        if self.workload == Workload::Registers {
            oracle.check(&self.cluster, device);
        }
    }

    /// Returns whether there was a request.
    fn deliver_delayed(&self) -> bool {
        let mut delayed = self.delayed.borrow_mut();
        if delayed.is_empty() {
            return false;
        }
        let index = self.pick(delayed.len());
        let (device, request) = delayed.swap_remove(index);
        if self.cluster.apply(&request, Some(device)).is_ok_and(|response| response.condition_failed.is_none()) {
            self.cover("late request applied");
        }
        true
    }

    fn pick(&self, choices: usize) -> usize {
        self.random.borrow_mut().random_range(0..choices)
    }

    /// A number under 100 that selects a fault, or 100 after the faults have ended.
    fn fault(&self) -> usize {
        if self.faulty.get() { self.pick(100) } else { 100 }
    }

    fn next_value(&self) -> u8 {
        self.last_value.replace(self.last_value.get() + 1)
    }

    fn cover(&self, situation: &'static str) {
        *self.coverage.borrow_mut().entry(situation).or_default() += 1;
    }
}

/// Also checks that a synced store has only records, and that their bytes were counted correctly.
fn emptied(connection: Connection) -> Connection {
    connection.execute_batch("DELETE FROM records; UPDATE device SET resume_token = x'', synced_at_ms = NULL").unwrap();
    assert_eq!(connection.query_row("SELECT bytes FROM usage", (), |row| row.get::<_, i64>(0)).unwrap(), 0);
    connection
}

struct Network<'a> {
    world: &'a World<'a>,
    device: usize,
}

impl Network<'_> {
    /// Carries a request or a response.
    fn hop(&self) -> Result<(), Status> {
        match self.world.fault() {
            0..100 if self.world.devices[self.device].offline.get() => return Err(Status::unavailable("offline")),
            0..2 => resume_unwind(Box::new(Killed)),
            2..5 => return Err(Status::deadline_exceeded("lost")),
            5..15 => self.world.step(),
            _ => {}
        }
        Ok(())
    }
}

impl Transport for Network<'_> {
    fn get(&self, operation: Operation, key: Bytes) -> Result<Option<Record>, Status> {
        self.hop()?;
        let response = self.world.cluster.get(operation, key);
        self.hop().and(response)
    }

    fn write(&self, _: Operation, request: WriteRequest) -> Result<WriteResponse, Status> {
        let Self { world, device } = *self;
        let apply = || world.cluster.apply(&request, Some(device));
        let delay = || world.delayed.borrow_mut().push((device, request.clone()));
        self.hop()?;
        let response = match world.fault() {
            0..8 => {
                world.cover("lost response");
                drop(apply());
                Err(Status::unavailable("connection reset"))
            }
            8..14 => {
                delay();
                Err(Status::deadline_exceeded("delayed"))
            }
            14..18 => {
                world.cover("duplicate");
                apply().and_then(|_| apply())
            }
            18..26 => {
                delay();
                apply()
            }
            _ => apply(),
        };
        self.hop().and(response)
    }

    fn watch(&self, request: WatchRequest) -> Result<Feed<'_>, Status> {
        self.hop()?;
        Ok(Box::new(self.world.cluster.watch(request)?.map(|response| self.hop().and(response))))
    }
}
