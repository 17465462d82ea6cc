//! The options of `recover`.

use clap::Args;

#[derive(Debug, Args)]
pub struct RecoverArguments {
    /// Carry out the plan. This bans the lost nodes permanently, and gives up the writes that only they have
    #[arg(long)]
    pub yes: bool,
    /// Refuse unless the plan still has this digest, which is printed with it
    #[arg(long, value_name = "DIGEST")]
    pub plan: Option<String>,
    /// Refuse unless exactly these nodes are lost. This or --plan is required if no replica survives
    #[arg(long, value_name = "NAMES", value_delimiter = ',')]
    pub lost: Vec<String>,
}
