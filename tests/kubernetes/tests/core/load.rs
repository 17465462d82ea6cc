//! A pod that reads and writes while something happens to the store, and none of whose requests may fail.

use std::io::{BufRead, BufReader};
use std::process::Stdio;

use crate::place::Place;

/// A load that runs.
pub struct Load<'a>(&'a Place);

impl<'a> Load<'a> {
    /// Begins one that lasts until it is judged.
    pub fn begin(place: &'a Place) -> Self {
        let (endpoints, image) = (place.endpoints(), place.field("pod/main-0", "{.spec.containers[0].image}"));
        let pod = ["run", "load", "--restart=Never", "--image", &image, "--command", "--"];
        // It ends by itself where the test has failed.
        let bench = ["/bin/thermoctl", "--endpoints", &endpoints, "bench", "uniform", "--duration=1200s", "--keep"];
        place.kubectl(&[&pod[..], &bench, &["--records=1000", "--workers=4", "--rate=200", "--prefix=load/"]].concat());
        place.wait_for("the load to begin", || {
            place.thermoctl(&["export", "--prefix", "load/"], "").lines().count() >= 1000
        });
        Self(place)
    }

    /// Ends it; fails where a request did, or it had ended before.
    pub fn judge(self) {
        let Self(place) = self;
        assert_eq!(place.field("pod/load", "{.status.phase}"), "Running", "{}", place.kubectl(&["logs", "load"]));
        // It tells what came of it when it is asked to end, and its log goes with it: so that is followed from before.
        let logs = place.command().args(["logs", "--follow", "load"]).stdout(Stdio::piped()).spawn();
        let mut logs = logs.expect("kubectl starts");
        let mut lines = BufReader::new(logs.stdout.take().expect("it prints")).lines().map_while(Result::ok);
        let first = lines.next();
        place.kubectl(&["delete", "pod", "load"]);
        let told = first.into_iter().chain(lines).collect::<Vec<_>>().join("\n");
        logs.wait().expect("it ends");
        assert!(told.contains(" 0 failed"), "{told}");
    }
}
