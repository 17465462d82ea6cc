//! Four validators in one process, each behind a [`Proxy`] on a loopback port.

use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};
use std::time::Duration;

use tempfile::TempDir;
use thermocline_authority_client::{Change, Client, Error, KeyVersion, MAX_MESSAGE_BYTES, Shipped};
use thermocline_proto::authority::v1::authority_server::AuthorityServer;
use thermocline_proto::authority::v1::validator_peer_server::ValidatorPeerServer;
use thermocline_proto::authority::v1::{Membership, ValidatorPhase};
use thermocline_security::Dialer;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;
use tonic::service::Routes;
use tonic::transport::Server;
use tonic::transport::server::TcpIncoming;

use super::fixtures::{CELL, WITNESS, engine, membership, put, shipment};
use super::proxy::{Backend, Fault, Proxy, World};
use crate::{Options, Service, Validator};

pub(super) const HEARTBEAT: Duration = Duration::from_millis(250);
/// It catches hangs, and allows for a busy host.
const TIMEOUT: Duration = Duration::from_secs(90);

struct Process {
    seat: usize,
    validator: Weak<Validator>,
    stop: CancellationToken,
    task: JoinHandle<()>,
}

pub(super) struct Cell {
    pub(super) world: Arc<World>,
    pub(super) membership: Membership,
    pub(super) client: Client,
    pub(super) max_block_store_bytes: u64,
    pub(super) retention: Option<Duration>,
    /// The key `k` has the versions from 1 to this.
    pub(super) position: u64,
    processes: Vec<Process>,
    engines: TempDir,
    journals: TempDir,
}

pub(super) async fn until(goal: &str, mut is_reached: impl FnMut() -> bool) {
    let deadline = Instant::now() + TIMEOUT;
    while !is_reached() {
        assert!(Instant::now() < deadline, "timed out waiting until {goal}");
        sleep(Duration::from_millis(20)).await;
    }
}

pub(super) fn version(number: u64) -> Change {
    put("k", number, format!("value {number}"))
}

fn serve(routes: Routes, stop: CancellationToken) -> String {
    let incoming = TcpIncoming::bind(([127, 0, 0, 1], 0).into()).unwrap().with_nodelay(Some(true));
    let address = incoming.local_addr().unwrap().to_string();
    tokio::spawn(Server::builder().add_routes(routes).serve_with_incoming_shutdown(incoming, stop.cancelled_owned()));
    address
}

impl Cell {
    /// A cell without processes.
    pub(super) fn new() -> Self {
        let filter = tracing_subscriber::EnvFilter::from_default_env();
        let _ = tracing_subscriber::fmt().with_env_filter(filter).with_test_writer().try_init();
        let (world, mut membership) = (Arc::<World>::default(), membership());
        for (seat, member) in membership.members.iter_mut().enumerate() {
            let proxy = Proxy { world: Arc::clone(&world), seat };
            let peers = ValidatorPeerServer::new(proxy.clone()).max_decoding_message_size(MAX_MESSAGE_BYTES);
            member.address =
                serve(Routes::new(peers).add_service(AuthorityServer::new(proxy)), CancellationToken::new());
        }
        let addresses: Vec<_> = membership.members.iter().map(|member| member.address.clone()).collect();
        Self {
            world,
            membership,
            client: Client::new(CELL, &addresses, &Dialer::default()).unwrap().with_timeout(TIMEOUT),
            max_block_store_bytes: 64 << 20,
            retention: None,
            position: 0,
            processes: Vec::new(),
            engines: tempfile::tempdir().unwrap(),
            // With the short heartbeat, an fsync on a busy disk would outlast a view.
            journals: tempfile::tempdir_in("/dev/shm").or_else(|_| tempfile::tempdir()).unwrap(),
        }
    }

    /// Starts the first epoch, and writes two versions.
    pub(super) async fn bootstrap(mut self) -> Self {
        (0..4).for_each(|seat| self.start(seat));
        self.declare(1).await;
        self.write(2).await;
        self
    }

    /// Does the operator's work: declares the current keys until all running validators are active in the epoch.
    pub(super) async fn declare(&mut self, epoch: u64) {
        self.membership.epoch = epoch;
        for process in &self.processes {
            self.membership.members[process.seat].public_key =
                self.validator(process.seat).identity.signer.public_key();
        }
        until("the epoch has begun", || {
            let running: Vec<_> = self.processes.iter().map(|process| process.validator.upgrade().unwrap()).collect();
            running.iter().for_each(|validator| validator.declare(self.membership.clone()).unwrap());
            let mut statuses = running.iter().map(|validator| validator.status());
            statuses.all(|status| status.phase() == ValidatorPhase::Active && status.membership.unwrap().epoch == epoch)
        })
        .await;
    }

    pub(super) fn validator(&self, seat: usize) -> Arc<Validator> {
        self.world.backend(seat).unwrap().validator
    }

    pub(super) fn inject(&self, fault: Fault) {
        *self.world.fault.lock() = fault;
    }

    /// The directories of the engine and of the validator.
    pub(super) fn disk(&self, name: impl ToString) -> [PathBuf; 2] {
        [&self.engines, &self.journals].map(|root| root.path().join(name.to_string()))
    }

    pub(super) fn start(&mut self, seat: usize) {
        let [records, directory] = self.disk(seat);
        self.start_on(seat, &records, directory);
    }

    pub(super) fn start_on(&mut self, seat: usize, records: &Path, directory: PathBuf) {
        let defaults = Options::new(format!("v{seat}"), CELL.to_owned(), seat == WITNESS, directory);
        let options = Options {
            heartbeat: HEARTBEAT,
            block_store_bytes: 128 << 10,
            max_block_store_bytes: self.max_block_store_bytes,
            retention: self.retention,
            ..defaults
        };
        let (validator, stop) = (Validator::open(options, engine(records)).unwrap(), CancellationToken::new());
        let service = Service::new(Arc::clone(&validator), |_, _| Ok(()));
        let address = serve(service.admin_routes(Routes::default()), stop.clone());
        self.world.seats[seat].lock().push(Backend { validator: Arc::clone(&validator), service, address });
        self.processes.push(Process {
            seat,
            validator: Arc::downgrade(&validator),
            stop: stop.clone(),
            task: tokio::spawn(async move { validator.run(&Dialer::default(), &stop).await.unwrap() }),
        });
    }

    pub(super) async fn stop(&mut self, seat: usize) {
        self.world.seats[seat].lock().clear();
        for process in self.processes.extract_if(.., |process| process.seat == seat) {
            let validator = process.validator.upgrade().unwrap();
            process.stop.cancel();
            process.task.await.unwrap();
            until("the engine can close", || Arc::strong_count(&validator) == 1).await;
        }
    }

    /// Adds versions of `k`, and reads each back.
    pub(super) async fn write(&mut self, count: u64) {
        for _ in 0..count {
            self.write_with(Vec::new()).await;
        }
    }

    pub(super) async fn write_with(&mut self, mut changes: Vec<Change>) {
        self.position += 1;
        changes.push(version(self.position));
        assert_eq!(self.client.ship(shipment(self.position, changes)).await.unwrap(), Shipped::Applied);
        assert_eq!(self.client.get("k".into(), None).await.unwrap(), Some(version(self.position)));
    }

    pub(super) async fn fetch_first_version(&self) -> Result<(), Error> {
        let values = self.client.fetch(vec![KeyVersion { key: "k".into(), version: 1 }]).await?;
        assert_eq!(values, [Some(version(1).value)]);
        Ok(())
    }

    /// Checks that exactly the acknowledged writes exist, and that the seats have one chain and one state. Then stops the cell.
    pub(super) async fn finish(self, seats: &[usize]) {
        let expected: Vec<_> = (1..=self.position).rev().map(version).collect();
        assert_eq!(self.client.history("k".into(), u64::MAX, 1024).await.unwrap(), expected);
        self.fetch_first_version().await.unwrap();
        self.close(seats).await;
    }

    /// Checks that the seats have one chain and one state. Then stops the cell.
    pub(super) async fn close(mut self, seats: &[usize]) {
        self.assert_agreement(seats).await;
        for seat in 0..4 {
            self.stop(seat).await;
        }
    }

    async fn assert_agreement(&self, seats: &[usize]) {
        let validators: Vec<_> = seats.iter().map(|seat| self.validator(*seat)).collect();
        let heights = || validators.iter().map(|validator| validator.state.height());
        let (written, mut heads) = (heights().max().unwrap(), Vec::new());
        until("the validators have a height in common", || {
            let height = heights().min().unwrap().max(written);
            heads = validators.iter().filter_map(|validator| validator.state.head_at(height)).collect();
            heads.len() == seats.len()
        })
        .await;
        let rows = |validator: &Validator| validator.state.view(heads[0].height).page(b"", 0).unwrap().rows;
        for (validator, head) in validators.iter().zip(&heads) {
            assert_eq!(head.block, heads[0].block);
            if validator.options.witness {
                assert!(rows(validator).is_empty());
            } else {
                assert!(*head == heads[0] && rows(validator) == rows(&validators[0]));
            }
        }
    }
}
