//! `authority`: inspects and backs up a cell of the Authority layer, and reads earlier versions from it.

mod backup;
mod scan;
mod status;
mod versions;

use thermocline_authority_client::{Client, Error, VALIDATORS};
use thermocline_crds::v1alpha1::Layer;
use thermocline_fleet::local::{Layout, NodeAddresses};

use super::Ended;
use crate::cli::{AuthorityArguments, AuthorityCommand};
use crate::context::Context;
use crate::{CommandError, ExitCode, home};

pub(super) async fn run(context: &Context, arguments: &AuthorityArguments) -> Ended {
    let pool = arguments.pool.as_deref();
    let client = || connect(context, pool);
    match &arguments.command {
        AuthorityCommand::Status => status::run(context, &client()?).await,
        AuthorityCommand::Backup(arguments) => Box::pin(backup::backup(context, pool, arguments)).await,
        AuthorityCommand::Restore(arguments) => Box::pin(backup::restore(context, pool, arguments)).await,
        AuthorityCommand::Scan(arguments) => scan::run(context, &client()?, arguments).await,
        AuthorityCommand::Get(key) => versions::get(context, &client()?, key).await,
        AuthorityCommand::History { key, limit } => versions::history(context, &client()?, key, *limit).await,
    }
}

fn connect(context: &Context, pool: Option<&str>) -> Result<Client, CommandError> {
    let (endpoints, dialer) = context.dialled()?;
    let validators = match context.global.endpoints {
        None => local_validators(context, pool)?,
        Some(_) if endpoints.nodes().len() == VALIDATORS => {
            endpoints.nodes().iter().map(|node| node.kv.clone()).collect()
        }
        Some(_) => return Err(CommandError::Usage("--endpoints must list the four validators of a cell".to_owned())),
    };
    Ok(Client::new("", &validators, &dialer).map_err(failed)?.with_timeout(context.global.timeout))
}

fn local_validators(context: &Context, pool: Option<&str>) -> Result<Vec<String>, CommandError> {
    let layout = Layout::new(match &context.global.home {
        Some(directory) => directory.clone(),
        None => home::fleet_folder(None, &home::default_root()?)?,
    });
    let mut nodes =
        NodeAddresses::read(&layout).map_err(|source| CommandError::Read { path: layout.layers(), source })?;
    nodes.retain(|node| node.layer == Layer::Authority && pool.is_none_or(|pool| pool == node.pool));
    if nodes.is_empty() {
        let named = pool.map(|pool| format!(" named {pool:?}")).unwrap_or_default();
        return Err(CommandError::Usage(format!("the cluster has no Authority pool{named}")));
    }
    if nodes.len() > VALIDATORS {
        return Err(CommandError::Usage("the cluster has several Authority pools; select one with --pool".to_owned()));
    }
    Ok(nodes.into_iter().map(|node| node.kv).collect())
}

fn failed(error: Error) -> CommandError {
    let code = match error {
        Error::Invalid(invalid) => return CommandError::Usage(invalid.0),
        Error::Unavailable { .. } => ExitCode::Unavailable,
        Error::Refused { code, .. } => crate::error::admin_code(code),
        _ => ExitCode::Failed,
    };
    CommandError::Fleet { attempted: "the read".to_owned(), detail: error.to_string(), code }
}
