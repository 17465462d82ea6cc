//! Clients whose calls are recorded in a pod while something happens to the store, and judged here: every answer must fit into one order,
//! and no acknowledged write may be missing in the end.
#![allow(dead_code)] // each suite uses a part

use std::time::{Duration, Instant};

use thermocline_histories::{Checker, Verdict};

use crate::place::Place;

/// Clients call for so long at least, so that a busy machine has the fewest operations that count.
const SHORTEST: Duration = Duration::from_secs(30);
const STOP_PORT: &str = "7499";

/// A recording that runs.
pub struct Recording<'a> {
    place: &'a Place,
    begun: Instant,
}

impl<'a> Recording<'a> {
    /// Begins one that lasts until it is judged.
    pub fn begin(place: &'a Place) -> Self {
        Self::begin_on(place, "")
    }

    /// The same on a machine that the test leaves alone.
    pub fn begin_on(place: &'a Place, machine: &str) -> Self {
        let on = format!(r#"--overrides={{"spec":{{"nodeName":"{machine}"}}}}"#);
        let arguments =
            ["run", "recording", &on, "--restart=Never", "--image=thermocline.test/tools:test", "--command", "--"];
        let record =
            ["/bin/histories", "record", "--tell", "--run=one", "--prefixes=a,m,z", "--clients=4", "--minimum=200"];
        // It ends by itself where the test has failed, and leaves Kubernetes some of the processors to do what is recorded.
        let bounds = ["--seconds=1200", "--pause=50", "--stop-port", STOP_PORT, "--nodes", &place.endpoints()];
        place.kubectl(&[&arguments[..], &record, &bounds].concat());
        // Something happens under load, not before it.
        place.wait_for("the recording to begin", || place.field("pod/recording", "{.status.phase}") == "Running");
        Self { place, begun: Instant::now() }
    }

    /// Ends it and judges it.
    pub fn judge(self) {
        let Self { place, begun } = self;
        std::thread::sleep(SHORTEST.saturating_sub(begun.elapsed()));
        let phase = || place.field("pod/recording", "{.status.phase}");
        assert_ne!(phase(), "Succeeded", "it has ended before what it was to record");
        // The pod may end under the command that stops it.
        let stop = || place.tries(&["exec", "recording", "--", "/bin/histories", "stop", STOP_PORT], "");
        place.wait_for("the recording to be stopped", || stop() || phase() != "Running");
        place.wait_for("the recording to end", || phase() != "Running");
        let told = place.kubectl(&["logs", "recording"]);
        assert_eq!(phase(), "Succeeded", "{}", told.lines().last().unwrap_or_default());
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
        place.kubectl(&["delete", "pod", "recording"]);
    }
}
