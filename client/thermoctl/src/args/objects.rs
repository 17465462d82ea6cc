//! The arguments of commands about objects.

use std::path::PathBuf;

use clap::Args;

/// Manifests.
#[derive(Debug, Args)]
pub struct ManifestArguments {
    /// Manifest file, directory of manifests, or - for standard input. Can be repeated
    #[arg(short, long, value_name = "FILE", required = true)]
    pub file: Vec<PathBuf>,
}

/// An object.
#[derive(Debug, Args)]
pub struct ObjectArguments {
    /// Kind of the object, e.g. storagetier or tct, or KIND/NAME
    pub kind: String,
    /// Name of the object
    pub name: Option<String>,
}

/// `delete`
#[derive(Debug, Args)]
pub struct DeleteArguments {
    /// Which object
    #[command(flatten)]
    pub object: ObjectArguments,
    /// Delete the last pool without confirmation, even if it holds data. Its nodes stop, and their directories are kept
    #[arg(long)]
    pub yes: bool,
}

/// `drain`
#[derive(Debug, Args)]
pub struct DrainArguments {
    /// Name of the node, e.g. main-2
    pub node: String,
    /// Cancel the drain, if the node still exists. Replicas that have moved do not move back
    #[arg(long)]
    pub cancel: bool,
    /// Do not wait for the node to be removed
    #[arg(long)]
    pub no_wait: bool,
}
