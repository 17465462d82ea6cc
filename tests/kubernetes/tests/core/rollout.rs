//! Another image: one node after the other, and no further than it works.

use std::time::Duration;

use crate::place::Place;
use crate::recording::Recording;

#[test]
fn a_new_image_reaches_one_node_after_the_other_and_no_request_fails() {
    let place = Place::with_store("rollout");
    let written = place.fill(2000);
    let image = place.field("pod/main-0", "{.spec.containers[0].image}");
    let load = place.load(Duration::from_secs(60));
    let recording = Recording::begin(&place);
    // The same programs under another name.
    let next = format!("{}-next", image);
    place.set_image(Some(&next));
    place.wait_for("all nodes to run the new image", || {
        let images = place.kubectl(&[
            "get",
            "pods",
            "-l",
            "thermocline.dev/node",
            "-o",
            "jsonpath={.items[*].spec.containers[0].image}",
        ]);
        images.split_whitespace().filter(|image| *image == next).count() == 3
    });
    place.wait_ready();
    let told = load.join().expect("the load ends");
    assert!(told.contains(" 0 failed"), "{told}");
    recording.judge();
    place.holds(&written);
}

#[test]
fn an_image_that_does_not_start_stops_at_the_first_node_and_says_so() {
    let place = Place::with_store("bad-image");
    let written = place.fill(2000);
    let recording = Recording::begin(&place);
    place.set_image(Some("thermocline.test/nowhere:1"));
    place.wait_for("the status to say why", || {
        let degraded = "{.status.conditions[?(@.type==\"Degraded\")].message}";
        place.field("storagecluster/demo", degraded).contains("ImagePull")
    });
    let serving = place.kubectl(&[
        "get",
        "pods",
        "-l",
        "thermocline.dev/node",
        "-o",
        "jsonpath={.items[*].status.containerStatuses[0].ready}",
    ]);
    assert_eq!(serving.split_whitespace().filter(|ready| *ready == "true").count(), 2, "{serving}");
    place.holds(&written);
    place.set_image(None);
    place.wait_ready();
    recording.judge();
    place.holds(&written);
}
