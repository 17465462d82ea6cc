//! The logs of nodes that a rollout is about to stop.

use std::io::{BufRead, BufReader, Read};
use std::process::Stdio;
use std::thread::JoinHandle;

use crate::place::Place;

/// The logs of the current pods, which Kubernetes deletes with them.
pub struct ShutdownLogs(Vec<JoinHandle<String>>);

impl ShutdownLogs {
    /// Follows the log of each Active node.
    pub fn follow(place: &Place) -> Self {
        Self(place.nodes().iter().map(|node| follow_log(place, node)).collect())
    }

    /// Fails if a leader stopped before another replica led.
    pub fn assert_leadership_was_transferred(self, place: &Place) {
        place.wait_for("the logs to end with their pods", || self.0.iter().all(JoinHandle::is_finished));
        let logs: String = self.0.into_iter().map(|log| log.join().expect("the log is read")).collect();
        let transferred = logs.contains("transferred leadership") && !logs.contains("transfer timed out");
        assert!(transferred, "a leader stops only when another one leads: {logs}");
    }
}

/// What a pod logs until it ends. Returns once its log is followed.
fn follow_log(place: &Place, pod: &str) -> JoinHandle<String> {
    let kubectl = place.command().args(["logs", "--follow", "--tail=1", pod]).stdout(Stdio::piped()).spawn();
    let mut kubectl = kubectl.expect("kubectl starts");
    let (mut lines, mut log) = (BufReader::new(kubectl.stdout.take().expect("it is piped")), String::new());
    lines.read_line(&mut log).expect("a node has logged something");
    std::thread::spawn(move || {
        lines.read_to_string(&mut log).expect("a log is text");
        kubectl.wait().expect("kubectl ends");
        log
    })
}
