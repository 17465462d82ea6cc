//! A node of the scripted cluster: it answers by the world, unless its script says otherwise.

use std::{
    collections::VecDeque,
    pin::Pin,
    sync::{Arc, Mutex},
};

use bytes::Bytes;
use futures::stream::FuturesUnordered;
use thermocline_proto::v1::{
    self,
    kv_server::{Kv, KvServer},
    mutation::Kind,
    reads_server::{Reads, ReadsServer},
    write_outcome::Outcome,
};
use tokio::{net::TcpListener, task::JoinHandle};
use tokio_stream::{Stream, StreamExt, wrappers::TcpListenerStream};
use tonic::{Code, Request, Response, Status, metadata::BinaryMetadataValue, transport::Server};

use super::{
    cuttable::{Cut, Cuttable},
    world::{World, misrouted},
};

/// What a node does with a data call instead of answering it.
#[derive(Debug, Clone)]
pub enum Fault {
    /// Answers with this code and does nothing; no word of routes.
    Refuse(Code),
    /// Does what it is asked, then answers with this code.
    DoAndFail(Code),
    /// Does what it is asked, then breaks the connection.
    DoAndBreak,
    /// Breaks the connection and does nothing.
    Break,
    /// Never answers, and does nothing.
    Hang,
    /// Does what it is asked, then never answers.
    DoAndHang,
    /// Says that the node with this number leads, whoever does.
    PointTo(u64),
    /// Changes the world first, then answers by it.
    Meanwhile(fn(&mut World)),
    /// Of a scan: breaks off after so many records, with this change of the world.
    BreakScan(usize, fn(&mut World)),
}

/// A data call that arrived.
#[derive(Debug, Clone, PartialEq)]
pub struct Arrived {
    pub call: &'static str,
    pub header: v1::RequestHeader,
}

#[derive(Debug, Default)]
pub struct State {
    pub faults: VecDeque<Fault>,
    /// What it does where no fault is scripted.
    pub always: Option<Fault>,
    pub arrived: Vec<Arrived>,
    /// Keys that it was asked the routes from.
    pub asked: Vec<Bytes>,
    /// What it answers who asks for routes, instead of them.
    pub knows_no_routes: Option<Code>,
    /// Whether it does not even answer who asks for routes.
    pub silent: bool,
    /// How many writes each call had.
    pub calls: Vec<usize>,
    /// Whether it has `Reads`, which released nodes lack.
    pub has_get_many: bool,
    /// How many keys each `GetMany` call had.
    pub read_batches: Vec<usize>,
    /// Calls under way now, and the most at once.
    pub under_way: (usize, usize),
}

/// A running node; it stops when dropped.
pub struct Node {
    pub address: String,
    pub state: Arc<Mutex<State>>,
    task: JoinHandle<()>,
}

impl Drop for Node {
    fn drop(&mut self) {
        self.task.abort();
    }
}

#[derive(Clone)]
struct Service {
    number: u64,
    world: Arc<Mutex<World>>,
    state: Arc<Mutex<State>>,
}

impl Node {
    pub async fn start(number: u64, world: &Arc<Mutex<World>>) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let state = Arc::<Mutex<State>>::default();
        let service = Service { number, world: Arc::clone(world), state: Arc::clone(&state) };
        // As nodes do: an outcome is not held back until the one before it was acknowledged.
        let prompt = |stream: tokio::net::TcpStream| stream.set_nodelay(true).map(|()| Cuttable::new(stream));
        let incoming = TcpListenerStream::new(listener).map(move |stream| stream.and_then(prompt));
        let server =
            Server::builder().add_service(KvServer::new(service.clone())).add_service(ReadsServer::new(service));
        let task = tokio::spawn(async move { server.serve_with_incoming(incoming).await.unwrap() });
        Self { address, state, task }
    }

    pub fn fault(&self, fault: Fault) {
        self.state.lock().unwrap().faults.push_back(fault);
    }

    pub fn always(&self, fault: Fault) {
        self.state.lock().unwrap().always = Some(fault);
    }

    pub fn arrived(&self) -> Vec<Arrived> {
        self.state.lock().unwrap().arrived.clone()
    }
}

impl Service {
    /// Notes the call, does it as its script says, and answers.
    async fn answer<R, T>(
        &self,
        call: &'static str,
        request: Request<R>,
        header: impl FnOnce(&R) -> Option<v1::RequestHeader>,
        key: impl FnOnce(&R) -> Bytes,
        perform: impl FnOnce(&mut World, &R) -> Result<T, Status>,
    ) -> Result<Response<T>, Status> {
        let cut = request.extensions().get::<Cut>().cloned().unwrap();
        let message = request.into_inner();
        let _under_way = UnderWay::begin(&self.state);
        let fault = {
            let mut state = self.state.lock().unwrap();
            state.arrived.push(Arrived { call, header: header(&message).unwrap_or_default() });
            state.faults.pop_front().or_else(|| state.always.clone())
        };
        // Calls that came together are under way together.
        tokio::task::yield_now().await;
        let perform = |fault: Option<&Fault>| {
            let mut world = self.world.lock().unwrap();
            if let Some(Fault::Meanwhile(change)) = fault {
                change(&mut world);
            }
            perform(&mut world, &message)
        };
        match fault {
            Some(Fault::Refuse(code)) => Err(Status::new(code, "scripted")),
            Some(Fault::Break) => {
                cut.now();
                Err(Status::internal("never arrives"))
            }
            Some(Fault::Hang) => std::future::pending().await,
            Some(Fault::PointTo(node)) => {
                let world = self.world.lock().unwrap();
                let mut told = world.routes(&key(&message), 1);
                told[0].leader = node;
                Err(misrouted(Code::Unavailable, told))
            }
            Some(Fault::DoAndFail(code)) => {
                perform(None)?;
                Err(Status::new(code, "scripted"))
            }
            Some(Fault::DoAndBreak) => {
                perform(None)?;
                cut.now();
                Err(Status::internal("never arrives"))
            }
            Some(Fault::DoAndHang) => {
                perform(None)?;
                std::future::pending().await
            }
            fault @ (None | Some(Fault::Meanwhile(_) | Fault::BreakScan(..))) => {
                perform(fault.as_ref()).map(Response::new)
            }
        }
    }

    async fn write_one(&self, cut: Cut, write: v1::WriteRequest) -> Result<v1::WriteResponse, Status> {
        let number = self.number;
        let mut request = Request::new(write);
        request.extensions_mut().insert(cut);
        let key = |write: &v1::WriteRequest| match write.mutations[0].kind.clone().unwrap() {
            Kind::Put(put) => put.key,
            Kind::Delete(delete) => delete.key,
        };
        let header = |write: &v1::WriteRequest| write.header.clone();
        self.answer("write", request, header, key, |world, write| world.write(number, write))
            .await
            .map(Response::into_inner)
    }
}

/// What came of a write, as a node tells it beside others.
fn told(index: usize, outcome: Result<v1::WriteResponse, Status>) -> v1::WriteOutcome {
    let outcome = match outcome {
        Ok(answered) => Outcome::Answered(answered),
        Err(status) => Outcome::Refused(v1::Refusal {
            code: status.code() as u32,
            message: status.message().to_owned(),
            misrouted: thermocline_client::retry::misrouted(&status),
        }),
    };
    v1::WriteOutcome { index: index as u32, outcome: Some(outcome), route: None }
}

/// Counts a call as long as it is under way.
struct UnderWay(Arc<Mutex<State>>);

impl UnderWay {
    fn begin(state: &Arc<Mutex<State>>) -> Self {
        let (now, most) = &mut state.lock().unwrap().under_way;
        *now += 1;
        *most = (*most).max(*now);
        Self(Arc::clone(state))
    }
}

impl Drop for UnderWay {
    fn drop(&mut self) {
        self.0.lock().unwrap().under_way.0 -= 1;
    }
}

type Chunks<T> = Pin<Box<dyn Stream<Item = Result<T, Status>> + Send>>;

fn gathered<T>() -> Result<Response<T>, Status> {
    Err(Status::unimplemented("writes to shards come gathered"))
}

#[tonic::async_trait]
impl Kv for Service {
    type ScanStream = Chunks<v1::ScanResponse>;

    async fn route(&self, request: Request<v1::RouteRequest>) -> Result<Response<v1::RouteResponse>, Status> {
        let v1::RouteRequest { key, limit } = request.into_inner();
        let (silent, code) = {
            let mut state = self.state.lock().unwrap();
            state.asked.push(key.clone());
            (state.silent, state.knows_no_routes)
        };
        if silent {
            std::future::pending::<()>().await;
        }
        if let Some(code) = code {
            return Err(Status::new(code, "scripted"));
        }
        let limit = if limit == 0 { 64 } else { limit as usize };
        let world = self.world.lock().unwrap();
        let mut response = Response::new(v1::RouteResponse { shards: world.routes(&key, limit) });
        if let Some(zone) = world.zones.get(&self.number) {
            let zone = BinaryMetadataValue::from_bytes(zone.as_bytes());
            response.metadata_mut().insert_bin(thermocline_proto::ZONE_METADATA, zone);
        }
        Ok(response)
    }

    async fn get(&self, request: Request<v1::GetRequest>) -> Result<Response<v1::GetResponse>, Status> {
        let number = self.number;
        self.answer(
            "get",
            request,
            |get| get.header.clone(),
            |get| get.key.clone(),
            |world, get| {
                let header = get.header.clone().unwrap_or_default();
                let staleness_ms = world.place_read(number, &header, get.read, &get.key, &get.key)?;
                Ok(v1::GetResponse { staleness_ms, ..world.read(&get.key) })
            },
        )
        .await
    }

    async fn batch_get(&self, request: Request<v1::BatchGetRequest>) -> Result<Response<v1::BatchGetResponse>, Status> {
        let number = self.number;
        self.answer(
            "batch_get",
            request,
            |get| get.header.clone(),
            |get| get.keys[0].clone(),
            |world, get| {
                let (low, high) = (get.keys.iter().min().unwrap(), get.keys.iter().max().unwrap());
                let header = get.header.clone().unwrap_or_default();
                let staleness_ms = world.place_read(number, &header, get.read, low, high)?;
                let results = get.keys.iter().map(|key| world.read(key)).collect();
                Ok(v1::BatchGetResponse { results, staleness_ms })
            },
        )
        .await
    }

    async fn put(&self, _: Request<v1::PutRequest>) -> Result<Response<v1::WriteResponse>, Status> {
        gathered()
    }

    async fn delete(&self, _: Request<v1::DeleteRequest>) -> Result<Response<v1::WriteResponse>, Status> {
        gathered()
    }

    async fn write(&self, _: Request<v1::WriteRequest>) -> Result<Response<v1::WriteResponse>, Status> {
        gathered()
    }

    type WriteManyStream = Chunks<v1::WriteManyResponse>;

    /// Each write is answered by itself, as soon as its script lets it.
    async fn write_many(
        &self,
        request: Request<v1::WriteManyRequest>,
    ) -> Result<Response<Self::WriteManyStream>, Status> {
        let cut = request.extensions().get::<Cut>().cloned().unwrap();
        let writes = request.into_inner().writes;
        self.state.lock().unwrap().calls.push(writes.len());
        let outcomes = writes.into_iter().enumerate().map(|(index, timed)| {
            let (service, cut) = (self.clone(), cut.clone());
            async move {
                let outcome = service.write_one(cut, timed.write.unwrap()).await;
                told(index, outcome)
            }
        });
        let known = futures::StreamExt::ready_chunks(outcomes.collect::<FuturesUnordered<_>>(), 1024);
        Ok(Response::new(Box::pin(known.map(|outcomes| Ok(v1::WriteManyResponse { outcomes })))))
    }

    async fn scan(&self, request: Request<v1::ScanRequest>) -> Result<Response<Self::ScanStream>, Status> {
        let number = self.number;
        let break_off = {
            let state = self.state.lock().unwrap();
            match state.faults.front() {
                Some(Fault::BreakScan(after, change)) => Some((*after, *change)),
                _ => None,
            }
        };
        let header = |scan: &v1::ScanRequest| scan.header.clone();
        self.answer(
            "scan",
            request,
            header,
            |scan| scan.start.clone(),
            |world, scan| {
                let header = scan.header.clone().unwrap_or_default();
                let mut staleness_ms = world.place_read(number, &header, scan.read, &scan.start, &scan.start)?;
                let shard = world.routes(&scan.start, 1).remove(0);
                assert!(!scan.end.is_empty() && scan.end <= shard.end, "a scan stays within its shard: {scan:?}");
                let found = world.records.range(scan.start.clone()..scan.end.clone());
                let mut records: Vec<v1::Record> = found
                    .map(|(key, (value, version))| v1::Record {
                        key: key.clone(),
                        value: value.clone(),
                        version: *version,
                    })
                    .collect();
                if scan.reverse {
                    records.reverse();
                }
                if scan.limit > 0 {
                    records.truncate(scan.limit as usize);
                }
                records.truncate(break_off.map_or(usize::MAX, |(after, _)| after));
                // The first one says how old all are.
                let chunk = |records: &[v1::Record]| {
                    let staleness_ms = std::mem::take(&mut staleness_ms);
                    Ok(v1::ScanResponse { records: records.to_vec(), staleness_ms })
                };
                let mut chunks: Vec<Result<v1::ScanResponse, Status>> = records.chunks(2).map(chunk).collect();
                if let Some((_, change)) = break_off {
                    change(world);
                    chunks.push(Err(Status::unavailable("scripted break")));
                }
                let stream: Self::ScanStream = Box::pin(tokio_stream::iter(chunks));
                Ok(stream)
            },
        )
        .await
    }
}

#[tonic::async_trait]
impl Reads for Service {
    type GetManyStream = tokio_stream::Once<Result<v1::GetManyResponse, Status>>;

    /// Declines the keys of shards that it does not lead, and responds in reverse order.
    async fn get_many(&self, request: Request<v1::GetManyRequest>) -> Result<Response<Self::GetManyStream>, Status> {
        let groups = request.into_inner().groups;
        let mut state = self.state.lock().unwrap();
        state.read_batches.push(groups.iter().map(|group| group.keys.len()).sum());
        if !state.has_get_many {
            return Err(Status::unimplemented("no such service"));
        }
        drop(state);
        let mut outcomes = Vec::new();
        let reads = groups.iter().flat_map(|group| group.keys.iter().map(move |key| (group, key)));
        for ((group, key), index) in reads.zip(0..) {
            let (mut world, header) = (self.world.lock().unwrap(), group.header.clone().unwrap_or_default());
            let response = world.place_read(self.number, &header, group.read, key, key).ok().map(|_| {
                let record = world.read(key).record.map(|record| v1::Record { key: Bytes::new(), ..record });
                v1::GetResponse { record, staleness_ms: 0 }
            });
            outcomes.insert(0, v1::GetOutcome { index, response, route: None });
        }
        Ok(Response::new(tokio_stream::once(Ok(v1::GetManyResponse { outcomes }))))
    }
}
