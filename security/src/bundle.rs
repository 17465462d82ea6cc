//! The four files that configure a node's security. The certificates have cert-manager's layout.

use std::collections::BTreeMap;
use std::path::Path;

use crate::certificates::Member;
use crate::{AccessPolicy, Certificates, ClientTls, TlsError};

/// The [`AccessPolicy`].
pub const ACCESS_FILE: &str = "access.json";
/// The trusted CA certificates.
pub const CA_FILE: &str = "ca.crt";
/// The certificate chain.
pub const CERTIFICATE_FILE: &str = "tls.crt";
/// The private key.
pub const KEY_FILE: &str = "tls.key";

/// The content of a Secret or a directory, by file name.
pub type Files = BTreeMap<String, Vec<u8>>;

/// Why files are not a bundle.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum BundleError {
    /// A file is absent.
    #[error("{0} is missing, or is not text")]
    Missing(&'static str),
    /// The policy is malformed.
    #[error("{ACCESS_FILE} is not a valid access policy")]
    Policy(#[from] serde_json::Error),
    /// The certificates are unusable.
    #[error(transparent)]
    Tls(#[from] TlsError),
}

/// A node's certificates and access policy.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Bundle {
    /// Those of the node's role, or those that all members share.
    pub certificates: Certificates,
    /// The users and their rights.
    pub policy: AccessPolicy,
}

impl Bundle {
    /// A bundle of these parts.
    #[must_use]
    pub const fn new(certificates: Certificates, policy: AccessPolicy) -> Self {
        Self { certificates, policy }
    }

    /// The settings with which the owner of this bundle dials other members.
    #[doc(hidden)]
    pub fn client(&self) -> Result<ClientTls, TlsError> {
        let name = self.policy.member_name.clone();
        let (tls, identity) = (self.certificates.client(&name)?, self.certificates.identity(&name));
        Ok(ClientTls { member: Some(Member { name, identity, requires_roles: self.policy.require_roles }), ..tls })
    }

    /// Reads a directory. The policy is read first and must be written last, so the certificates are never older than its generation.
    pub fn read(directory: &Path) -> Result<Self, BundleError> {
        let read = |name: &str| {
            let path = directory.join(name);
            std::fs::read(&path).map(|content| (name.to_owned(), content)).map_err(|error| TlsError::Read(path, error))
        };
        let files = [ACCESS_FILE, CA_FILE, CERTIFICATE_FILE, KEY_FILE].into_iter().map(read);
        Self::from_files(&files.collect::<Result<_, _>>()?)
    }

    /// Parses the policy. The certificates are checked when they are used.
    pub fn from_files(files: &Files) -> Result<Self, BundleError> {
        Ok(Self::new(Certificates::from_files(files)?, serde_json::from_str(&text(files, ACCESS_FILE)?)?))
    }

    /// The inverse of [`from_files`](Self::from_files).
    pub fn to_files(&self) -> Result<Files, BundleError> {
        let mut files = self.certificates.to_files();
        files.insert(ACCESS_FILE.to_owned(), serde_json::to_vec(&self.policy)?);
        Ok(files)
    }
}

impl Certificates {
    /// Takes the three files of a TLS Secret.
    pub fn from_files(files: &Files) -> Result<Self, BundleError> {
        Ok(Self { ca: text(files, CA_FILE)?, chain: text(files, CERTIFICATE_FILE)?, key: text(files, KEY_FILE)? })
    }

    /// The inverse of [`from_files`](Self::from_files).
    #[must_use]
    pub fn to_files(&self) -> Files {
        let files = [(CA_FILE, &self.ca), (CERTIFICATE_FILE, &self.chain), (KEY_FILE, &self.key)];
        files.map(|(name, text)| (name.to_owned(), text.clone().into_bytes())).into()
    }
}

fn text(files: &Files, name: &'static str) -> Result<String, BundleError> {
    files.get(name).and_then(|content| String::from_utf8(content.clone()).ok()).ok_or(BundleError::Missing(name))
}
