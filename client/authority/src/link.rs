//! The connection to one validator.

use std::time::Duration;

use parking_lot::Mutex;
use thermocline_security::{Authenticated, Dialer, Transport};
use tonic::transport::{Channel, Endpoint};

use crate::validation::{Invalid, check_address};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
const KEEPALIVE: Duration = Duration::from_secs(5);

/// A lazy connection. Keepalives detect a pod that vanished, and the next connection resolves the host again.
#[derive(Debug)]
pub struct Link {
    endpoint: Endpoint,
    dialer: Dialer,
    /// The channel, and the settings that it was opened with.
    open: Mutex<Option<(Channel, Transport)>>,
}

impl Link {
    /// # Errors
    /// When the address is not `host:port`.
    pub fn new(address: &str, dialer: &Dialer) -> Result<Self, Invalid> {
        check_address(address)?;
        let endpoint = Endpoint::from_shared(format!("http://{address}"))
            .map_err(|error| Invalid(format!("cannot use the validator address {address:?}: {error}")))?
            .connect_timeout(CONNECT_TIMEOUT)
            .http2_keep_alive_interval(KEEPALIVE)
            .keep_alive_timeout(KEEPALIVE);
        Ok(Self { endpoint, dialer: dialer.clone(), open: Mutex::default() })
    }

    /// The channel. It is replaced when a running cluster turns TLS on or off, or gives this node a role.
    #[must_use]
    pub fn channel(&self) -> Authenticated {
        let (mut open, transport) = (self.open.lock(), self.dialer.transport());
        open.take_if(|(_, used)| *used != transport);
        let (channel, _) = open.get_or_insert_with(|| (self.dialer.channel(self.endpoint.clone()), transport));
        self.dialer.authenticate(channel.clone())
    }
}
