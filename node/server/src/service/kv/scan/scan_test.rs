#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use futures::StreamExt;
use thermocline_engine::{Batch, Clock, Durability, Engine, EngineOptions, Environment, Medium, SystemClock, TierSpec};

use super::*;
use crate::admission::{AdmissionPool, Limits};
use crate::metrics::{NodeMetrics, Rpc};
use crate::owned_range::OwnedRange;

/// A clock that counts, and takes its time once it is told to: what looks at it goes slowly.
#[derive(Default)]
struct SlowClock {
    system: SystemClock,
    slow: AtomicBool,
    looked: AtomicUsize,
}

impl Clock for SlowClock {
    fn wall(&self) -> Duration {
        self.system.wall()
    }

    fn monotonic(&self) -> Duration {
        if self.slow.load(Ordering::Relaxed) {
            self.looked.fetch_add(1, Ordering::Relaxed);
            std::thread::sleep(Duration::from_millis(1));
        }
        self.system.monotonic()
    }

    fn sleep(&self, duration: Duration) {
        self.system.sleep(duration);
    }
}

fn options(folder: &Path) -> EngineOptions {
    // Two of them: in the last tier nothing is kept of what was deleted.
    let tiers = [("hot", 0, Medium::Nvme), ("cold", 10, Medium::Hdd)].map(|(name, rank, medium)| {
        let mut tier = TierSpec::new(name, rank, medium, folder.join(name), 1 << 30);
        tier.settings.reserve_bytes = 1 << 20;
        tier
    });
    EngineOptions::new(tiers.to_vec(), 64 << 20)
}

fn open(folder: &Path, clock: Arc<SlowClock>) -> Engine {
    let mut options = options(folder);
    options.background_moves = false;
    Engine::open(options, Environment { clock, ..Environment::system(7) }).unwrap()
}

/// A standalone node with one scan worker and `bytes` of memory for scans.
fn plane(engine: Engine, bytes: usize) -> Arc<DataPlane> {
    let limits = Limits { running: 1, waiting: 1, bytes };
    Arc::new(DataPlane {
        engine,
        range: OwnedRange::all(),
        durability: Durability::Wal,
        requests: AdmissionPool::new(limits),
        scans: AdmissionPool::for_any_message(limits),
        metrics: NodeMetrics::new().unwrap(),
    })
}

async fn scan_from(plane: &Arc<DataPlane>, key: &'static str) -> Result<ScanStream, Status> {
    let request = Request::new(v1::ScanRequest { start: key.into(), ..v1::ScanRequest::default() });
    start(Arc::clone(plane), request, plane.metrics.start(Rpc::Scan)).await.map(Response::into_inner)
}

async fn count(mut stream: ScanStream) -> usize {
    let mut records = 0;
    while let Some(chunk) = stream.next().await {
        records += chunk.unwrap().records.len();
    }
    records
}

#[tokio::test(flavor = "multi_thread")]
async fn a_scan_among_what_was_deleted_ends_when_its_reader_goes_and_at_its_deadline() {
    const DELETED: usize = 20_000;
    let folder = tempfile::tempdir().unwrap();
    let clock = Arc::new(SlowClock::default());
    let engine = open(folder.path(), Arc::clone(&clock));
    let mut batch = Batch::default();
    for number in 0..DELETED {
        batch.delete(format!("gone/{number:05}")).unwrap();
    }
    engine.write(&batch, &[], Durability::Wal).unwrap();
    let plane = plane(engine, 1 << 30);
    clock.slow.store(true, Ordering::Relaxed);
    let scan = |request| start(Arc::clone(&plane), request, plane.metrics.start(Rpc::Scan));
    let walked = async || {
        assert!(plane.scans.drained(Duration::from_secs(120)).await);
        clock.looked.swap(0, Ordering::Relaxed)
    };

    let begun = Duration::from_millis(50);
    let gave_up = tokio::time::timeout(begun, scan(Request::new(v1::ScanRequest::default()))).await;
    assert!(gave_up.is_err(), "it has found nothing yet");
    assert!(walked().await < DELETED, "it went on for nobody");

    let mut hasty = Request::new(v1::ScanRequest::default());
    hasty.set_timeout(begun);
    let ended = scan(hasty).await.err().unwrap();
    assert_eq!(ended.code(), tonic::Code::DeadlineExceeded);
    assert!(walked().await < DELETED, "it went on after its deadline");
}

#[tokio::test(flavor = "multi_thread")]
async fn idle_scans_leave_room_for_others_up_to_a_limit_that_names_them() {
    const RECORDS: usize = 2000;
    let folder = tempfile::tempdir().unwrap();
    let engine = open(folder.path(), Arc::default());
    for number in 0..RECORDS {
        engine.put(format!("key/{number:04}").as_bytes(), &[7; 1000], Durability::Wal).unwrap();
    }
    // Room for 16 open scans, but for only four chunks of the usual size.
    let plane = plane(engine, 1 << 20);
    let mut idle = Vec::new();
    for _ in 0..16 {
        idle.push(scan_from(&plane, "").await.unwrap());
    }
    let refused = scan_from(&plane, "").await.err().unwrap();
    assert_eq!(refused.code(), tonic::Code::ResourceExhausted);
    assert!(refused.message().contains("open scans would exceed their limit"), "{refused}");

    plane.engine.delete(b"key/1999", Durability::Wal).unwrap();
    assert_eq!(count(idle.pop().unwrap()).await, RECORDS, "a paused scan keeps its snapshot");
    assert_eq!(count(scan_from(&plane, "").await.unwrap()).await, RECORDS - 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn unread_large_values_are_bounded_and_do_not_block_scans_of_small_ones() {
    let folder = tempfile::tempdir().unwrap();
    let engine = open(folder.path(), Arc::default());
    for key in ["large/1", "large/2", "large/3"] {
        engine.put(key.as_bytes(), &vec![7; 1 << 20], Durability::Wal).unwrap();
    }
    engine.put(b"small", b"value", Durability::Wal).unwrap();
    // Room for two of the values, and the overdraft for a third. Each idle scan holds one.
    let plane = plane(engine, (2 << 20) + 1000);
    let mut idle = Vec::new();
    for _ in 0..3 {
        idle.push(scan_from(&plane, "").await.unwrap());
    }
    let refused = scan_from(&plane, "").await.err().unwrap();
    assert_eq!(refused.code(), tonic::Code::ResourceExhausted);
    assert!(refused.message().contains("chunks that their clients have not read"), "{refused}");
    assert_eq!(count(scan_from(&plane, "small").await.unwrap()).await, 1);
    drop(idle);
    assert_eq!(count(scan_from(&plane, "").await.unwrap()).await, 4);
}

#[tokio::test(flavor = "multi_thread")]
async fn at_an_eviction_sixteen_stalled_scans_spill_and_a_further_one_ends() {
    let folder = tempfile::tempdir().unwrap();
    let mut options = options(folder.path());
    options.tiers[0].settings.size_bytes = 16 << 20;
    let plane = plane(Engine::open(options, Environment::system(7)).unwrap(), 1 << 30);
    let put = |number: usize| {
        let noise =
            (0..512).flat_map(|word| BuildHasherDefault::<DefaultHasher>::new().hash_one((number, word)).to_le_bytes());
        plane.engine.put(number.to_string().as_bytes(), &noise.collect::<Vec<_>>(), Durability::Wal).unwrap();
    };
    (0..1000).for_each(put);
    let stalled = futures::future::try_join_all((0..17).map(|_| scan_from(&plane, ""))).await.unwrap();
    let open_bytes = 16 * (64 << 10);
    let has_spilled = |number| {
        put(number);
        let mut files = folder.path().join("cold/incoming").read_dir().into_iter().flatten().flatten();
        files.any(|file| file.path().extension() == Some("spill".as_ref()))
    };
    assert!((0..50_000).any(has_spilled));
    let one_has_ended = async {
        while plane.scans.open_stream((1 << 30) - open_bytes).is_err() {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(60), one_has_ended).await.unwrap();
    let mut outcomes = Vec::new();
    for stream in stalled {
        let chunks = stream.map(|chunk| chunk.map(|chunk| chunk.records.len()).map_err(|status| status.code()));
        outcomes.push(chunks.collect::<Vec<_>>().await.into_iter().sum::<Result<usize, tonic::Code>>());
    }
    outcomes.retain(|outcome| *outcome != Ok(1000));
    assert_eq!(outcomes, [Err(tonic::Code::Unavailable)]);
}
