//! The TLS and login options, and the defaults that a local cluster or a node's pod provides.

use std::fs::File;
use std::io::Read;
use std::os::unix::ffi::OsStringExt;
use std::path::{Path, PathBuf};

use clap::Args;
use thermocline_fleet::chain;
use thermocline_security::{Bundle, CA_FILE, CERTIFICATE_FILE, Credentials, KEY_FILE, Stage, password_in};

use crate::CommandError;

/// There is no flag for the password, because other users of the host can see a command line.
const PASSWORD_VARIABLE: &str = "THERMOCLINE_PASSWORD";
/// More than any password that a cluster accepts.
const MAX_PASSWORD_FILE_BYTES: u64 = 4096;

// No doc comment: clap would take it for the program's description.
#[derive(Debug, Clone, Default, Args)]
pub struct CredentialOptions {
    /// Log in as this StorageUser, with the password in THERMOCLINE_PASSWORD or --password-file
    #[arg(long, global = true, env = "THERMOCLINE_USER", value_name = "NAME")]
    user: Option<String>,
    /// File with the user's password
    #[arg(long, global = true, env = "THERMOCLINE_PASSWORD_FILE", value_name = "FILE")]
    password_file: Option<PathBuf>,
    /// Use TLS, and trust the CA certificates in this PEM file [default: the CA of a local cluster]
    #[arg(long, global = true, env = "THERMOCLINE_CA_FILE", value_name = "FILE")]
    ca_file: Option<PathBuf>,
    /// Name to expect in the nodes' certificate [default: the host of the first endpoint]
    #[arg(long, global = true, env = "THERMOCLINE_TLS_SERVER_NAME", value_name = "NAME")]
    tls_server_name: Option<String>,
    /// A node's security directory. Its certificate gives full access, unless --user is set
    #[arg(long, global = true, env = "THERMOCLINE_SECURITY_DIR", value_name = "DIR")]
    security_dir: Option<PathBuf>,
}

/// The security directory of a local cluster.
pub(super) struct LocalBundle {
    pub(super) directory: PathBuf,
    /// Whether the command may present the cluster's certificate without being asked to.
    pub(super) lends_certificate: bool,
}

impl CredentialOptions {
    pub(super) fn resolve(&self, local: Option<LocalBundle>) -> Result<Credentials, CommandError> {
        let login = self.login()?;
        let mut credentials = match (&self.security_dir, local) {
            // A mounted copy can be minutes old, so its stage says nothing.
            (Some(directory), _) => of_bundle(directory, Stage::Off, login.is_none())?,
            (None, Some(local)) => {
                of_bundle(&local.directory, Stage::Dial, local.lends_certificate && login.is_none())?
            }
            (None, None) => Credentials::default(),
        };
        if let Some(file) = &self.ca_file {
            credentials = credentials.with_ca_file(file);
        }
        if let Some(name) = &self.tls_server_name {
            credentials = credentials.with_server_name(name);
        }
        if let Some((user, password)) = login {
            credentials = credentials.with_login(user, password_in(&password));
        }
        Ok(credentials)
    }

    fn login(&self) -> Result<Option<(&str, Vec<u8>)>, CommandError> {
        let Some(user) = self.user.as_deref().filter(|user| !user.is_empty()) else { return Ok(None) };
        let Some(path) = &self.password_file else {
            let missing = format!("--user needs a password: set {PASSWORD_VARIABLE}, or pass --password-file");
            return Ok(Some((
                user,
                std::env::var_os(PASSWORD_VARIABLE).ok_or(CommandError::Usage(missing))?.into_vec(),
            )));
        };
        let mut password = Vec::new();
        let read = File::open(path).and_then(|file| file.take(MAX_PASSWORD_FILE_BYTES).read_to_end(&mut password));
        read.map_err(|source| CommandError::Read { path: path.clone(), source })?;
        Ok(Some((user, password)))
    }
}

/// Uses plaintext before the stage `tls_from`.
fn of_bundle(directory: &Path, tls_from: Stage, with_certificate: bool) -> Result<Credentials, CommandError> {
    let unusable = |error| CommandError::Usage(format!("cannot use the security directory: {}", chain(&error)));
    let policy = Bundle::read(directory).map_err(unusable)?.policy;
    if policy.stage < tls_from {
        return Ok(Credentials::default());
    }
    let trusting = Credentials::default().with_ca_file(directory.join(CA_FILE)).with_server_name(policy.member_name);
    Ok(match with_certificate {
        true => trusting.with_certificate(directory.join(CERTIFICATE_FILE), directory.join(KEY_FILE)),
        false => trusting,
    })
}
