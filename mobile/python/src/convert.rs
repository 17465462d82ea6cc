//! Converts arguments and results.

use pyo3::call::PyCallArgs;
use pyo3::exceptions::{PyTypeError, PyValueError};
use pyo3::prelude::*;
use pyo3::types::{PyBytes, PyString};
use thermocline_mobile::{Conflict, Lookup, Policy};

/// `bytes`, or a `str` in UTF-8.
pub(crate) struct Data(pub(crate) Vec<u8>);

impl Data {
    pub(crate) fn as_slice(&self) -> &[u8] {
        &self.0
    }
}

impl FromPyObject<'_, '_> for Data {
    type Error = PyErr;

    fn extract(object: Borrowed<'_, '_, PyAny>) -> PyResult<Self> {
        if let Ok(bytes) = object.cast::<PyBytes>() {
            Ok(Self(bytes.as_bytes().to_vec()))
        } else if let Ok(text) = object.cast::<PyString>() {
            Ok(Self(text.to_str()?.into()))
        } else {
            Err(PyTypeError::new_err(format!("expected bytes or str, not {}", object.get_type().name()?)))
        }
    }
}

/// The name of a policy, or a callback.
pub(crate) struct OnConflict(pub(crate) Policy);

impl FromPyObject<'_, '_> for OnConflict {
    type Error = PyErr;

    fn extract(object: Borrowed<'_, '_, PyAny>) -> PyResult<Self> {
        if object.is_callable() {
            let merge = object.to_owned().unbind();
            return Ok(Self(Policy::callback(move |conflict| {
                Ok(Python::attach(|py| call(merge.bind(py), conflict))?)
            })));
        }
        match object.extract::<String>().as_deref() {
            Ok("server_wins") => Ok(Self(Policy::ServerWins)),
            Ok("client_wins") => Ok(Self(Policy::ClientWins)),
            _ => Err(PyValueError::new_err("on_conflict must be 'server_wins', 'client_wins' or a function")),
        }
    }
}

fn call(merge: &Bound<'_, PyAny>, conflict: &Conflict) -> PyResult<Option<Vec<u8>>> {
    let Conflict { key, base, local, server, .. } = conflict.clone();
    let base_evicted = base == Lookup::Evicted;
    let conflict = dataclass(merge.py(), "Conflict", (key, base.into_value(), base_evicted, local, server))?;
    Ok(merge.call1((conflict,))?.extract::<Option<Data>>()?.map(|merged| merged.0))
}

/// Instantiates a class of `_results.py`.
pub(crate) fn dataclass<'py>(py: Python<'py>, name: &str, fields: impl PyCallArgs<'py>) -> PyResult<Bound<'py, PyAny>> {
    py.import("thermocline_mobile._results")?.getattr(name)?.call1(fields)
}
