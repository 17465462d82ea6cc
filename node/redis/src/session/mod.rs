//! The state of one connection, and the dispatch of its commands.

mod access;
mod audit;
mod blocking;
mod chunked_get;
mod client;
mod cluster;
mod config;
mod discovery;
mod functions;
mod info;
mod introspection;
mod keys;
mod pipeline;
mod programs;
mod pubsub;
mod scripts;
mod sentinel;
mod slow_log;
mod tracking;
mod transaction;

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use rand::SeedableRng;
use rand_chacha::ChaCha8Rng;
use thermocline_structures::keys::DATABASES;
use thermocline_structures::{Protocol, Reply, glob_matches};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use self::blocking::Parked;
use self::client::ReplyMode;
use self::pipeline::{Batching, MAX_BATCH};
use self::pubsub::Subscriptions;
use self::sentinel::Sentinel;
use self::tracking::Caching;
use self::transaction::Transaction;
use crate::clients::Client;
use crate::error::{Error, Result, integer};
use crate::memory::footprint;
use crate::output::Output;
use crate::parser::Request;
use crate::table::{Action, Call, Control, Listing, Local, Spec, Standalone};
use crate::tracking::Inbox;
use crate::{Denied, Frontend, Gate, Link, ReadObserver};

/// The Redis version whose commands and replies the front end follows. Clients choose commands by it.
const REDIS_VERSION: &str = "7.0.0";

pub(crate) struct Session {
    pub(crate) frontend: Arc<Frontend>,
    pub(crate) client: Arc<Client>,
    pub(crate) output: Output,
    pub(crate) has_quit: bool,
    /// To be sent with the latest reply.
    pub(crate) probe: Option<discovery::Probe>,
    link: Box<dyn Link>,
    gate: Option<Box<dyn Gate>>,
    login: Result<(), Denied>,
    database: u8,
    reply_mode: ReplyMode,
    /// Parsed commands that have not run.
    queue: VecDeque<Result<Call>>,
    parked: Option<Parked>,
    /// The latest command, and the start of its latest attempt.
    running: Option<(&'static str, Instant)>,
    batching: Batching,
    /// Replaced with each login.
    observer: Option<Box<dyn ReadObserver>>,
    /// Seeds the programs.
    random: ChaCha8Rng,
    transaction: Transaction,
    subscriptions: Subscriptions,
    caching: Option<Caching>,
    sentinel: Sentinel,
}

impl Session {
    pub(crate) fn new(frontend: Arc<Frontend>, link: Box<dyn Link>, gate: Option<Box<dyn Gate>>) -> Self {
        let client = frontend.clients.add(link.address(), link.shutdown(), Inbox::new(&frontend.pool));
        frontend.statistics.connections.add(1);
        let output = Output::new(&frontend.pool, Arc::clone(&frontend.statistics));
        Self {
            has_quit: false,
            probe: None,
            link,
            gate,
            login: Err(Denied(String::new())),
            database: 0,
            reply_mode: ReplyMode::On,
            queue: VecDeque::new(),
            parked: None,
            running: None,
            batching: Batching::default(),
            observer: None,
            random: ChaCha8Rng::seed_from_u64(frontend.random()),
            transaction: Transaction::new(&output),
            output,
            subscriptions: Subscriptions::new(&frontend.pool, &client),
            caching: None,
            sentinel: Sentinel::default(),
            client,
            frontend,
        }
    }

    /// Before the login, commands are parsed one at a time, because `AUTH` changes the limits for the next one.
    pub(crate) fn wants_commands(&self) -> bool {
        self.queue.len() < if self.is_logged_in() { MAX_BATCH } else { 1 }
    }

    pub(crate) fn enqueue(&mut self, request: Request) {
        self.queue.push_back(request.and_then(|words| {
            let spec = Call::spec_of(&words)?;
            Call::with_spec(spec, words).inspect_err(|_| self.frontend.statistics.commands[spec.index].rejected.add(1))
        }));
    }

    pub(crate) fn has_queue(&self) -> bool {
        !self.queue.is_empty()
    }

    /// Whether there are commands to run, and all are non-blocking reads of data.
    pub(crate) fn has_only_reads(&self) -> bool {
        let is_read = |call: &Call| matches!(call.spec.action, Action::Data(command) if command.is_read_only() && !command.may_block());
        self.has_queue() && !self.is_parked() && self.queue.iter().flatten().all(is_read)
    }

    pub(crate) fn queued_bytes(&self) -> usize {
        self.queue.iter().flatten().map(|call| footprint(&call.words)).sum()
    }

    /// Whether the connection must close without running further commands.
    pub(crate) fn is_over(&self) -> bool {
        self.client.closed.is_cancelled() || self.revoked().is_some_and(CancellationToken::is_cancelled)
    }

    /// Runs commands and delivers messages while the output has room.
    pub(crate) async fn run_queue(&mut self) {
        if self.is_parked() {
            Box::pin(self.resume()).await;
            self.reset_caching();
            self.deliver_messages().await;
        }
        while (self.has_queue() || self.has_messages() || self.has_invalidations()) && self.can_run() {
            self.link.set_busy(true);
            self.deliver_messages().await;
            let Some(next) = self.queue.pop_front() else { continue };
            self.apply_reply_mode();
            self.output.take_failures();
            let is_client = next.as_ref().is_ok_and(|call| matches!(call.spec.action, Action::Local(Local::Client)));
            let waiting = self.queue.len();
            match next {
                Ok(call) => match self.admit(&call) {
                    Ok(()) => self.dispatch(call).await,
                    Err(error) => {
                        self.audit(&call).finish(Some(&error));
                        self.reject(call.spec, error);
                    }
                },
                Err(error) => self.refuse(error),
            }
            // A command that is back in the queue runs again.
            if !is_client && self.queue.len() <= waiting {
                self.reset_caching();
            }
        }
        self.link.set_busy(self.has_queue() || self.is_subscribed() || self.is_parked());
    }

    /// Ends the session after [`run_queue`](Self::run_queue) was dropped.
    pub(crate) fn abandon_queue(&mut self) {
        if let Some((name, started)) = self.running {
            self.log_if_slow(name, &[], started.elapsed());
        }
        self.queue.clear();
        self.output.push_error(Error::ABANDONED);
        self.has_quit = true;
    }

    /// Drops the commands that have not run, and returns their number.
    pub(crate) fn drop_queue(&mut self) -> usize {
        std::mem::take(&mut self.queue).len()
    }

    fn can_run(&self) -> bool {
        !self.output.is_full() && !self.has_quit && !self.is_over() && !self.is_parked()
    }

    fn reject(&mut self, spec: &Spec, error: Error) {
        self.frontend.statistics.commands[spec.index].rejected.add(1);
        self.refuse(error);
    }

    fn refuse(&mut self, error: Error) {
        self.transaction.fail();
        self.output.push_error(error);
    }

    async fn dispatch(&mut self, call: Call) {
        let (spec, started) = (call.spec, Instant::now());
        self.client.note_command(spec, started);
        self.begin_command(spec.name, started);
        if self.awaits_v2(&call)
            && let Err(failure) = self.frontend.storage.require_v2_programs().await
        {
            // Some clients ignore a failed `SELECT`, and would go on in database 0.
            self.has_quit = matches!(spec.action, Action::Local(Local::Select));
            return self.reject(spec, failure.into());
        }
        // `EXEC` audits the commands of a transaction.
        let audit = (!self.is_in_transaction()).then(|| self.audit(&call));
        let reply = match spec.action {
            Action::Control(command) => Box::pin(self.control(command, call.args())).await,
            _ if self.is_in_transaction() => return self.queue_in_transaction(call).await,
            Action::Data(command) if command.may_block() => return Box::pin(self.run_blocking(call, started)).await,
            Action::Data(_) | Action::Local(Local::Publish) => return self.run_batch(call, started).await,
            Action::Local(command) => Box::pin(self.local(command, &call)).await.map(Some),
            Action::Listing(command) => Box::pin(self.listing(command, call.args())).await.map(Some),
            Action::Standalone(command) => Box::pin(self.standalone(command, &call)).await,
        };
        if let Some(audit) = audit {
            audit.finish(reply.as_ref().err());
        }
        if let Some(reply) = reply.transpose() {
            self.output.push_result(reply);
        }
        let took = self.record("other", std::iter::once(spec), started);
        // `EXEC` logs itself, with the keys of its commands.
        if !matches!(spec.action, Action::Control(Control::Exec)) {
            self.log_if_slow(spec.name, std::slice::from_ref(&call), took);
        }
    }

    /// `None`: the command has written its replies itself.
    async fn control(&mut self, command: Control, args: &[Bytes]) -> Result<Option<Reply>> {
        match command {
            Control::Exec => return self.exec().await,
            Control::Reset => return Ok(Some(self.reset())),
            Control::Multi => self.transaction.open()?,
            Control::Discard => self.discard()?,
            Control::Watch => self.watch(args).await?,
            Control::Quit => self.has_quit = true,
        }
        Ok(Some(Reply::OK))
    }

    /// `None`: the command has written its replies itself.
    async fn standalone(&mut self, command: Standalone, call: &Call) -> Result<Option<Reply>> {
        let args = call.args();
        Ok(Some(match command {
            Standalone::Subscribe(topic) => return self.subscribe(topic, call).map(|()| None),
            Standalone::Unsubscribe(topic) => return self.unsubscribe(topic, call).await.map(|()| None),
            Standalone::Auth => self.auth(args).await?,
            Standalone::Hello => self.hello(args).await?,
            Standalone::FlushAll => self.flush(None, args).await?,
            Standalone::FlushDb => self.flush(Some(self.database), args).await?,
        }))
    }

    async fn listing(&self, command: Listing, args: &[Bytes]) -> Result<Reply> {
        Ok(match command {
            Listing::DbSize => count(self.count_keys(self.database).await?),
            Listing::Keys => bulks(self.keys(self.database, &args[0]).await?),
            Listing::RandomKey => self.random_key(self.database).await?.map_or(Reply::Null, Reply::Bulk),
        })
    }

    async fn local(&mut self, command: Local, call: &Call) -> Result<Reply> {
        let args = call.args();
        match command {
            Local::Client => self.client_command(&args[0], &args[1..]).await,
            Local::Cluster => self.cluster_command(&args[0], &args[1..]).await,
            Local::Command => introspection::command(args),
            Local::Config => self.config_command(&args[0], &args[1..]).await,
            Local::Echo => Ok(Reply::Bulk(args[0].clone())),
            Local::Function => self.function_command(&args[0], &args[1..]).await,
            Local::Info => Ok(Reply::Verbatim(self.info_command(args).await)),
            Local::Ping => self.ping(args),
            Local::Publish => Ok(count(self.publish(std::slice::from_ref(call)).await.iter().sum::<u64>())),
            Local::PubSub => self.pubsub(&args[0], &args[1..]).await,
            Local::Role => Ok(Reply::Array(vec![Reply::bulk("master"), Reply::Integer(0), Reply::Array(Vec::new())])),
            Local::Routing => Ok(Reply::OK),
            Local::Scan => self.scan(&args[0], &args[1..]).await,
            Local::Script => self.script_command(&args[0], &args[1..]).await,
            Local::Select => {
                self.set_database(database(&args[0])?);
                Ok(Reply::OK)
            }
            Local::Sentinel => self.sentinel_command(&args[0], &args[1..]).await,
            Local::SlowLog => self.slowlog_command(&args[0], &args[1..]),
            Local::SwapDb if database(&args[0])? == database(&args[1])? => Ok(Reply::OK),
            Local::SwapDb => Err(Error::fixed("ERR SWAPDB is not supported, because it would rewrite every key")),
            Local::Time => {
                let now = self.frontend.host.now_ms();
                Ok(bulks([now / 1000, now % 1000 * 1000].map(|part| part.to_string())))
            }
            Local::Unwatch => {
                self.take_transaction();
                Ok(Reply::OK)
            }
            Local::Wait => match integer(&args[0]).and_then(|_| integer(&args[1]))? {
                ..0 => Err(Error::fixed("ERR timeout is negative")),
                _ => Ok(Reply::Integer(0)),
            },
        }
    }

    fn set_database(&mut self, database: u8) {
        self.database = database;
        self.client.details.lock().database = database;
    }

    fn set_protocol(&mut self, protocol: Protocol) {
        self.output.protocol = protocol;
        self.client.details.lock().uses_resp3 = protocol == Protocol::Resp3;
    }

    /// Counts commands that ran together, after their replies, and returns their time.
    fn record(
        &mut self,
        kind: &'static str,
        commands: impl ExactSizeIterator<Item = &'static Spec>,
        started: Instant,
    ) -> Duration {
        let took = started.elapsed();
        self.frontend.host.observe(kind, commands.len(), took);
        let failures = self.output.take_failures();
        let commands = commands.enumerate().map(|(position, spec)| {
            self.frontend.statistics.commands[spec.index].failed.add(failures.binary_search(&position).is_ok().into());
            spec.index
        });
        // All connections share the counters, so a run of one command adds to them once.
        let mut commands = commands.peekable();
        while let Some(index) = commands.next() {
            let calls = 1 + std::iter::from_fn(|| commands.next_if_eq(&index)).count();
            let statistics = &self.frontend.statistics.commands[index];
            statistics.calls.add(calls);
            statistics.micros.add(calls * took.as_micros() as usize);
        }
        took
    }
}

impl Drop for Session {
    fn drop(&mut self) {
        self.drop_subscriptions();
        self.frontend.clients.remove(self.client.id);
    }
}

fn database(index: &[u8]) -> Result<u8> {
    const OUT_OF_RANGE: Error = Error::fixed("ERR DB index is out of range");
    u8::try_from(integer(index)?).ok().filter(|index| *index < DATABASES).ok_or(OUT_OF_RANGE)
}

fn is_flush_mode(args: &[Bytes]) -> bool {
    args.len() <= 1 && args.iter().all(|mode| matches!(keyword(mode).as_str(), "sync" | "async"))
}

/// Channel names and patterns are limited, because matching takes time in proportion to the product of their lengths.
fn check_name(name: &[u8]) -> Result<()> {
    if name.len() <= 1024 {
        Ok(())
    } else {
        Err(Error::fixed("ERR a channel name or pattern exceeds the limit of 1 KiB"))
    }
}

/// The items whose names match a pattern. It yields between expensive matches, so that other connections keep running.
async fn matching<T>(pattern: &[u8], items: Vec<(Bytes, T)>) -> Vec<(Bytes, T)> {
    const STEPS_PER_YIELD: usize = 1 << 20;
    let (mut matches, mut steps) = (Vec::new(), 0);
    for item in items {
        steps += pattern.len() * item.0.len();
        if steps > STEPS_PER_YIELD {
            steps = 0;
            tokio::task::yield_now().await;
        }
        matches.extend(glob_matches(pattern, &item.0).then_some(item));
    }
    matches
}

/// A subcommand or an option in lower case. Anything too long to be one is cut.
fn keyword(argument: &[u8]) -> String {
    String::from_utf8_lossy(&argument[..argument.len().min(32)]).to_ascii_lowercase()
}

fn count(number: impl TryInto<i64>) -> Reply {
    Reply::Integer(number.try_into().unwrap_or(i64::MAX))
}

fn help(command: &str, forms: &[&str]) -> Reply {
    Reply::Array(forms.iter().map(|form| Reply::Text(format!("{command} {form}"))).collect())
}

fn map(fields: impl IntoIterator<Item = (&'static str, Reply)>) -> Reply {
    Reply::Map(fields.into_iter().map(|(name, value)| (Reply::bulk(name), value)).collect())
}

fn bulks(values: impl IntoIterator<Item: Into<Bytes>>) -> Reply {
    Reply::Array(values.into_iter().map(Reply::bulk).collect())
}
