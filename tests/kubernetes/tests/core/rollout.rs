//! Another image: one node after the other, and no further than it works.

use std::time::{Duration, Instant};

use crate::load::Load;
use crate::place::Place;
use crate::recording::Recording;

#[test]
fn a_new_image_reaches_one_node_after_the_other_and_no_request_fails() {
    let place = Place::with_store("rollout");
    let written = place.fill(2000);
    let image = place.field("pod/main-0", "{.spec.containers[0].image}");
    let recording = Recording::begin(&place);
    // The same programs under another name.
    let next = format!("{image}-next");
    let images = ["get", "pods", "-l", "thermocline.dev/node", "-o", "jsonpath={.items[*].spec.containers[0].image}"];
    let load = Load::begin(&place);
    place.set_image(Some(&next));
    place.wait_for("all nodes to run the new image", || {
        place.assert_one_after_the_other();
        place.kubectl(&images).split_whitespace().filter(|image| *image == next).count() == 3
    });
    place.wait_ready();
    load.judge();
    recording.judge();
    place.holds(&written);
}

#[test]
fn an_image_that_does_not_start_stops_at_the_first_node_and_says_so() {
    let place = Place::with_store("bad-image");
    let written = place.fill(2000);
    let recording = Recording::begin(&place);
    // One that is nowhere, and one without the program.
    for (image, why) in
        [("thermocline.test/nowhere:1", "ImagePull"), ("thermocline.test/tools:test", "exited with status")]
    {
        place.set_image(Some(image));
        place.wait_until_told("storagecluster/demo", "Degraded", why);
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
    }
    recording.judge();
    place.holds(&written);
}

#[test]
fn a_pod_that_its_machine_rejects_is_made_again_after_growing_pauses_and_its_events_are_counted() {
    let place = Place::with_store("rejected");
    let unsafe_setting = r#"{"securityContext":{"sysctls":[{"name":"kernel.msgmax","value":"65536"}]}}"#;
    place.declare("storagepool/main", &format!(r#"{{"podTemplate":{{"spec":{unsafe_setting}}}}}"#));
    let mut node = String::new();
    place.wait_for("a node to say that its pod has ended", || {
        let reasons = |node: &String| place.field(&format!("storagenode/{node}"), "{.status.conditions[*].reason}");
        node = place.nodes().into_iter().find(|node| reasons(node).contains("CrashLooping")).unwrap_or_default();
        !node.is_empty()
    });
    // The kubelet tells of each pod once.
    let rejected = || place.events(&node, "SysctlForbidden", "{.involvedObject.uid}").lines().count();
    place.wait_for("the pauses to be of a second", || rejected() >= 3);
    let (before, begun) = (rejected(), Instant::now());
    std::thread::sleep(Duration::from_secs(20));
    let (more, allowed) = (rejected() - before, 7 + begun.elapsed().as_secs() / 30);
    assert!(more as u64 <= allowed, "{more} pods in {:?}", begun.elapsed());
    place.wait_for("one event that counts the starts", || {
        place
            .events(&node, "Started", "{.series.count}")
            .lines()
            .any(|count| count.parse().is_ok_and(|count: u32| count >= 2))
    });
    assert_eq!(place.field("storagecluster/demo", "{.status.nodes}"), "2/3");
    place.declare("storagepool/main", r#"{"podTemplate":null}"#);
    place.wait_ready();
}
