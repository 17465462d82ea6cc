//! Takes a call to the leader of its shard, on this node or a peer, and retries whatever had no effect.

mod count;
mod keys;
mod marks;
mod prefetch;
mod read_limit;
mod session;
mod tracking;

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use thermocline_engine::KeyRange;
use thermocline_proto::replica::v1 as wire;
use thermocline_proto::{FIRST_OWN_KEY, v1};
use thermocline_shard::host::Consistency;
use thermocline_shard::operation::{self, Kind, Operation, Outcome, span_of};
use thermocline_shard::transaction::{Failure, Shards};
use tokio::sync::Semaphore;

pub use self::keys::Found;
use self::marks::Marks;
pub(crate) use self::read_limit::{LARGE_READ_BYTES, ReadLimit};
use self::session::Session;
pub(crate) use self::tracking::receipt_key;
use crate::byte_bound::HeldBytes;
use crate::environment::{Feature, Node};
use crate::{Access, Api, Attempts, Call, Context, ErrorKind, KvError, Permit, Replicas, Result, Router, Served};

/// A new cluster enables its features within this many polls.
const NEGOTIATION_POLLS: usize = 100;
const NEGOTIATION_POLL: Duration = Duration::from_millis(50);

/// Reaches every shard of the cluster.
pub struct Dispatcher {
    node: Arc<dyn Node>,
    router: Arc<Router>,
    replicas: Replicas,
    marks: Marks,
    session: Session,
    prefetch_calls: Arc<Semaphore>,
}

impl Dispatcher {
    pub(crate) fn new(node: Arc<dyn Node>, router: Arc<Router>, replicas: Replicas) -> Self {
        let prefetch_calls = Arc::new(Semaphore::new(prefetch::MAX_CALLS));
        let session = Session::new(node.new_session_id());
        Self { node, router, replicas, marks: Marks::default(), session, prefetch_calls }
    }

    pub fn router(&self) -> &Router {
        &self.router
    }

    pub const fn replicas(&self) -> &Replicas {
        &self.replicas
    }

    /// Serves a call whose keys share a shard. If they do not, the error of an unrouted request has a
    /// [`boundary`](KvError::boundary).
    pub fn dispatch<'a>(&'a self, context: &'a Context, call: &'a Call) -> BoxFuture<'a, Result<Outcome>> {
        if self.must_track(context, call) {
            return Box::pin(self.dispatch_tracked(context, call));
        }
        Box::pin(async move {
            let (keys, access) = extent(context, call)?;
            self.router.watching_leader(keys.start(), pin!(self.attempt(context, call, &keys, access))).await
        })
    }

    /// Makes attempts until one has an outcome, or none may follow.
    async fn attempt(&self, context: &Context, call: &Call, keys: &KeyRange, access: Access) -> Result<Outcome> {
        let mut attempts = Attempts::new(&self.router, context, keys, access);
        loop {
            let (result, _held) = match self.replicas.serve(context, keys, call).await {
                Ok(Served::Here(outcome)) => return Ok(outcome),
                Ok(Served::Elsewhere(leader)) => {
                    let held = self.hold(context, call)?;
                    (attempts.forward(leader, call).await, held)
                }
                Err(error) => (Err(error), self.hold(context, call).unwrap_or_default()),
            };
            match result {
                Ok(outcome) => return Ok(outcome),
                Err(error) => Box::pin(attempts.retry(error)).await?,
            }
        }
    }

    /// Counts a write's memory while it waits for a peer or a retry. The callers of the other APIs count their own.
    fn hold(&self, context: &Context, call: &Call) -> Result<Option<HeldBytes>> {
        match call {
            Call::Operation(operation) if context.api == Api::Kv => self.replicas.hold(operation).map(Some),
            _ => Ok(None),
        }
    }

    /// Dispatches an unrouted call with the default deadline.
    pub(crate) async fn call(&self, call: &Call) -> Result<Outcome, Failure<KvError>> {
        if matches!(call, Call::Operation(_)) {
            self.await_feature(Feature::Operations).await.map_err(Failure::Refused)?;
        }
        self.dispatch(&Context::unrouted(), call).await.map_err(|error| match error.boundary() {
            Some(boundary) => Failure::SpansShards(boundary.clone()),
            None if error.had_no_effect() || error.kind() == ErrorKind::Invalid => Failure::Refused(error),
            None => Failure::Unknown(error),
        })
    }

    /// The first `limit` live records of a range, which may span shards.
    pub(crate) async fn scan(
        &self,
        range: KeyRange,
        reverse: bool,
        limit: usize,
        keys_only: bool,
    ) -> Result<Vec<v1::DetailedRecord>> {
        let (mut records, mut ranges) = (Vec::new(), vec![range]);
        while records.len() < limit
            && let Some(range) = ranges.pop()
        {
            if range.end().is_some_and(|end| end <= range.start()) {
                continue;
            }
            let page = wire::ReadPage {
                span: Some(span_of(&range)),
                reverse,
                limit: (limit - records.len()) as u64,
                keys_only,
                count: false,
            };
            match self.call(&Call::Scan(page)).await {
                Ok(Outcome::Page(page)) => {
                    records.extend(page.records);
                    ranges.extend(page.rest.as_ref().and_then(operation::range_of));
                }
                Err(Failure::SpansShards(boundary)) => {
                    let (left, right) = (range.until_key(&boundary), range.from_key(&boundary));
                    ranges.extend(if reverse { [left, right] } else { [right, left] });
                }
                Err(failure) => return Err(failure.into()),
                Ok(_) => return Err(ErrorKind::Internal.error("the shard's replica answered a scan without records")),
            }
        }
        Ok(records)
    }

    pub(crate) fn has_feature(&self, feature: Feature) -> bool {
        self.node.require(feature).is_ok()
    }

    /// Waits for as long as a new cluster takes to enable a feature.
    pub(crate) async fn await_feature(&self, feature: Feature) -> Result<()> {
        for _ in 0..NEGOTIATION_POLLS {
            if self.node.require(feature).is_ok() {
                return Ok(());
            }
            Box::pin(tokio::time::sleep(NEGOTIATION_POLL)).await;
        }
        self.node.require(feature)
    }

    /// A permit for a streamed scan or an export.
    pub async fn scan_permit(
        &self,
        context: &Context,
        range: &KeyRange,
        consistency: Consistency,
    ) -> Result<Served<Permit>> {
        let _admitted = self.replicas.pass_fence(context, |fenced| fenced.blocks_scan(context.api, range))?;
        self.replicas.permit(context, range, None, consistency).await
    }

    /// Advances the clock of a key's shard to the present.
    pub async fn log_time(&self, key: &[u8]) -> Result<()> {
        let ticked = self.execute(operation::new(Kind::Tick(Bytes::copy_from_slice(key)), None)).await;
        ticked.map(drop).map_err(|failure| self.router.misrouted(failure.into(), key))
    }
}

impl Shards for Dispatcher {
    type Error = KvError;

    async fn execute(&self, operation: Operation) -> Result<Outcome, Failure<KvError>> {
        self.call(&Call::Operation(operation)).await
    }

    fn shard_end(&self, key: &[u8]) -> Option<Bytes> {
        self.router.shard_of(key).map(|hint| hint.end).filter(|end| !end.is_empty())
    }
}

/// The smallest range that has a call's keys, and whether the call may change them.
fn extent(context: &Context, call: &Call) -> Result<(KeyRange, Access)> {
    let (keys, access) = match call {
        // It can be repeated wherever it fails.
        Call::Operation(Operation { kind: Some(Kind::Resolve(resolve)), .. }) => {
            (Some(KeyRange::single(&resolve.key)), Access::Read)
        }
        Call::Operation(operation) => (operation.kind.as_ref().and_then(operation::extent), Access::Write),
        Call::Get(get) => (Some(KeyRange::single(&get.key)), Access::Read),
        Call::GetMany(many) => (operation::hull(many.keys.iter()), Access::Read),
        Call::Scan(scan) => (scan.span.as_ref().and_then(operation::range_of), Access::Read),
        Call::Coordinate(_) | Call::Prefetch(_) => {
            return Err(ErrorKind::Invalid.error("the call is not for one shard"));
        }
        Call::Query(program) => (operation::hull(program.keys.iter()), Access::Read),
    };
    let keys = keys.filter(|keys| context.own_keys || keys.end().is_some_and(|end| end <= FIRST_OWN_KEY));
    let invalid = || ErrorKind::Invalid.error("the request names no key, or a reserved key from 0xFF 0xFF onwards");
    Ok((keys.ok_or_else(invalid)?, access))
}
