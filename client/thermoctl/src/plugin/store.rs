//! What is asked of a store itself: its nodes drained, and commands of `thermoctl` in one of its pods.

use std::io::IsTerminal;

use serde_json::Value;
use thermocline_backup::Location;
use thermocline_crds::v1alpha1::LAYER_LABEL;

use super::kubectl::{Input, Kubectl};
use crate::args::{Command, added::AddedOptions};
use crate::cli::{AnyCommand, AuthorityCommand};
use crate::end_marker::EndMarker;
use crate::output::Printer;
use crate::relay::Settings;
use crate::transfer::FileFormat;
use crate::{CommandError, ExitCode, PROGRAM};

pub(super) fn drain(kubectl: &Kubectl, printer: Printer, node: &str, cancel: bool) -> Result<ExitCode, CommandError> {
    let patch = format!(r#"{{"spec":{{"offline":{}}}}}"#, !cancel);
    kubectl.text(&["patch", &format!("storagenodes.thermocline.dev/{node}"), "--type=merge", "-p", &patch])?;
    let does = if cancel { "is no longer draining" } else { "is draining and will be replaced" };
    printer.remark(&format!("{node} {does}; `kubectl get storagenodes` shows its status"));
    Ok(ExitCode::Success)
}

/// Commands that speak to a store alone. The others are about files of this machine or fleets on it.
const IN_POD: [&str; 23] = [
    "get",
    "put",
    "del",
    "scan",
    "import",
    "export",
    "heat",
    "explain",
    "tiers",
    "shards",
    "move",
    "moves",
    "bench",
    "top",
    "stats",
    "slow",
    "recover",
    "scrub",
    "backup",
    "restore",
    "verify",
    "clocks",
    "authority",
];

/// Commands that change nothing, and whose output can be large.
const SAVED: [&str; 4] = ["export", "scan", "get", "heat"];

/// Runs a command of `thermoctl` where the nodes can be reached, with this terminal.
pub(super) fn run_in_pod(
    kubectl: &Kubectl,
    store: Option<&str>,
    printer: Printer,
    words: &[String],
) -> Result<ExitCode, CommandError> {
    let [command, rest @ ..] = words else {
        return Err(CommandError::Usage("specify a command; see --help".to_owned()));
    };
    if !IN_POD.contains(&command.as_str()) {
        let known = IN_POD.join(", ");
        return Err(CommandError::Usage(format!(
            "{command} is not a command of this plugin: see --help, or use one of these thermoctl commands: {known}"
        )));
    }
    let line = std::iter::once(PROGRAM.into()).chain(words.iter().map(Into::into)).collect();
    let (relayed, authority) = match crate::parse(line) {
        Ok((parsed, added)) => {
            refuse_local_file(&parsed.command, &added)?;
            match (relayed_settings(&parsed.command)?, parsed.command) {
                (relayed, AnyCommand::Authority(arguments)) => (relayed, Some(arguments)),
                (relayed, _) => (relayed, None),
            }
        }
        Err(error) if ["backup", "restore", "verify", "authority"].contains(&command.as_str()) => {
            return Ok(crate::explained(&error));
        }
        Err(_) => (None, None),
    };
    let store = chosen(&kubectl.json(&["get", "storageclusters.thermocline.dev"])?, store)?;
    let label = format!("thermocline.dev/cluster={store},thermocline.dev/node");
    let pods = kubectl.json(&["get", "pods", "-l", &label])?;
    let pod = ready(&pods).ok_or_else(|| CommandError::Fleet {
        attempted: format!("{} in a pod of {store}", words.join(" ")),
        detail: "no pod is ready; `kubectl thermocline status` shows why".to_owned(),
        code: ExitCode::Unavailable,
    })?;
    let nodes = kubectl.json(&["get", "storagenodes.thermocline.dev"])?;
    let endpoints = match &authority {
        Some(arguments) => validators(&nodes, &store, arguments.pool.as_deref())?,
        // All of them: figures are of each node.
        None => endpoints(&nodes, &store),
    };
    // A terminal for `top` and for progress; a pipe stays a pipe. A terminal would echo the relayed keys.
    let terminal = relayed.is_none() && std::io::stdin().is_terminal() && std::io::stdout().is_terminal();
    // A service mesh may inject its proxy as the first container, which kubectl would choose.
    let mut arguments =
        vec!["exec", if terminal { "-it" } else { "-i" }, pod, "--container=node", "--", "/bin/thermoctl"];
    let is_authority_scan = authority.as_ref().is_some_and(|arguments| {
        matches!(arguments.command, AuthorityCommand::Scan { .. } | AuthorityCommand::History { .. })
    });
    let is_saved = SAVED.contains(&command.as_str()) || is_authority_scan;
    let input = match relayed {
        Some((settings, asks)) => Input::Relayed { settings, asks },
        None if is_saved && !terminal && !rest.iter().any(|word| word.ends_with("/dev/stdin")) => Input::Held,
        None => Input::Inherited,
    };
    let text = format!("{:032x}", rand::random::<u128>());
    let marker = EndMarker { text, awaits_eof: matches!(input, Input::Held) };
    let flag = marker.flag();
    // Before 0.3.0, thermoctl rejects the flag.
    let probe = [&arguments[..], &[&flag, "--version"]].concat();
    let is_marked = !terminal && kubectl.probe(&probe)? != ExitCode::Usage;
    if !terminal && !is_marked {
        printer.warn(&format!("warning: cannot detect a lost connection to {pod}; that needs version 0.3.0 or later"));
    }
    arguments.extend(is_marked.then_some(flag.as_str()));
    arguments.extend(["--endpoints", &endpoints, "--output", printer.format.name()]);
    arguments.push(command);
    // The flag must follow the subcommand of `authority`.
    let flag_at = if authority.is_some() { rest.iter().take_while(|word| *word != "--").count() } else { 0 };
    arguments.extend(rest[..flag_at].iter().map(String::as_str));
    arguments.extend(matches!(input, Input::Relayed { .. }).then_some("--relayed"));
    arguments.extend(rest[flag_at..].iter().map(String::as_str));
    kubectl.exec(&arguments, input, is_marked.then_some(&marker))?.ok_or_else(|| connection_lost(is_saved))
}

fn connection_lost(is_saved: bool) -> CommandError {
    let (detail, code) = if is_saved {
        ("the output is truncated, because the connection closed early; run the command again", ExitCode::Failed)
    } else {
        ("the connection closed early, so the command may have run in part, or in full", ExitCode::OutcomeUnknown)
    };
    CommandError::Fleet { attempted: "kubectl exec".to_owned(), detail: detail.to_owned(), code }
}

/// The pod would read or write its own file of that name.
fn refuse_local_file(command: &AnyCommand, added: &AddedOptions) -> Result<(), CommandError> {
    let AnyCommand::Base(command) = command else { return Ok(()) };
    let (file, piped) = match (command.as_ref(), &added.heat.html) {
        (Command::Import(arguments), _) => {
            // An absolute path may be meant for the pod, such as its CA roots.
            let mut files = [&arguments.progress_file, &added.redis.from_ca_file].into_iter().flatten();
            if let Some(file) = files.find(|file| file.is_relative()) {
                return Err(CommandError::Usage(format!(
                    "this command runs in a pod and cannot access {}; use thermoctl through `kubectl port-forward`",
                    file.display()
                )));
            }
            (&arguments.file, "import - [OPTIONS] <")
        }
        (Command::Export(arguments), _) => match FileFormat::named_by(&arguments.file) {
            Some(FileFormat::Rdb) => (&arguments.file, "export - --rdb-for valkey-9 [OPTIONS] >"),
            Some(FileFormat::Csv) => (&arguments.file, "export - --format csv [OPTIONS] >"),
            _ => (&arguments.file, "export - [OPTIONS] >"),
        },
        (_, Some(page)) => (page, "heat --html - [OPTIONS] >"),
        _ => return Ok(()),
    };
    if matches!(file.to_str(), Some("-" | "/dev/stdin" | "/dev/stdout" | "/dev/null")) {
        return Ok(());
    }
    Err(CommandError::Usage(format!(
        "this command runs in a pod and cannot access local files; use: kubectl thermocline {piped} {}",
        file.display()
    )))
}

/// The settings of a command that opens a repository, and whether it asks for a confirmation.
fn relayed_settings(command: &AnyCommand) -> Result<Option<(Settings, bool)>, CommandError> {
    let (repository, asks) = match command {
        AnyCommand::Backup(arguments) => (&arguments.repository, false),
        AnyCommand::Verify(arguments) => (&arguments.repository, false),
        AnyCommand::Restore(arguments) => (&arguments.repository, arguments.replace && !arguments.yes),
        AnyCommand::Authority(arguments) => match &arguments.command {
            AuthorityCommand::Backup(arguments) => (&arguments.repository, false),
            AuthorityCommand::Restore(arguments) => (&arguments.repository, false),
            _ => return Ok(None),
        },
        _ => return Ok(None),
    };
    let location = repository.url.parse::<Location>().map_err(|error| CommandError::Usage(error.to_string()))?;
    if location.directory().is_some() {
        return Err(CommandError::Usage(
            "this command runs in a pod and cannot access local files; use an s3:// URL, or thermoctl through `kubectl port-forward`"
                .to_owned(),
        ));
    }
    Ok(Some((Settings::local(repository)?, asks)))
}

fn nodes_of<'a>(nodes: &'a Value, store: &'a str) -> impl Iterator<Item = &'a Value> {
    nodes["items"].as_array().into_iter().flatten().filter(move |node| node["spec"]["cluster"] == store)
}

/// The endpoints of the store's Active nodes.
fn endpoints(nodes: &Value, store: &str) -> String {
    addresses(nodes_of(nodes, store).filter(is_active))
}

/// The endpoints of the named Authority pool, or else of the only one.
fn validators(nodes: &Value, store: &str, pool: Option<&str>) -> Result<String, CommandError> {
    let cell: Vec<&Value> = nodes_of(nodes, store)
        .filter(|node| node["metadata"]["labels"][LAYER_LABEL] == "Authority")
        .filter(|node| pool.is_none_or(|pool| node["spec"]["pool"] == pool))
        .collect();
    let Some(first) = cell.first() else {
        let named = pool.map(|pool| format!(" named {pool:?}")).unwrap_or_default();
        return Err(CommandError::Usage(format!("{store} has no Authority pool{named}")));
    };
    if cell.iter().any(|node| node["spec"]["pool"] != first["spec"]["pool"]) {
        return Err(CommandError::Usage(format!("{store} has several Authority pools; select one with --pool")));
    }
    Ok(addresses(cell.into_iter()))
}

/// `host:kvport:adminport,...` of these nodes, as they tell it.
fn addresses<'a>(nodes: impl Iterator<Item = &'a Value>) -> String {
    let reached = nodes.filter_map(|node| {
        let admin = node["status"]["adminAddress"].as_str()?.rsplit_once(':')?.1;
        Some(format!("{}:{admin}", node["status"]["kvAddress"].as_str()?))
    });
    reached.collect::<Vec<_>>().join(",")
}

/// The store that is meant: the one named, else the only one.
fn chosen(clusters: &Value, named: Option<&str>) -> Result<String, CommandError> {
    let items = clusters["items"].as_array().into_iter().flatten();
    let names: Vec<&str> = items.filter_map(|item| item["metadata"]["name"].as_str()).collect();
    match (named, names.as_slice()) {
        (Some(named), names) if names.contains(&named) => Ok(named.to_owned()),
        (None, [only]) => Ok((*only).to_owned()),
        (_, []) => Err(CommandError::NotFound(
            "no StorageCluster in this namespace; select another namespace with -n".to_owned(),
        )),
        (Some(named), names) => Err(CommandError::NotFound(format!(
            "StorageCluster {named} does not exist; this namespace has {}",
            names.join(", ")
        ))),
        (None, names) => Err(CommandError::Usage(format!(
            "there are {} StorageClusters: {}; select one with --store NAME",
            names.len(),
            names.join(", ")
        ))),
    }
}

/// Whether a pod or a StorageNode belongs to the Active layer.
fn is_active(object: &&Value) -> bool {
    object["metadata"]["labels"][LAYER_LABEL].is_null()
}

/// The first pod that is ready, or else the first that has started: the survivor of a lost quorum may not be ready.
fn ready(pods: &Value) -> Option<&str> {
    let is_ready = |pod: &&Value| {
        let conditions = pod["status"]["conditions"].as_array().into_iter().flatten();
        conditions.into_iter().any(|condition| condition["type"] == "Ready" && condition["status"] == "True")
    };
    let has_started = |pod: &&Value| {
        let mut containers = pod["status"]["containerStatuses"].as_array().into_iter().flatten();
        // The status of a pod on an unreachable host still shows its containers as ready.
        containers.any(|container| container["started"] == true && container["ready"] == false)
    };
    let active = || pods["items"].as_array().into_iter().flatten().filter(is_active);
    active().find(is_ready).or_else(|| active().find(has_started))?["metadata"]["name"].as_str()
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn of_several_stores_one_must_be_named() {
        let clusters = |names: &[&str]| {
            let items: Vec<Value> = names.iter().map(|name| json!({"metadata": {"name": name}})).collect();
            json!({ "items": items })
        };
        assert_eq!(chosen(&clusters(&["a"]), None).unwrap(), "a");
        assert_eq!(chosen(&clusters(&["a", "b"]), Some("b")).unwrap(), "b");
        let refused = |names: &[&str], named| chosen(&clusters(names), named).unwrap_err().to_string();
        assert!(refused(&["a", "b"], None).contains("--store"));
        assert!(refused(&["a", "b"], Some("c")).contains("a, b"));
        assert!(refused(&[], None).contains("-n"));
    }

    #[test]
    fn a_command_asks_all_nodes_of_the_store_where_they_are() {
        let node = |name: &str, cluster: &str| json!({"spec": {"cluster": cluster}, "status": {"kvAddress": format!("{name}.demo:7400"), "adminAddress": format!("{name}.demo:7401")}});
        let nodes =
            json!({"items": [node("a", "demo"), node("b", "other"), node("c", "demo"), {"spec": {"cluster": "demo"}}]});
        assert_eq!(endpoints(&nodes, "demo"), "a.demo:7400:7401,c.demo:7400:7401");
    }

    #[test]
    fn a_local_file_is_refused_wherever_it_stands() {
        let advice = |line: &str| {
            let (parsed, added) = crate::parse(line.split(' ').map(Into::into).collect()).unwrap();
            let refusal = refuse_local_file(&parsed.command, &added).err()?.to_string();
            Some(refusal.split_once("kubectl thermocline ").unwrap().1.to_owned())
        };
        assert_eq!(advice("thermoctl export --consistent a.csv").unwrap(), "export - --format csv [OPTIONS] > a.csv");
        assert_eq!(advice("thermoctl export a.rdb").unwrap(), "export - --rdb-for valkey-9 [OPTIONS] > a.rdb");
        assert_eq!(advice("thermoctl import --prefix p a.csv").unwrap(), "import - [OPTIONS] < a.csv");
        assert_eq!(advice("thermoctl heat --html a.html").unwrap(), "heat --html - [OPTIONS] > a.html");
        let piped =
            ["thermoctl export --consistent", "thermoctl import --prefix p /dev/stdin", "thermoctl heat --html -"];
        assert_eq!(piped.map(advice), [None, None, None]);
    }

    #[test]
    fn the_commands_of_the_runbooks_run_in_a_pod() {
        for command in ["clocks", "authority", "recover", "scrub"] {
            assert!(IN_POD.contains(&command), "{command}");
        }
    }

    #[test]
    fn authority_asks_the_validators_of_one_pool() {
        let node = |name: &str, cluster: &str, pool: &str, layer: Option<&str>| {
            json!({
                "metadata": {"labels": {"thermocline.dev/layer": layer}},
                "spec": {"cluster": cluster, "pool": pool},
                "status": {"kvAddress": format!("{name}:1"), "adminAddress": format!("{name}:2")},
            })
        };
        let nodes = json!({"items": [
            node("a", "one", "main", None),
            node("b", "one", "edge", Some("Edge")),
            node("c", "one", "cell", Some("Authority")),
            node("d", "one", "cell", Some("Authority")),
            node("e", "two", "east", Some("Authority")),
            node("f", "two", "west", Some("Authority")),
        ]});
        assert_eq!(validators(&nodes, "one", None).unwrap(), "c:1:2,d:1:2");
        assert_eq!(validators(&nodes, "two", Some("west")).unwrap(), "f:1:2");
        assert!(validators(&nodes, "two", None).unwrap_err().to_string().contains("--pool"));
        assert!(validators(&nodes, "one", Some("main")).unwrap_err().to_string().contains("no Authority pool"));
    }

    #[test]
    fn a_command_runs_in_a_pod_that_is_ready() {
        let pod = |name: &str, status: &str| json!({"metadata": {"name": name}, "status": {"conditions": [{"type": "Ready", "status": status}]}});
        assert_eq!(ready(&json!({"items": [pod("a", "False"), pod("b", "True")]})), Some("b"));
        assert_eq!(ready(&json!({"items": [pod("a", "False")]})), None);
        let mut survivor = pod("b", "False");
        survivor["status"]["containerStatuses"] = json!([{"started": true, "ready": false}]);
        assert_eq!(ready(&json!({"items": [pod("a", "False"), survivor]})), Some("b"));
    }
}
