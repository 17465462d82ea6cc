//! The class `Remote`.

use std::time::Duration;

use thermocline_mobile::{self as mobile, Credentials};

use crate::error::StoreError;

/// Edge or Active nodes of one cluster. It connects on first use, so it can be created offline.
#[derive(uniffi::Object)]
pub struct Remote(pub(crate) mobile::Remote);

#[uniffi::export]
impl Remote {
    /// Takes each endpoint as `host:port`. `caFile` turns TLS on. `timeout` limits the wait for each response (default 30 s).
    #[uniffi::constructor(default(ca_file = None, server_name = None, user = None, password = None, timeout = None))]
    pub fn new(
        endpoints: Vec<String>,
        ca_file: Option<String>,
        server_name: Option<String>,
        user: Option<String>,
        password: Option<String>,
        timeout: Option<Duration>,
    ) -> Result<Self, StoreError> {
        let mut credentials = match (user, password) {
            (Some(user), Some(password)) => Credentials::default().with_login(user, password),
            (None, None) => Credentials::default(),
            _ => return Err(StoreError::InvalidArgument("user and password must be given together".to_owned())),
        };
        if let Some(path) = ca_file {
            credentials = credentials.with_ca_file(path);
        }
        if let Some(name) = server_name {
            credentials = credentials.with_server_name(name);
        }
        let timeout = timeout.unwrap_or(mobile::Remote::DEFAULT_TIMEOUT);
        if timeout.is_zero() {
            return Err(StoreError::InvalidArgument("timeout must be positive".to_owned()));
        }
        Ok(Self(mobile::Remote::new(endpoints, &credentials)?.with_timeout(timeout)))
    }
}
