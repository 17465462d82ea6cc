//! How a client verifies nodes and identifies itself.

use std::fmt;
use std::path::PathBuf;

use base64::prelude::{BASE64_STANDARD, Engine};

use crate::{ClientTls, Dialer, TlsError};

/// A user's name and password, which travel in the `authorization` metadata as in HTTP Basic authentication.
#[derive(Clone)]
#[non_exhaustive]
pub struct Login {
    /// The name of the user.
    pub user: String,
    /// The password.
    pub password: Vec<u8>,
}

impl Login {
    /// A login with this name and this password.
    #[must_use]
    pub fn new(user: impl Into<String>, password: impl Into<Vec<u8>>) -> Self {
        Self { user: user.into(), password: password.into() }
    }

    /// Parses the value of the `authorization` metadata.
    #[must_use]
    pub fn from_header(value: &[u8]) -> Option<Self> {
        let (_, encoded) = value.split_at_checked(6).filter(|(scheme, _)| scheme.eq_ignore_ascii_case(b"Basic "))?;
        let decoded = BASE64_STANDARD.decode(encoded).ok()?;
        let mut parts = decoded.splitn(2, |byte| *byte == b':');
        Some(Self { user: String::from_utf8(parts.next()?.to_vec()).ok()?, password: parts.next()?.to_vec() })
    }

    pub(crate) fn to_header(&self) -> String {
        format!("Basic {}", BASE64_STANDARD.encode([self.user.as_bytes(), b":", &self.password].concat()))
    }
}

impl fmt::Debug for Login {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Login").field("user", &self.user).finish_non_exhaustive()
    }
}

/// A client's TLS settings and login. The default is plaintext and anonymous.
///
/// The files are read again for each new connection, so they can be rotated while the client runs.
#[derive(Debug, Clone, Default)]
pub struct Credentials {
    ca_file: Option<PathBuf>,
    identity: Option<(PathBuf, PathBuf)>,
    server_name: Option<String>,
    login: Option<Login>,
}

impl Credentials {
    /// Uses TLS, and trusts the CA certificates in this PEM file.
    #[must_use]
    pub fn with_ca_file(self, path: impl Into<PathBuf>) -> Self {
        Self { ca_file: Some(path.into()), ..self }
    }

    /// Presents a client certificate. Needs [`with_ca_file`](Self::with_ca_file).
    #[must_use]
    pub fn with_certificate(self, chain: impl Into<PathBuf>, key: impl Into<PathBuf>) -> Self {
        Self { identity: Some((chain.into(), key.into())), ..self }
    }

    /// Expects this name in every node's certificate, instead of the first endpoint's host.
    #[must_use]
    pub fn with_server_name(self, name: impl Into<String>) -> Self {
        Self { server_name: Some(name.into()), ..self }
    }

    /// Authenticates as a user.
    #[must_use]
    pub fn with_login(self, user: impl Into<String>, password: impl Into<Vec<u8>>) -> Self {
        Self { login: Some(Login { user: user.into(), password: password.into() }), ..self }
    }

    /// The user and password, if set.
    #[must_use]
    pub const fn login(&self) -> Option<&Login> {
        self.login.as_ref()
    }

    /// Whether admin calls belong on the client port, because the admin port of a secured node needs a client certificate.
    #[must_use]
    pub const fn administers_on_client_port(&self) -> bool {
        self.identity.is_none() && (self.ca_file.is_some() || self.login.is_some())
    }

    /// Checks the files, and returns a dialer for the cluster that has an endpoint at `address`, which is `host:port`.
    pub fn dialer(&self, address: &str) -> Result<Dialer, TlsError> {
        let dialer = Dialer::of_login(self.login.as_ref());
        let Some(ca_file) = self.ca_file.clone() else {
            let needs_ca = self.identity.is_some() || self.server_name.is_some();
            return if needs_ca { Err(TlsError::Pem("CA certificate")) } else { Ok(dialer) };
        };
        let host = address.rsplit_once(':').map_or(address, |(host, _)| host).trim_matches(['[', ']']);
        let server_name = self.server_name.as_deref().unwrap_or(host).to_owned();
        dialer.with_files(TlsFiles { ca_file, identity: self.identity.clone(), server_name })
    }
}

pub(crate) struct TlsFiles {
    ca_file: PathBuf,
    identity: Option<(PathBuf, PathBuf)>,
    server_name: String,
}

impl TlsFiles {
    pub(crate) fn load(&self) -> Result<ClientTls, TlsError> {
        let read = |path: &PathBuf| std::fs::read_to_string(path).map_err(|error| TlsError::Read(path.clone(), error));
        let ca = read(&self.ca_file)?;
        match &self.identity {
            Some((chain, key)) => ClientTls::new(&ca, Some((&read(chain)?, &read(key)?)), &self.server_name),
            None => ClientTls::new(&ca, None, &self.server_name),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_password_may_contain_any_byte_and_is_never_printed() {
        let login = Login { user: "app".to_owned(), password: b"a:\xff\n".to_vec() };
        let parsed = Login::from_header(login.to_header().as_bytes()).unwrap();
        assert_eq!((parsed.user.as_str(), &parsed.password), ("app", &login.password));
        assert_eq!(format!("{login:?}"), "Login { user: \"app\", .. }");
    }

    #[test]
    fn other_schemes_and_malformed_logins_are_refused() {
        for header in ["", "Bearer YTpi", "Basic !", "Basic YQ=="] {
            assert!(Login::from_header(header.as_bytes()).is_none(), "{header}");
        }
    }

    #[test]
    fn tls_options_without_a_ca_do_not_fall_back_to_plaintext() {
        assert!(Credentials::default().with_server_name("demo").dialer("demo:7400").is_err());
    }
}
