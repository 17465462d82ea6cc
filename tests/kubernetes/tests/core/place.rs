//! A namespace with a store in it, used as a person would: by `kubectl`, and by `thermoctl` in a pod.
#![allow(dead_code)] // each suite uses a part

use std::io::Write;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Command, Output, Stdio};
use std::time::{Duration, Instant};

/// The quick start's manifests, as users have them.
pub const QUICKSTART: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../examples/quickstart");
/// The version of this build, which is also the tag of its image.
pub const VERSION: &str = env!("CARGO_PKG_VERSION");
/// Generous: the machine is small, others' pods start too, and Kubernetes takes minutes to give up a machine.
const PATIENCE: Duration = Duration::from_secs(600);
/// Between two looks: each starts a `kubectl`, on the processors that the stores have.
const LOOK: Duration = Duration::from_secs(1);
/// For pods beside the store, which ask for no processor and would get what the nodes leave.
const SHARE: &str = "---\n{apiVersion: v1, kind: LimitRange, metadata: {name: share}, spec: {limits: [{type: Container, defaultRequest: {cpu: 50m}}]}}";

/// How long a test observes a steady state: `E2E_SOAK_SECONDS`, 30 by default.
pub fn soak() -> Duration {
    let seconds = std::env::var("E2E_SOAK_SECONDS").ok().filter(|seconds| !seconds.is_empty());
    Duration::from_secs(seconds.map_or(30, |seconds| seconds.parse().expect("E2E_SOAK_SECONDS is a number")))
}

/// A test's namespace, deleted on drop. A failed test first prints its state and logs, and leaves it if `KEEP` is set.
pub struct Place {
    namespace: String,
    /// It was there before, and stays.
    stays: bool,
}

impl Place {
    /// Makes a namespace.
    pub fn new(namespace: &str) -> Self {
        let place = Self { namespace: namespace.to_owned(), stays: false };
        // What a run left that failed.
        run(kubectl().args(["delete", "namespace", namespace, "--ignore-not-found"]), "");
        run(kubectl().args(["create", "namespace", namespace]), "");
        place.feed(&["create", "-f", "-"], SHARE);
        place
    }

    /// One that is there.
    pub fn there(namespace: &str) -> Self {
        Self { namespace: namespace.to_owned(), stays: true }
    }

    /// One with the quick start's store in it, ready and with [pinned shards](Self::pin_shards).
    pub fn with_store(namespace: &str) -> Self {
        let place = Self::new(namespace);
        place.kubectl(&["apply", "-f", QUICKSTART]);
        place.pin_shards();
        place.wait_ready();
        place
    }

    /// Changes the quick start's policy, so that leaders and replicas stay where a test puts them, however busy the host is.
    pub fn pin_shards(&self) {
        let pinned = r#"{"mode":"Propose","triggers":{"disabled":["Rebalance","NodeOverload"]}}"#;
        self.declare("migrationpolicy/by-heat", pinned);
    }

    /// Runs `kubectl` here; what it printed.
    pub fn kubectl(&self, arguments: &[&str]) -> String {
        run(self.command().args(arguments), "")
    }

    /// Runs `kubectl` with something to read; what it printed.
    pub fn feed(&self, arguments: &[&str], input: &str) -> String {
        run(self.command().args(arguments), input)
    }

    /// Runs `kubectl`, which is to refuse; what it said.
    pub fn refused(&self, arguments: &[&str]) -> String {
        self.refusal(arguments, "").unwrap_or_else(|| panic!("{arguments:?} was taken"))
    }

    /// Runs `kubectl` with something to read; whether it was taken.
    pub fn tries(&self, arguments: &[&str], input: &str) -> bool {
        output(self.command().args(arguments), input).status.success()
    }

    /// Runs `kubectl`; what it printed, also where it failed.
    pub fn printed(&self, arguments: &[&str]) -> String {
        String::from_utf8_lossy(&output(self.command().args(arguments), "").stdout).into_owned()
    }

    /// Runs `kubectl` with something to read; what it said, where it refused.
    pub fn refusal(&self, arguments: &[&str], input: &str) -> Option<String> {
        let Output { status, stderr, .. } = output(self.command().args(arguments), input);
        (!status.success()).then(|| String::from_utf8_lossy(&stderr).into_owned())
    }

    /// Runs `kubectl thermocline` here; what it printed.
    pub fn plugin(&self, arguments: &[&str]) -> String {
        self.plugin_with_env(&[], arguments)
    }

    /// As [`plugin`](Self::plugin), with further environment variables.
    pub fn plugin_with_env(&self, variables: &[(&str, &str)], arguments: &[&str]) -> String {
        let mut command = Command::new(Path::new(env!("CARGO_BIN_EXE_test-cluster")).with_file_name("thermoctl"));
        let folders = ["THERMOCLINE_CLUSTER_PROGRAMS", "PATH"].map(|name| std::env::var(name).unwrap_or_default());
        command.arg0("kubectl-thermocline").env("PATH", folders.join(":")).envs(variables.iter().copied());
        run(command.args(["--namespace", &self.namespace]).args(arguments), "")
    }

    /// Changes fields of an object's spec, given as JSON.
    pub fn declare(&self, object: &str, spec: &str) {
        self.kubectl(&["patch", object, "--type=merge", "-p", &format!(r#"{{"spec":{spec}}}"#)]);
    }

    /// Waits until a condition of an object has some words in its message.
    pub fn wait_until_told(&self, object: &str, condition: &str, words: &str) {
        let message = format!("{{.status.conditions[?(@.type==\"{condition}\")].message}}");
        self.wait_for(&format!("{object} to say {words:?}"), || self.field(object, &message).contains(words));
    }

    /// The uids of the nodes' pods: one that was restarted has another.
    pub fn pods(&self) -> String {
        self.kubectl(&["get", "pods", "-l", "thermocline.dev/node", "-o", "jsonpath={.items[*].metadata.uid}"])
    }

    /// Fails where two pods of nodes are stopping at once.
    pub fn assert_one_after_the_other(&self) {
        let stopping = "jsonpath={.items[*].metadata.deletionTimestamp}";
        let stopping = self.kubectl(&["get", "pods", "-l", "thermocline.dev/node", "-o", stopping]);
        assert!(stopping.split_whitespace().count() <= 1, "one after the other: {stopping}");
    }

    /// A field of each event of an object and a reason, in lines.
    pub fn events(&self, name: &str, reason: &str, path: &str) -> String {
        let which = format!("--field-selector=involvedObject.name={name},reason={reason}");
        self.kubectl(&["get", "events", &which, "-o", &format!("jsonpath={{range .items[*]}}{path}{{\"\\n\"}}{{end}}")])
    }

    /// The node that leads the users' first shard, and so has its data.
    pub fn leader(&self) -> String {
        let mut leader = None;
        self.wait_for("a leader", || {
            let told: serde_json::Value =
                serde_json::from_str(&self.thermoctl(&["shards", "-o", "json"], "")).expect("JSON");
            let first = told["shards"].as_array().into_iter().flatten().find(|shard| shard["shard"] == 1);
            leader = first.and_then(|shard| Some(shard["leader"].as_str()?.split('.').next()?.to_owned()));
            leader.is_some()
        });
        leader.expect("it was waited for")
    }

    /// Declares the Migration `by-hand` of the leader's replica to a node.
    pub fn move_leader(&self, to: &str, bytes_per_second: &str) {
        let from = self.leader();
        let by_hand = format!(
            "{{apiVersion: thermocline.dev/v1alpha1, kind: Migration, metadata: {{name: by-hand}},
            spec: {{cluster: demo, kind: MoveReplica, shard: 1, from: {from}, to: {to}, bytesPerSecond: {bytes_per_second}}}}}"
        );
        self.feed(&["apply", "-f", "-"], &by_hand);
    }

    /// Waits until `main-3` has taken the place of one of the first three nodes, and the store is ready.
    pub fn wait_replaced(&self, node: &str) {
        let others: Vec<_> =
            ["main-0", "main-1", "main-2", "main-3"].into_iter().filter(|other| *other != node).collect();
        self.wait_for("another node in its place", || self.nodes() == others);
        self.wait_ready();
    }

    /// One field of something.
    pub fn field(&self, object: &str, path: &str) -> String {
        self.kubectl(&["get", object, "-o", &format!("jsonpath={path}")])
    }

    /// Waits until the store is ready, as it is declared now.
    #[track_caller]
    pub fn wait_ready(&self) {
        self.wait_for("the store to be ready", || {
            let of = "{.status.conditions[?(@.type==\"Ready\")].status}/{.status.conditions[?(@.type==\"Progressing\")].status}";
            let when = "{.status.conditions[?(@.type==\"Ready\")].observedGeneration} {.metadata.generation}";
            let told = self.field("storagecluster/demo", &format!("{of} {when}"));
            matches!(told.split(' ').collect::<Vec<_>>()[..], ["True/False", seen, declared] if seen == declared)
        });
    }

    /// Waits until something is so; fails with how everything stands where it never is.
    #[track_caller]
    pub fn wait_for(&self, what: &str, mut is_so: impl FnMut() -> bool) {
        let start = Instant::now();
        while !is_so() {
            assert!(start.elapsed() < PATIENCE, "timed out waiting for {what}:\n{}", self.describe());
            std::thread::sleep(LOOK);
        }
        println!("{}: waited {} s for {what}", self.namespace, start.elapsed().as_secs());
    }

    /// The names of the Active nodes, as pods.
    pub fn nodes(&self) -> Vec<String> {
        let names = self.kubectl(&[
            "get",
            "storagenodes",
            "-l",
            "!thermocline.dev/layer",
            "-o",
            "jsonpath={.items[*].metadata.name}",
        ]);
        names.split_whitespace().map(ToOwned::to_owned).collect()
    }

    /// Runs `thermoctl` in the pod of a node that is there; what it printed. Again where it fails: a pod may end at that moment, and the
    /// machine is busy. Whether requests fail is what a `Load` tells.
    pub fn thermoctl(&self, arguments: &[&str], input: &str) -> String {
        let until = Instant::now() + PATIENCE;
        loop {
            let ready = "jsonpath={.items[?(@.status.containerStatuses[0].ready==true)].metadata.name}";
            let pods = self.kubectl(&["get", "pods", "-l", "thermocline.dev/node", "-o", ready]);
            // The newest: that of a machine which is away still says that it is ready.
            let (pod, mut command) = (pods.split_whitespace().last().unwrap_or("none-runs"), self.command());
            command.args(["exec", "-i", pod, "--", "/bin/thermoctl", "--endpoints", &self.endpoints()]).args(arguments);
            let Output { status, stdout, stderr } = output(&mut command, input);
            if status.success() {
                return String::from_utf8_lossy(&stdout).into_owned();
            }
            assert!(Instant::now() < until, "{command:?}: {}", String::from_utf8_lossy(&stderr));
            std::thread::sleep(LOOK);
        }
    }

    /// Declares which image the nodes run; `None`: that of their version.
    pub fn set_image(&self, image: Option<&str>) {
        let patch = serde_json::json!({"spec": {"image": image}}).to_string();
        self.kubectl(&["patch", "storagecluster/demo", "--type=merge", "-p", &patch]);
    }

    /// Runs `thermoctl` in a pod of its own that knows the service for clients alone; what it printed.
    pub fn client(&self, name: &str, arguments: &[&str]) -> String {
        let image = self.field("pod/main-0", "{.spec.containers[0].image}");
        let pod = ["run", name, "--restart=Never", "--image", &image, "--command", "--"];
        self.kubectl(&[&pod[..], &["/bin/thermoctl", "--endpoints", "demo"], arguments].concat());
        let phase = || self.field(&format!("pod/{name}"), "{.status.phase}");
        self.wait_for("the client to end", || ["Succeeded", "Failed"].contains(&phase().as_str()));
        let told = self.kubectl(&["logs", name]);
        assert_eq!(phase(), "Succeeded", "{told}");
        self.kubectl(&["delete", "pod", name]);
        told
    }

    /// The nodes that there are, as `thermoctl` takes them.
    pub fn endpoints(&self) -> String {
        let nodes = self.nodes();
        let endpoints: Vec<String> = nodes.iter().map(|node| format!("{node}.demo-nodes:7400:7401")).collect();
        endpoints.join(",")
    }

    /// Writes records that differ; what they are, as `thermoctl export` tells them.
    pub fn fill(&self, records: usize) -> String {
        let lines: String =
            (0..records).map(|number| format!("{{\"key\":\"k/{number:06}\",\"value\":\"v{number}\"}}\n")).collect();
        self.thermoctl(&["import", "-"], &lines);
        lines
    }

    /// Fails where a record is missing or different.
    pub fn holds(&self, lines: &str) {
        Self::assert_records(&self.thermoctl(&["export", "--prefix", "k/"], ""), lines);
    }

    /// Compares the keys and values of two exports.
    pub fn assert_records(told: &str, lines: &str) {
        let parsed = |text: &str| -> Vec<(serde_json::Value, serde_json::Value)> {
            let lines = text.lines().map(|line| serde_json::from_str::<serde_json::Value>(line).expect("a record"));
            lines.map(|record| (record["key"].clone(), record["value"].clone())).collect()
        };
        assert!(parsed(told) == parsed(lines), "{} records instead of {}", told.lines().count(), lines.lines().count());
    }

    /// `kubectl`, for this namespace.
    pub fn command(&self) -> Command {
        let mut command = kubectl();
        command.args(["--namespace", &self.namespace]);
        command
    }

    /// The objects, events and conditions, for the message of a failure.
    pub fn describe(&self) -> String {
        let told = [
            &["get", "thermocline,pods,pvc,pdb,nodes", "-o", "wide"] as &[&str],
            &["get", "events", "--sort-by=.lastTimestamp"],
            &[
                "get",
                "storageclusters,storagepools,storagenodes,migrations",
                "-o",
                "jsonpath={range .items[*]}{.kind}/{.metadata.name}: {.status.conditions}{\"\\n\"}{end}",
            ],
        ];
        let text = told.map(|arguments| {
            let Output { stdout, stderr, .. } = output(self.command().args(arguments), "");
            format!("{}{}", String::from_utf8_lossy(&stdout), String::from_utf8_lossy(&stderr))
        });
        text.join("\n")
    }

    /// Prints the end of each pod's log, and of the log before its last restart.
    fn print_logs(&self) {
        for pod in self.printed(&["get", "pods", "-o", "name"]).lines() {
            for previous in ["--previous=true", "--previous=false"] {
                let log =
                    self.printed(&["logs", pod, previous, "--all-containers", "--tail=60", "--request-timeout=10s"]);
                if !log.is_empty() {
                    println!("--- log of {pod} in {} ({previous})\n{log}", self.namespace);
                }
            }
        }
    }
}

impl Drop for Place {
    fn drop(&mut self) {
        if self.stays {
            return;
        }
        let failed = std::thread::panicking();
        if failed {
            println!("--- state of {}\n{}", self.namespace, self.describe());
            self.print_logs();
            Self::there("thermocline").print_logs();
        }
        if !failed || std::env::var_os("KEEP").is_none_or(|keep| keep.is_empty()) {
            output(kubectl().args(["delete", "namespace", &self.namespace, "--wait=false"]), "");
        }
    }
}

fn kubectl() -> Command {
    let folder = std::env::var_os("THERMOCLINE_CLUSTER_PROGRAMS");
    Command::new(folder.map_or_else(|| "kubectl".into(), |folder| Path::new(&folder).join("kubectl")))
}

fn output(command: &mut Command, input: &str) -> Output {
    command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut child = command.spawn().expect("kubectl starts");
    let mut stdin = child.stdin.take().expect("it reads");
    let input = input.to_owned();
    // Beside reading: each may wait for the other.
    // An older kubectl takes whatever begins with a brace for JSON.
    let input = if input.trim_start().starts_with("{apiVersion") { format!("---\n{input}") } else { input };
    let writing = std::thread::spawn(move || stdin.write_all(input.as_bytes()));
    let output = child.wait_with_output().expect("it ends");
    // One that ends early reads no further.
    let _ = writing.join();
    output
}

fn run(command: &mut Command, input: &str) -> String {
    let output = output(command, input);
    let said = String::from_utf8_lossy(&output.stderr);
    let printed = String::from_utf8_lossy(&output.stdout).into_owned();
    assert!(output.status.success(), "{command:?}: {said}{printed}");
    printed
}
