//! What touches all that runs in a Kubernetes: machines that are lost, the operator that is away, the chart that goes and comes.
//! One after the other: `make e2e-full`, on the test cluster alone.
#![allow(clippy::expect_used, clippy::panic)] // test helpers

mod changes;
mod chart;
mod hosts;
#[path = "../core/load.rs"]
mod load;
mod machines;
mod network;
mod operator;
#[path = "../core/page.rs"]
mod page;
#[path = "../core/place.rs"]
mod place;
#[path = "../core/recording.rs"]
mod recording;
mod shutdown;
mod upgrade;

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::Path;

use thermocline_test_cluster::{Cluster, Node, Plan, Programs};

use crate::place::Place;

/// The test cluster that runs.
fn cluster() -> Cluster {
    let folder = std::env::var_os("THERMOCLINE_CLUSTER_PROGRAMS").expect("`make e2e-full` names the programs");
    Cluster::new(Plan::default(), Programs::find(Path::new(&folder)).expect("they are there"))
}

/// The machine that a pod is on, and its name.
fn machine_of(place: &Place, pod: &str) -> (Node, String) {
    let name = place.field(&format!("pod/{pod}"), "{.spec.nodeName}");
    (cluster().node(name[1..].parse().expect("n1, n2, ...")), name)
}

/// Ends the operator that acts by SIGKILL, so that it gives up nothing; its name.
fn kill_operator() -> String {
    let (system, mut holder) = (Place::there("thermocline"), String::new());
    system.wait_for("an operator that acts", || {
        holder = system.field("lease/thermocline", "{.spec.holderIdentity}");
        let container = || system.field(&format!("pod/{holder}"), "{.status.containerStatuses[0].containerID}");
        system.tries(&["get", &format!("pod/{holder}")], "")
            && machine_of(&system, &holder).0.kill_container(&container()).is_ok()
    });
    // Else it would be back under its name.
    system.kubectl(&["delete", "pod", &holder, "--grace-period=0", "--force"]);
    holder
}

/// Puts back what a test did to the whole cluster, also where it fails: every later one would.
struct Afterwards<F: FnMut()>(F);

impl<F: FnMut()> Drop for Afterwards<F> {
    fn drop(&mut self) {
        if std::thread::panicking() {
            // A second panic would abort the process before it has reported the first.
            let _ = catch_unwind(AssertUnwindSafe(&mut self.0));
        } else {
            self.0();
        }
    }
}
