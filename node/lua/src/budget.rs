//! Limits on the time, memory and stack of a run.
//!
//! Lua code reaches a [`checkpoint`] from an instruction hook. Hooks do not fire in native code, and Lua's allocator
//! does not see its buffers, so native code reports both to a [`Meter`]. The first failure is sticky: see [`stop`].

use std::sync::Arc;
use std::time::{Duration, Instant};

use mlua::{Error, Function, HookTriggers, Lua, Result, VmState};
use parking_lot::{Condvar, Mutex};

use crate::Failure;
use crate::native::state;

/// Few, because one instruction can copy megabytes.
const HOOK_INSTRUCTIONS: u32 = 100;
const METER_STEPS: usize = 256;
const BYTES_PER_STEP: usize = 64;
const LONG_TIME: Duration = Duration::from_millis(1);
const HEAVY_TIME: Duration = Duration::from_millis(100);
/// A run that only waited for a disk or a CPU has passed fewer checkpoints, and is not heavy.
const HEAVY_CHECKPOINTS: u64 = 1000;
const HEAVY_BYTES: usize = 8 << 20;
const MEDIUM_BYTES: usize = 2 << 20;
/// Runs past [`MEDIUM_BYTES`], for each that may be past [`HEAVY_BYTES`].
const MEDIUM_PER_LARGE: usize = 4;
const MAX_STACK_BYTES: usize = 768 << 10;

#[derive(Clone, Copy, Debug)]
pub(crate) struct Limits {
    pub(crate) time: Duration,
    /// The time for a library's body in `FUNCTION LOAD`.
    pub(crate) load_time: Duration,
    /// Bytes of the Lua heap and of native buffers together.
    pub(crate) memory: usize,
    /// How many runs may be past [`HEAVY_TIME`] or [`HEAVY_BYTES`] at once.
    pub(crate) heavy_runs: usize,
    /// How many of them may be past [`HEAVY_BYTES`].
    pub(crate) large_runs: usize,
    /// How long one more waits for its turn.
    pub(crate) heavy_wait: Duration,
}

impl Limits {
    pub(crate) const DEFAULT: Self = Self {
        // Below redis-py's default socket timeout of 5 s, so that it sees the error.
        time: Duration::from_secs(4),
        load_time: Duration::from_millis(500),
        memory: 64 << 20,
        heavy_runs: 4,
        large_runs: 4,
        heavy_wait: Duration::from_secs(1),
    };
}

/// A semaphore for each class of runs: medium, heavy and large.
pub(crate) struct HeavySlots {
    free: Mutex<[usize; 3]>,
    released: [Condvar; 3],
}

struct HeavySlot {
    slots: Arc<HeavySlots>,
    class: usize,
}

impl HeavySlots {
    pub(crate) fn new(limits: Limits) -> Arc<Self> {
        let free = Mutex::new([limits.large_runs * MEDIUM_PER_LARGE, limits.heavy_runs, limits.large_runs]);
        Arc::new(Self { free, released: Default::default() })
    }

    fn acquire(self: &Arc<Self>, class: usize, timeout: Duration) -> Option<HeavySlot> {
        let mut free = self.free.lock();
        self.released[class].wait_while_for(&mut free, |free| free[class] == 0, timeout);
        free[class] = free[class].checked_sub(1)?;
        Some(HeavySlot { slots: Arc::clone(self), class })
    }
}

impl Drop for HeavySlot {
    fn drop(&mut self) {
        self.slots.free.lock()[self.class] += 1;
        self.slots.released[self.class].notify_one();
    }
}

/// The resources that the current run has used.
pub(crate) struct Budget {
    limits: Limits,
    is_loading: bool,
    started: Instant,
    /// See [`Host::exempt_time`](crate::Host::exempt_time).
    pub(crate) exempt_time: Duration,
    checkpoints: u64,
    stack_base: usize,
    heap_base: usize,
    native_bytes: usize,
    slots: Arc<HeavySlots>,
    held: [Option<HeavySlot>; 3],
    /// Calls the host's `before_long_work`. Taken when it is used.
    pub(crate) before_long_work: Option<Function>,
    pub(crate) failure: Option<Failure>,
}

impl Budget {
    /// Starts the clock. `heap_base` is the size of the VM's heap before the run.
    pub(crate) fn for_script(limits: Limits, slots: Arc<HeavySlots>, heap_base: usize) -> Self {
        Self {
            limits,
            is_loading: false,
            started: Instant::now(),
            exempt_time: Duration::ZERO,
            checkpoints: 0,
            stack_base: stack_position(),
            heap_base,
            native_bytes: 0,
            slots,
            held: [None, None, None],
            before_long_work: None,
            failure: None,
        }
    }

    pub(crate) fn for_loading(limits: Limits, slots: Arc<HeavySlots>, heap_base: usize) -> Self {
        Self { is_loading: true, ..Self::for_script(limits, slots, heap_base) }
    }

    pub(crate) fn out_of_memory(&self) -> Failure {
        Failure::Limit(format!("ERR script exceeded the memory limit of {} MiB", self.limits.memory >> 20))
    }

    fn exceeded(&self, elapsed: Duration, bytes: usize) -> Option<Failure> {
        if self.is_loading && elapsed > self.limits.load_time {
            Some(Failure::Limit("ERR Error registering functions: ERR FUNCTION LOAD timeout".into()))
        } else if elapsed > self.limits.time {
            Some(Failure::Limit(format!("ERR script exceeded the time limit of {:?}", self.limits.time)))
        } else {
            (bytes > self.limits.memory).then(|| self.out_of_memory())
        }
    }

    fn stop(&mut self, failure: Failure) -> Error {
        Error::external(self.failure.get_or_insert(failure).clone())
    }
}

pub(crate) fn install_hook(lua: &Lua) -> Result<()> {
    lua.set_global_hook(HookTriggers::new().every_nth_instruction(HOOK_INSTRUCTIONS), |lua, _| {
        // An error from a hook overwrites registers of the interrupted function, so the script must not catch any.
        checkpoint(lua).map(|()| VmState::Continue).map_err(|_| stop(lua, out_of_stack()))
    })
}

/// Makes the allocator enforce the memory limit while `work` compiles or runs a script.
///
/// Under a limit, mlua wraps each of its allocations in a protected call. The setup of a run and the conversion of its
/// reply avoid that cost, and rely on their [`Meter`].
pub(crate) fn with_heap_limit<T>(lua: &Lua, work: impl FnOnce() -> Result<T>) -> Result<T> {
    let previous = lua.set_memory_limit(state::<Budget>(lua)?.limits.memory)?;
    let result = work();
    lua.set_memory_limit(previous)?;
    result
}

/// Ends the run. From now on `pcall` rethrows, and the run's result is its first failure.
pub(crate) fn stop(lua: &Lua, failure: Failure) -> Error {
    state::<Budget>(lua).map_or_else(|error| error, |mut budget| budget.stop(failure))
}

pub(crate) fn ensure_running(lua: &Lua) -> Result<()> {
    state::<Budget>(lua)?.failure.clone().map_or(Ok(()), |failure| Err(Error::external(failure)))
}

/// Lets the host move the run off an async worker.
pub(crate) fn before_long_work(lua: &Lua) -> Result<()> {
    let notify = state::<Budget>(lua)?.before_long_work.take();
    notify.map_or(Ok(()), |notify| notify.call(()))
}

/// Stops the run if it is out of time or memory, or is one heavy run too many.
pub(crate) fn checkpoint(lua: &Lua) -> Result<()> {
    let mut budget = state::<Budget>(lua)?;
    budget.checkpoints += 1;
    let elapsed = budget.started.elapsed().saturating_sub(budget.exempt_time);
    let bytes = lua.used_memory().saturating_add(budget.native_bytes);
    if let Some(failure) = budget.exceeded(elapsed, bytes) {
        return Err(budget.stop(failure));
    }
    let [is_medium, is_large] = [MEDIUM_BYTES, HEAVY_BYTES].map(|threshold| bytes > budget.heap_base + threshold);
    let is_heavy = is_large || (elapsed > HEAVY_TIME && budget.checkpoints > HEAVY_CHECKPOINTS);
    if (is_medium || is_heavy || elapsed > LONG_TIME) && budget.before_long_work.is_some() {
        drop(budget);
        before_long_work(lua)?;
        budget = state(lua)?;
    }
    for (class, applies) in [is_medium, is_heavy, is_large].into_iter().enumerate() {
        if !applies || budget.held[class].is_some() {
            continue;
        }
        budget.held[class] = budget.slots.acquire(class, budget.limits.heavy_wait);
        if budget.held[class].is_none() {
            return Err(budget.stop(Failure::Limit("ERR too many long or large scripts are running".into())));
        }
    }
    Ok(())
}

/// Guards recursion in native code. Depth limits alone do not, because recursive functions can call each other.
pub(crate) fn check_stack(lua: &Lua) -> Result<()> {
    let mut budget = state::<Budget>(lua)?;
    if budget.stack_base.abs_diff(stack_position()) > MAX_STACK_BYTES {
        return Err(budget.stop(out_of_stack()));
    }
    Ok(())
}

fn out_of_stack() -> Failure {
    Failure::Limit("ERR script exceeded the stack limit".into())
}

fn stack_position() -> usize {
    let marker = 0_u8;
    std::ptr::from_ref(std::hint::black_box(&marker)).addr()
}

/// Charges the work and the buffers of one native call to the run. Dropping it releases the bytes.
pub(crate) struct Meter<'a> {
    pub(crate) lua: &'a Lua,
    steps: usize,
    pending_bytes: usize,
    charged_bytes: usize,
}

impl<'a> Meter<'a> {
    pub(crate) fn new(lua: &'a Lua) -> Self {
        Self { lua, steps: 0, pending_bytes: 0, charged_bytes: 0 }
    }

    /// Counts one step of work, which reads `bytes`.
    #[inline]
    pub(crate) fn step(&mut self, bytes: usize) -> Result<()> {
        self.steps += 1 + bytes / BYTES_PER_STEP;
        if self.steps < METER_STEPS { Ok(()) } else { self.flush() }
    }

    /// Counts `bytes` that the caller is about to allocate.
    pub(crate) fn hold(&mut self, bytes: usize) -> Result<()> {
        // Any size beyond this exceeds the limit too, and the sums cannot overflow.
        self.pending_bytes += bytes.min(usize::MAX / 2);
        self.step(bytes)
    }

    fn flush(&mut self) -> Result<()> {
        state::<Budget>(self.lua)?.native_bytes += self.pending_bytes;
        self.charged_bytes += std::mem::take(&mut self.pending_bytes);
        self.steps = 0;
        checkpoint(self.lua)
    }
}

impl Drop for Meter<'_> {
    fn drop(&mut self) {
        if self.charged_bytes > 0
            && let Ok(mut budget) = state::<Budget>(self.lua)
        {
            budget.native_bytes -= self.charged_bytes;
        }
    }
}
