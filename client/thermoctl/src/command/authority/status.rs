//! `authority status`: each validator's own report.

use serde::Serialize;
use thermocline_authority_client::Client;
use thermocline_proto::authority::v1::ValidatorStatus;

use crate::command::Ended;
use crate::context::Context;
use crate::output::printable;
use crate::{CommandError, ExitCode};

const HEADER: [&str; 8] = ["VALIDATOR", "ROLE", "PHASE", "EPOCH", "HEIGHT", "ATTESTED", "STATE HASH", "QUARANTINED"];
const SHORT_HASH: usize = 12;

#[derive(Debug, Default, Serialize)]
struct View {
    validators: Vec<Validator>,
    unreachable: Vec<String>,
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
struct Validator {
    name: String,
    address: String,
    role: &'static str,
    phase: String,
    public_key: String,
    epoch: u64,
    height: u64,
    attested_height: u64,
    state_hash: String,
    quarantined: Vec<String>,
}

pub(super) async fn run(context: &Context, client: &Client) -> Ended {
    let (mut view, mut failures) = (View::default(), Vec::new());
    for (node, status) in client.statuses().await {
        match status {
            Ok(status) => view.validators.push(Validator::new(node, status)),
            Err(source) => {
                view.unreachable.push(node.clone());
                failures.push(CommandError::Admin { operation: "Authority.Describe", node, source: Box::new(source) });
            }
        }
    }
    for failure in failures {
        if view.validators.is_empty() {
            return Err(failure);
        }
        context.printer.warn(&printable(&failure.to_string()));
    }
    context
        .printer
        .print(&view, |view| context.printer.table(&HEADER, view.validators.iter().map(Validator::row).collect()))?;
    Ok(ExitCode::Success)
}

impl Validator {
    fn new(address: String, status: ValidatorStatus) -> Self {
        let (phase, attested) = (format!("{:?}", status.phase()), status.attested.unwrap_or_default());
        Self {
            name: status.name,
            address,
            role: if status.witness { "witness" } else { "data" },
            phase,
            public_key: format!("{:x}", status.public_key),
            epoch: status.membership.map_or(0, |membership| membership.epoch),
            height: status.height,
            attested_height: attested.height,
            state_hash: format!("{:x}", attested.state_hash),
            quarantined: status.quarantined,
        }
    }

    fn row(&self) -> Vec<String> {
        vec![
            printable(&self.name),
            self.role.to_owned(),
            self.phase.clone(),
            self.epoch.to_string(),
            self.height.to_string(),
            self.attested_height.to_string(),
            self.state_hash.chars().take(SHORT_HASH).collect(),
            printable(&self.quarantined.join(",")),
        ]
    }
}
