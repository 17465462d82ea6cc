//! Reuses VMs between runs.

use std::sync::Arc;

use parking_lot::Mutex;

use crate::budget::{Budget, HeavySlots, Limits};
use crate::errors::RunError;
use crate::vm::Vm;
use crate::{Failure, Host, Invocation, Library, Value};

const MAX_IDLE_VMS: usize = 8;
const MAX_IDLE_BYTES: usize = 8 << 20;

pub(crate) struct Pool {
    limits: Limits,
    heavy: Arc<HeavySlots>,
    idle: Mutex<Vec<Vm>>,
}

impl Pool {
    pub(crate) fn new(limits: Limits) -> Self {
        Self { limits, heavy: HeavySlots::new(limits), idle: Mutex::default() }
    }

    pub(crate) fn run(&self, invocation: &Invocation<'_>, host: &mut dyn Host) -> Result<Value, Failure> {
        match self.with_vm(Budget::for_script, |vm| vm.run(invocation, host)) {
            Ok(reply) => Ok(reply),
            Err(RunError::Script(text)) => Ok(Value::Error(text)),
            Err(RunError::Stopped(failure)) => Err(failure),
            Err(error @ RunError::Vm(_)) => Err(Failure::Limit(error.to_string())),
        }
    }

    pub(crate) fn check(&self, source: &[u8]) -> Result<(), RunError> {
        self.with_vm(Budget::for_script, |vm| vm.check(source))
    }

    pub(crate) fn library(&self, source: &[u8]) -> Result<Library, RunError> {
        self.with_vm(Budget::for_loading, |vm| vm.library(source))
    }

    fn with_vm<T>(
        &self,
        budget: fn(Limits, Arc<HeavySlots>, usize) -> Budget,
        work: impl FnOnce(&mut Vm) -> Result<T, RunError>,
    ) -> Result<T, RunError> {
        let idle = self.idle.lock().pop();
        let mut vm = idle.map_or_else(Vm::new, Ok)?;
        let result = vm.within(budget(self.limits, Arc::clone(&self.heavy), vm.used_memory()), work);
        let is_suspect = matches!(result, Err(RunError::Vm(_) | RunError::Stopped(Failure::Limit(_))));
        if !is_suspect && vm.used_memory() <= MAX_IDLE_BYTES {
            let mut idle = self.idle.lock();
            if idle.len() < MAX_IDLE_VMS {
                idle.push(vm);
            }
        }
        result
    }
}
