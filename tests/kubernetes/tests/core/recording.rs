//! Clients whose calls are recorded in a pod while something happens to the store, and judged here: every answer must fit into one order,
//! and no acknowledged write may be missing in the end.
#![allow(dead_code)] // each suite uses a part

use std::time::{Instant, SystemTime, UNIX_EPOCH};

use serde_json::json;
use thermocline_histories::{Checker, History, Verdict};

use crate::place::{Place, soak};

const PORT: &str = "7499";

/// A recording that runs.
pub struct Recording<'a> {
    place: &'a Place,
    begun: Instant,
    pods: Vec<String>,
}

impl<'a> Recording<'a> {
    /// Begins one that lasts until it is judged.
    pub fn begin(place: &'a Place) -> Self {
        Self::begin_on(place, &[""])
    }

    /// The same with clients on each of some machines, which stay there whatever becomes of them. Several need one clock.
    #[allow(clippy::disallowed_methods, reason = "the edge: what the pods count from")]
    pub fn begin_on(place: &'a Place, machines: &[&str]) -> Self {
        let since = format!("--since={}", SystemTime::now().duration_since(UNIX_EPOCH).expect("it is later").as_secs());
        let pods: Vec<String> = (0..machines.len()).map(|number| format!("recording-{number}")).collect();
        let has_tls = !place.field("storagecluster/demo", "{.spec.tls}").is_empty();
        let tls: &[&str] = if has_tls { &["--ca-file=/ca/ca.crt", "--tls-server-name=demo"] } else { &[] };
        for (number, (pod, machine)) in pods.iter().zip(machines).enumerate() {
            let record = ["/bin/histories", "record", "--run=one", "--prefixes=a,m,z", "--clients=4", "--minimum=200"];
            // It ends by itself where the test has failed, and leaves Kubernetes some of the processors to do what is recorded.
            let bounds = ["--seconds=1200", "--pause=50", "--port", PORT, "--nodes", &place.endpoints()];
            let first = format!("--first-client={}", number * 4);
            let part: &[&str] = if machines.len() > 1 { &[&since, &first] } else { &[] };
            let command = [&record[..], &bounds, part, tls].concat();
            place.feed(&["create", "-f", "-"], &manifest(pod, machine, &command));
            // Something happens under load, not before it.
            place.wait_for("the recording to begin", || phase(place, pod) != "Pending");
            assert_eq!(phase(place, pod), "Running", "the recording has ended");
        }
        Self { place, begun: Instant::now(), pods }
    }

    /// Ends it and judges it.
    pub fn judge(self) {
        let Self { place, begun, pods } = self;
        // A busy host needs time for the minimum number of operations.
        std::thread::sleep(soak().saturating_sub(begun.elapsed()));
        let told: String = pods.iter().map(|pod| end(place, pod)).collect();
        let folder = tempfile::tempdir().expect("a folder");
        let file = folder.path().join("history.jsonl");
        std::fs::write(&file, told).expect("it is written");
        match Checker::build(folder.path()).and_then(|checker| checker.judge(&file)).expect("it is judged") {
            Verdict::Linearizable { said } => println!("{said}"),
            Verdict::Violation { said, picture } => {
                // The picture and the history prove it.
                panic!("{said}: {} in {}", picture.display(), folder.keep().display());
            }
        }
        for pod in &pods {
            place.kubectl(&["delete", "pod", pod, "--now"]);
        }
    }
}

fn manifest(pod: &str, machine: &str, command: &[&str]) -> String {
    let container = json!({
        "name": "recording", "image": "thermocline.test/tools:test", "command": command,
        "volumeMounts": [{"name": "ca", "mountPath": "/ca"}],
    });
    let spec = json!({
        "nodeName": machine, "restartPolicy": "Never", "containers": [container],
        "tolerations": [{"operator": "Exists", "effect": "NoExecute"}],
        "volumes": [{"name": "ca", "secret": {"secretName": "demo-client-ca", "optional": true}}],
    });
    json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": pod}, "spec": spec}).to_string()
}

/// Stops the clients of a pod; their history, whole.
fn end(place: &Place, pod: &str) -> String {
    let mut history = None;
    place.wait_for("the history", || {
        assert_eq!(phase(place, pod), "Running", "the recording has ended: {}", place.kubectl(&["logs", pod]));
        let told = place.printed(&["exec", pod, "--", "/bin/histories", "fetch", PORT]);
        history = told.trim_end().strip_suffix(History::END).map(ToOwned::to_owned);
        history.is_some()
    });
    history.expect("it was waited for")
}

fn phase(place: &Place, pod: &str) -> String {
    place.field(&format!("pod/{pod}"), "{.status.phase}")
}
