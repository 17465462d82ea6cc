//! Whole backups of a mock node that loses changes or has no cuts.

use std::sync::Arc;

use bytes::Bytes;
use futures::stream::BoxStream;
use parking_lot::Mutex;
use thermocline_proto::v1::backups_server::{Backups, BackupsServer};
use thermocline_proto::v1::cuts_server::{Cuts, CutsServer};
use thermocline_proto::v1::{self, record_change::Kind};
use thermocline_security::Dialer;
use tonic::transport::server::TcpIncoming;
use tonic::transport::{Endpoint, Server};
use tonic::{Request, Response, Status};

use super::*;

type Reply<T> = Result<Response<T>, Status>;

fn bounds() -> Vec<Bytes> {
    vec![Bytes::new(), record(1, 0).1.key, ranges::all().end]
}

/// Two shards of one record. Both records are overwritten before each export and each cut, with the position as the seed.
#[derive(Default)]
struct Node {
    position: u64,
    /// The shard of each export.
    exports: Vec<u64>,
    /// At this many cuts, the first shard's latest change is lost.
    gaps: u32,
    is_retaining: bool,
    is_old: bool,
    /// If not empty, the only shard. It does not change, and `exports` omits its conditional exports.
    idle: Vec<TieredRecord>,
    has_old_peer: bool,
    /// Begins with the first export.
    restore: Option<v1::RestoreState>,
}

impl Node {
    fn export_idle(&mut self, request: &v1::ExportShardRequest) -> v1::ExportShardResponse {
        let (etag, next_key) = ("idle".to_owned(), ranges::all().end);
        let not_modified = request.if_none_match == etag;
        self.exports.extend((!not_modified).then_some(0_u64));
        let (records, highest_version) = if not_modified { (Vec::new(), 0) } else { (self.idle.clone(), 9) };
        let end = Some(ExportEnd { next_key, highest_version, heat: "heat".into(), etag, not_modified });
        v1::ExportShardResponse { records, end, ..Default::default() }
    }
}

#[derive(Clone)]
struct Service(Arc<Mutex<Node>>);

#[tonic::async_trait]
impl Backups for Service {
    type ExportShardStream = BoxStream<'static, Result<v1::ExportShardResponse, Status>>;

    async fn describe_cluster(&self, _: Request<v1::DescribeClusterRequest>) -> Reply<v1::ClusterDescription> {
        let node = self.0.lock();
        let restore = node.restore.clone().filter(|_| !node.exports.is_empty());
        Ok(Response::new(v1::ClusterDescription { restore, ..v1::ClusterDescription::default() }))
    }

    async fn export_shard(&self, request: Request<v1::ExportShardRequest>) -> Reply<Self::ExportShardStream> {
        let (mut node, shard) = (self.0.lock(), u64::from(!request.get_ref().start.is_empty()));
        if !node.idle.is_empty() {
            return Ok(Response::new(stream::iter([Ok(node.export_idle(request.get_ref()))]).boxed()));
        }
        node.position += 1;
        node.exports.push(shard);
        let (records, next_key) = (vec![record(shard, node.position).1], bounds().remove(shard as usize + 1));
        let (position, shard_end) = if node.is_old { (0, Bytes::new()) } else { (node.position, next_key.clone()) };
        let end = Some(ExportEnd { next_key, ..ExportEnd::default() });
        let message = v1::ExportShardResponse { records, estimated_records: 1, end, position, shard_end };
        Ok(Response::new(stream::iter([Ok(message)]).boxed()))
    }

    async fn record_backup(&self, _: Request<v1::RecordBackupRequest>) -> Reply<v1::RecordBackupResponse> {
        Ok(Response::new(v1::RecordBackupResponse {}))
    }

    async fn begin_restore(&self, _: Request<v1::RestoreRequest>) -> Reply<v1::RestoreState> {
        Err(Status::unimplemented(""))
    }

    async fn load_records(&self, _: Request<v1::LoadRecordsRequest>) -> Reply<v1::LoadRecordsResponse> {
        Err(Status::unimplemented(""))
    }

    async fn advance_restore(&self, _: Request<v1::RestoreRequest>) -> Reply<v1::RestoreState> {
        Err(Status::unimplemented(""))
    }
}

#[tonic::async_trait]
impl Cuts for Service {
    async fn take_cut(&self, _: Request<v1::TakeCutRequest>) -> Reply<v1::Cut> {
        let mut node = self.0.lock();
        if node.has_old_peer {
            return Err(Status::unimplemented(""));
        }
        node.position += 1;
        let positions = Some(v1::Positions { bounds: bounds(), positions: vec![node.position; 2] });
        Ok(Response::new(v1::Cut { positions, pending: vec![put(2, 0)], ..v1::Cut::default() }))
    }

    async fn read_changes(&self, request: Request<v1::ReadChangesRequest>) -> Reply<v1::ReadChangesResponse> {
        let (mut node, v1::ReadChangesRequest { after, through, .. }) = (self.0.lock(), request.into_inner());
        let mut response = v1::ReadChangesResponse { cursor: after, caught_up: true, ..Default::default() };
        if through.is_some() {
            let mut ends = [node.position; 2];
            if node.gaps > 0 {
                node.gaps -= 1;
                ends[0] -= 1;
                response.gaps.push(v1::KeyInterval { start: Bytes::new(), end: bounds().remove(1) });
                // The lost change deletes this record again.
                let ghost = TieredRecord { key: "ghost".into(), ..TieredRecord::default() };
                response.changes.push(v1::RecordChange { position: ends[0], kind: Some(Kind::Put(ghost)) });
            }
            for ((position, end), shard) in response.cursor.as_mut().unwrap().positions.iter_mut().zip(ends).zip(0..) {
                response.changes.extend((*position + 1..=end).map(|position| put(shard, position)));
                *position = end;
            }
        }
        Ok(Response::new(response))
    }

    async fn retain_changes(&self, request: Request<v1::RetainChangesRequest>) -> Reply<v1::RetainChangesResponse> {
        self.0.lock().is_retaining = request.get_ref().ttl_seconds > 0;
        Ok(Response::new(v1::RetainChangesResponse {}))
    }
}

fn put(number: u64, position: u64) -> v1::RecordChange {
    v1::RecordChange { position, kind: Some(Kind::Put(record(number, position).1)) }
}

fn serve(node: Node) -> (Arc<Mutex<Node>>, Cluster) {
    let incoming = TcpIncoming::bind("127.0.0.1:0".parse().unwrap()).unwrap();
    let channel = Endpoint::from_shared(format!("http://{}", incoming.local_addr().unwrap())).unwrap().connect_lazy();
    let (has_cuts, service) = (!node.is_old, Service(Arc::new(Mutex::new(node))));
    let router = Server::builder()
        .add_service(BackupsServer::new(service.clone()))
        .add_optional_service(has_cuts.then(|| CutsServer::new(service.clone())));
    tokio::spawn(router.serve_with_incoming(incoming));
    let nodes = move || vec![Dialer::default().authenticate(channel.clone())];
    (service.0, Cluster::new(nodes, Monitor::new(Duration::ZERO)))
}

async fn take(cluster: &Cluster, repository: &Repository, id: &str) -> Result<Summary> {
    let request = BackupRequest::new("one".parse().unwrap(), id.to_owned());
    Box::pin(back_up(cluster, repository, &request, || Timestamp::UNIX_EPOCH)).await
}

#[tokio::test]
async fn a_gap_repeats_only_the_export_of_its_shard() {
    let ((_directory, repository), (node, cluster)) = (open(None), serve(Node { gaps: 2, ..Node::default() }));
    let summary = take(&cluster, &repository, "id").await.unwrap();
    assert_eq!((summary.consistent_at.is_some(), summary.records), (true, 2));
    assert_eq!(node.lock().exports, [0, 1, 0, 0]);
    let cut = node.lock().position;
    assert_newest_is(&repository, &[record(0, cut), record(1, cut), record(2, 0)].into()).await;
}

#[tokio::test]
async fn endless_gaps_fail_the_backup_and_release_the_changes() {
    let ((_directory, repository), (node, cluster)) = (open(None), serve(Node { gaps: u32::MAX, ..Node::default() }));
    let error = take(&cluster, &repository, "id").await.unwrap_err().to_string();
    assert!(error.contains("dropped changes"), "{error}");
    assert!(repository.list().await.unwrap().backups.is_empty());
    assert!(!node.lock().is_retaining);
}

#[tokio::test]
async fn a_node_without_cuts_allows_a_backup_of_snapshots_but_no_consistent_export() {
    for is_old in [true, false] {
        let (_directory, repository) = open(None);
        let (_, cluster) = serve(Node { is_old, has_old_peer: true, ..Node::default() });
        assert_eq!(take(&cluster, &repository, "id").await.unwrap().consistent_at, None);
        assert_newest_is(&repository, &[record(0, 1), record(1, 2)].into()).await;
        let error = Snapshot::take(&cluster, vec![ranges::all()], "id").await.err().unwrap().to_string();
        assert!(error.contains("upgrade it first"), "{error}");
    }
}

#[tokio::test]
async fn a_restore_that_begins_during_a_backup_fails_it() {
    let (_directory, repository) = open(None);
    let (_, cluster) = serve(Node { restore: Some(v1::RestoreState::default()), ..Node::default() });
    let error = take(&cluster, &repository, "id").await.unwrap_err().to_string();
    assert!(error.contains("began during the backup"), "{error}");
}

#[tokio::test]
async fn a_taken_name_causes_no_export_and_leaves_no_lock() {
    let ((_directory, repository), (node, cluster)) = (open(None), serve(Node::default()));
    let summary = take(&cluster, &repository, "id").await.unwrap();
    assert_eq!(take(&cluster, &repository, "id").await.unwrap(), summary);
    assert!(matches!(take(&cluster, &repository, "other").await, Err(Error::Refused(_))));
    assert_eq!(node.lock().exports, [0, 1]);
    assert_eq!(repository.collect_garbage("test").await.unwrap(), Some(0));
}

#[tokio::test]
async fn an_unchanged_shard_is_read_again_only_if_one_of_its_objects_is_lost() {
    let ((directory, repository), data) = (open(None), records(4200, 0));
    let (node, cluster) = serve(Node { idle: data.values().cloned().collect(), ..Node::default() });
    for (name, exports, then_lost) in [("1", 1, ""), ("2", 1, "chunk"), ("3", 2, "page"), ("4", 3, ""), ("5", 3, "")] {
        let request = BackupRequest::new(name.parse().unwrap(), name.to_owned());
        let summary = Box::pin(back_up(&cluster, &repository, &request, || Timestamp::UNIX_EPOCH)).await.unwrap();
        assert_eq!((node.lock().exports.len(), summary.records, summary.bytes), (exports, 4200, 4200 * (11 + 1024)));
        assert_eq!(verify(&repository, name.parse().ok()).await.unwrap().records, 4200);
        let shard = repository.manifest(&request.name).await.unwrap().shards.remove(0);
        assert_eq!(shard.highest_version, 9);
        let page: format::Page = repository.read(&shard.pages[0].object).await.unwrap();
        let lost = match then_lost {
            "chunk" => &page.chunks[0].base,
            "page" => &shard.pages[0].object,
            _ => continue,
        };
        fs::remove_file(directory.path().join(lost.path())).unwrap();
    }
}
