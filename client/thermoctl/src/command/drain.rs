//! `drain`: has a node give away everything and go, and shows how far it is; or takes that back.

use std::time::Duration;

use thermocline_crds::v1alpha1::{LAYER_LABEL, StorageNode};
use thermocline_crds::{Kind, Object, condition};
use thermocline_fleet::local::SupervisorRecord;

use super::{Ended, fleet, progress};
use crate::{CommandError, ExitCode, args::DrainArguments, context::Context};

/// Between two looks.
const LOOK: Duration = Duration::from_millis(500);

pub(super) async fn run(context: &Context, arguments: &DrainArguments) -> Ended {
    let DrainArguments { node, cancel, no_wait } = arguments;
    let layout = fleet::layout(context)?;
    let store = fleet::store(&layout);
    let mut object = find(&store.list().map_err(fleet::failure("reading the nodes"))?, node)?;
    object.spec.offline = !cancel;
    // A validator is rebuilt under its name, so it never disappears.
    let layer = object.metadata.labels.as_ref().and_then(|labels| labels.get(LAYER_LABEL));
    let is_validator = layer.is_some_and(|layer| layer == "Authority");
    let attempted = || format!("draining {node}");
    store.apply(vec![Object::StorageNode(object)]).map_err(fleet::failure(attempted()))?;
    fleet::remind(context, &layout);
    // Without a supervisor it would be waited for in vain.
    if *cancel || *no_wait || is_validator || SupervisorRecord::alive(&layout).is_none() {
        let does = match (cancel, is_validator) {
            (true, _) => "is no longer draining",
            (false, true) => "will be rebuilt from the other validators",
            (false, false) => "is draining",
        };
        let answer = serde_json::json!({ "node": node, "offline": !cancel });
        context
            .printer
            .print(&answer, |_| format!("{node} {does}; `thermoctl describe tcn {node}` shows its status\n"))?;
        return Ok(ExitCode::Success);
    }
    let left = |node: &StorageNode| node.status.as_ref().and_then(|status| status.replicas).unwrap_or(0).unsigned_abs();
    let mut bar = None;
    loop {
        let Ok(found) = find(&store.list().map_err(fleet::failure(attempted()))?, node) else { break };
        if !found.spec.offline {
            return Err(CommandError::Usage(format!("the drain of {node} was cancelled")));
        }
        let status = found.status.clone().unwrap_or_default();
        let all = left(&found);
        let bar = bar.get_or_insert_with(|| progress::bar(&context.printer, Some(all), false));
        let told = condition::get(&status.conditions, condition::ConditionType::Progressing);
        bar.set_message(told.map(|told| told.message.clone()).unwrap_or_default());
        bar.set_position(bar.length().unwrap_or(0).saturating_sub(all));
        tokio::time::sleep(LOOK).await;
    }
    if let Some(bar) = bar {
        bar.finish_and_clear();
    }
    let answer = serde_json::json!({ "node": node, "gone": true });
    context
        .printer
        .print(&answer, |_| format!("{node} was drained and removed; `thermoctl get tcn` lists the current nodes\n"))?;
    Ok(ExitCode::Success)
}

fn find(objects: &[Object], name: &str) -> Result<StorageNode, CommandError> {
    let nodes = objects.iter().filter_map(|object| match object {
        Object::StorageNode(node) => Some(node),
        _ => None,
    });
    let found = nodes.clone().find(|node| node.metadata.name.as_deref() == Some(name)).cloned();
    found.ok_or_else(|| {
        let names: Vec<&str> = nodes.filter_map(|node| node.metadata.name.as_deref()).collect();
        CommandError::NotFound(format!(
            "{}/{name} does not exist; the nodes are {}",
            Kind::StorageNode,
            names.join(", ")
        ))
    })
}
