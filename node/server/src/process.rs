//! The life of the process: logs, configuration, node, signals, exit code.

mod any_node;
mod state_loss;
mod yielding;

use std::io::Write;
use std::os::unix::process::CommandExt;
use std::process::{Command, ExitCode};
use std::time::Duration;

use thermocline_cluster::{BookError, ClusterError};
use thermocline_engine::{Loss, OpenError, is_out_of_descriptors};
use thermocline_node_config::{STATE_DAMAGED_EXIT, STATE_MISSING_EXIT};
use thermocline_system::allocator;
use thiserror::Error;

use self::any_node::AnyNode;
use crate::args::{Args, RequestLimits};
use crate::config::{self, ConfigError, Configuration};
use crate::identity::IdentityError;
use crate::layers::LayerError;
use crate::memory;
use crate::metrics::NodeMetrics;
use crate::node::descriptors::{self, LimitTooLow};
use crate::node::{NodeError, Stopped};
use crate::ready_file::{self, Ready, ReadyFileError};
use crate::security::Security;
use crate::shutdown::{StopSignal, StopSignals};
use crate::telemetry::{self, TelemetryError};

/// What is still under way when the node has stopped may take so long.
const LAST_CALLS: Duration = Duration::from_secs(2);
/// Idle blocking threads take turns, so the pool keeps as many as it gets jobs in this time. Each holds a stack and allocator caches.
const THREAD_KEEP_ALIVE: Duration = Duration::from_secs(1);

/// The grace period before a restart. It is short, because the node accepts no writes meanwhile.
const RESTART_GRACE: Duration = Duration::from_secs(2);

/// A hung disk holds up to two blocking threads per replica, and the runtime stops if none is left. Threads start only when needed.
const REPLICA_THREADS: usize = 4096;

/// What follows after the node has stopped.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Next {
    Exit,
    Restart,
}

/// How the process ends; the numbers are part of its interface.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(u8)]
pub enum Exit {
    /// It stopped as asked.
    Stopped = 0,
    /// It failed.
    Failed = 1,
    /// It was started wrongly: flags, configuration, a folder that is not this node's. Starting it again changes nothing.
    Misused = thermocline_node_config::MISUSED_EXIT,
    /// Another process uses the data folder.
    InUse = 3,
    /// A second SIGINT cut its stop short. As a shell has it: 128 and the signal's number.
    Interrupted = 130,
    /// A second SIGTERM cut its stop short.
    Terminated = 143,
}

impl From<Exit> for ExitCode {
    fn from(exit: Exit) -> Self {
        Self::from(exit as u8)
    }
}

/// Why a process failed.
#[derive(Debug, Error)]
enum ProcessError {
    #[error("cannot use the configuration")]
    Config(#[from] ConfigError),
    #[error("cannot use the security directory")]
    Security(#[from] thermocline_security::BundleError),
    #[error("cannot set up logging")]
    Telemetry(#[from] TelemetryError),
    #[error(transparent)]
    OpenFiles(#[from] LimitTooLow),
    #[error("cannot restart after a storage failure")]
    Restart(#[source] std::io::Error),
    #[error("cannot start the runtime")]
    Runtime(#[source] std::io::Error),
    #[error("cannot listen for signals")]
    Signals(#[source] std::io::Error),
    #[error("the node failed")]
    Node(#[from] NodeError),
    #[error("the node has lost its state, and must be replaced unless its files come back")]
    StateMissing(#[source] NodeError),
    #[error("the node's state is damaged, and the node must be replaced")]
    StateDamaged(#[source] NodeError),
    #[error("the node failed")]
    Layer(#[source] LayerError),
    #[error("the node started but cannot report readiness")]
    Ready(#[from] ReadyFileError),
    #[error(
        "a second {signal} aborted the shutdown: in-flight requests got no response and the store was not closed; \
         writes acknowledged as sync or wal are recovered from the log at the next start, but the last buffered \
         writes may be lost"
    )]
    CutShort { signal: StopSignal },
}

impl ProcessError {
    /// Sets apart the failures after which a replicated node has to be rebuilt from its peers.
    fn of_replicated_node(self) -> Self {
        let Self::Node(error) = self else { return self };
        match state_loss::of(&error) {
            Some(Loss::Missing) => Self::StateMissing(error),
            Some(Loss::Damaged) => Self::StateDamaged(error),
            None => Self::Node(error),
        }
    }

    fn exit_code(&self) -> ExitCode {
        match self {
            Self::StateMissing(_) => STATE_MISSING_EXIT.into(),
            Self::StateDamaged(_) => STATE_DAMAGED_EXIT.into(),
            _ => self.exit().into(),
        }
    }

    fn exit(&self) -> Exit {
        match self {
            Self::Config(_) | Self::Security(_) | Self::Telemetry(_) | Self::OpenFiles(_) => Exit::Misused,
            Self::Node(NodeError::Open(error)) => match **error {
                OpenError::InUse { .. } => Exit::InUse,
                OpenError::Engine(_) => Exit::Failed,
                _ => Exit::Misused,
            },
            Self::Node(NodeError::Identity(IdentityError::Foreign { .. })) => Exit::Misused,
            Self::Node(NodeError::Cluster(ClusterError::Book(BookError::Foreign { .. }))) => Exit::Misused,
            Self::Node(NodeError::Cluster(ClusterError::Book(BookError::Io { source, .. })))
                if source.kind() == std::io::ErrorKind::Unsupported =>
            {
                Exit::Misused
            }
            Self::CutShort { signal: StopSignal::Interrupt } => Exit::Interrupted,
            Self::CutShort { signal: StopSignal::Terminate } => Exit::Terminated,
            _ => Exit::Failed,
        }
    }
}

/// Runs until the process is asked to stop or fails; prints what went wrong, once.
///
/// If storage fails and its cause passes, the process executes its program again with the same arguments.
pub fn run(args: &Args) -> Exit {
    try_run(args).inspect_err(print).map_or_else(|error| error.exit(), |()| Exit::Stopped)
}

/// As [`run`], with the exit codes for lost and damaged state, which [`Exit`] lacks.
#[doc(hidden)]
pub fn main(args: &Args) -> ExitCode {
    try_run(args).inspect_err(print).map_or_else(|error| error.exit_code(), |()| Exit::Stopped.into())
}

/// The one place where an error is printed. Not as a log: it may be that there are none, and a person waits.
fn print(error: &ProcessError) {
    // Where it cannot be written the exit status is what is left to tell.
    let _ = writeln!(std::io::stderr(), "thermocline-node: {}", telemetry::chain(error));
}

fn try_run(args: &Args) -> Result<(), ProcessError> {
    let from_variables = config::Override::of_variables(|name| Some(std::env::var_os(name)?.to_string_lossy().into()));
    let overrides = [from_variables, args.overrides()?].concat();
    let configuration = config::load_tuned(&args.config, &overrides)?;
    if args.check_config {
        return Ok(());
    }
    telemetry::init(args.log_format, &args.log)?;
    descriptors::raise_limit()?;
    let budget = memory::budget(&configuration.settings);
    allocator::configure(budget.limit);
    thermocline_shard::offload::on_hand_off(allocator::shrink_thread_cache);
    if let Some(shortfall) = thermocline_node_config::memory_shortfall(budget.limit) {
        tracing::warn!("{shortfall}");
    }
    let limits = args.request_limits_within(&budget);
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .enable_all()
        .thread_keep_alive(THREAD_KEEP_ALIVE)
        .on_thread_start(allocator::assign_arena)
        .on_thread_park(yielding::before_park)
        .on_thread_unpark(|| {
            allocator::grow_thread_cache();
            yielding::after_unpark();
        })
        // Admission bounds what runs at once; the rest is for the control plane and for opening and closing.
        .max_blocking_threads(
            limits.requests.running * thermocline_engine::MAX_TIERS + limits.scans.running + 64 + REPLICA_THREADS,
        )
        .build()
        .map_err(ProcessError::Runtime)?;
    let is_replicated = configuration.settings.shards.is_some() && !crate::layers::is_selected(&configuration);
    let outcome = runtime.block_on(serve(configuration, args, limits));
    let outcome = outcome.map_err(|error| if is_replicated { error.of_replicated_node() } else { error });
    // A call that outlived the grace period must not keep the process. But one that is in RocksDB while the process takes that
    // down ends it by an abort, so those that are nearly done may end.
    runtime.shutdown_timeout(LAST_CALLS);
    match outcome? {
        Next::Exit => Ok(()),
        Next::Restart => Err(ProcessError::Restart(execute_again())),
    }
}

/// Replaces the process image, which frees every descriptor and lock and keeps the process id. Returns only on failure.
fn execute_again() -> std::io::Error {
    let mut arguments = std::env::args_os();
    match std::env::current_exe() {
        Ok(program) => Command::new(program).arg0(arguments.next().unwrap_or_default()).args(arguments).exec(),
        Err(error) => error,
    }
}

async fn serve(configuration: Configuration, args: &Args, limits: RequestLimits) -> Result<Next, ProcessError> {
    let mut signals = StopSignals::listen().map_err(ProcessError::Signals)?;
    let name = configuration.settings.node.clone();
    let metrics = NodeMetrics::new().map_err(NodeError::from)?;
    let open = |directory| Security::open(directory, metrics.resources.security.clone());
    let security = configuration.security_directory.as_deref().map(open).transpose()?;
    let starting = AnyNode::start(configuration, limits, metrics, security);
    let mut node = tokio::select! {
        node = starting => node?,
        signal = signals.next() => {
            tracing::info!(%signal, "stopped while starting");
            return Ok(Next::Exit);
        }
    };
    let addresses = node.addresses().clone();
    tracing::info!(
        node = name,
        kv = %addresses.kv,
        admin = %addresses.admin,
        http = %addresses.http,
        version = crate::VERSION,
        "ready"
    );
    if let Some(path) = &args.ready_file {
        let ready = Ready { node: name, pid: std::process::id(), addresses };
        ready_file::write(path, &ready)?;
    }
    let restart_due = node.restart_due();
    let signal = tokio::select! {
        signal = signals.next() => Some(signal),
        () = restart_due => None,
        error = node.failed() => {
            if !is_out_of_descriptors(&telemetry::chain(&error)) {
                return Err(error);
            }
            None
        }
    };
    let Some(signal) = signal else { return Ok(stop_for_restart(node, &mut signals).await) };
    tracing::info!(%signal, grace = ?args.grace_period, "draining; a second signal stops at once");
    let stopped = tokio::select! {
        stopped = node.stop(args.grace_period) => stopped?,
        signal = signals.next() => return Err(ProcessError::CutShort { signal }),
    };
    match stopped {
        Stopped::Drained => tracing::info!("stopped"),
        Stopped::CutOff { in_flight } => {
            tracing::warn!(in_flight, "stopped; the grace period expired before all requests finished");
        }
    }
    Ok(Next::Exit)
}

/// Stops a node whose storage has failed. A signal meanwhile cancels the restart.
async fn stop_for_restart(node: AnyNode, signals: &mut StopSignals) -> Next {
    tracing::warn!("the cause of the storage failure has passed; restarting to reopen the store");
    tokio::select! {
        stopped = node.stop(RESTART_GRACE) => {
            if let Err(error) = stopped {
                tracing::warn!(error = %telemetry::chain(&error), "restarting after an unclean shutdown");
            }
            Next::Restart
        }
        _ = signals.next() => Next::Exit,
    }
}
