//! The class `Remote`.

use std::path::PathBuf;
use std::time::Duration;

use pyo3::exceptions::PyValueError;
use pyo3::prelude::*;
use thermocline_mobile::{self as mobile, Credentials};

use crate::convert::Data;
use crate::errors::to_python;

/// Edge or Active nodes of one cluster, each as host:port. It connects on first use.
#[pyclass(frozen, module = "thermocline_mobile")]
pub(crate) struct Remote(pub(crate) mobile::Remote);

#[pymethods]
impl Remote {
    #[new]
    #[pyo3(signature = (*endpoints, ca_file=None, server_name=None, user=None, password=None, timeout=30.0))]
    fn new(
        endpoints: Vec<String>,
        ca_file: Option<PathBuf>,
        server_name: Option<String>,
        user: Option<String>,
        password: Option<Data>,
        timeout: f64,
    ) -> PyResult<Self> {
        let mut credentials = match (user, password) {
            (Some(user), Some(password)) => Credentials::default().with_login(user, password.0),
            (None, None) => Credentials::default(),
            _ => return Err(PyValueError::new_err("user and password must be given together")),
        };
        if let Some(path) = ca_file {
            credentials = credentials.with_ca_file(path);
        }
        if let Some(name) = server_name {
            credentials = credentials.with_server_name(name);
        }
        let timeout = Duration::try_from_secs_f64(timeout).ok().filter(|timeout| !timeout.is_zero());
        let timeout = timeout.ok_or_else(|| PyValueError::new_err("timeout must be a positive number of seconds"))?;
        Ok(Self(mobile::Remote::new(endpoints, &credentials).map_err(to_python)?.with_timeout(timeout)))
    }
}
