//! The gRPC status of what the engine and admission refuse.

use thermocline_engine::EngineError;
use thermocline_kv::KvError;
use tonic::Status;

use crate::admission::AdmissionError;

/// The status of an engine error.
pub fn of_engine(error: &EngineError) -> Status {
    KvError::of_engine(error).into()
}

/// The status of a call that admission did not let through or whose time was up.
pub fn of_admission(error: &AdmissionError) -> Status {
    KvError::from(error.clone()).into()
}
