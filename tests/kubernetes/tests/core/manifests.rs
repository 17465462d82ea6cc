//! The API server and `thermoctl validate` judge by the same definitions, so one corpus gets the same verdict from both. What no
//! definition can see (`# together`, `# not by the API server`) becomes a condition.

use std::fs;
use std::path::{Path, PathBuf};

use crate::place::{Place, QUICKSTART, VERSION};

const CORPUS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../crds/tests/corpus");

/// The files of a part of the corpus, with what is in them.
fn corpus(of: &str) -> Vec<(PathBuf, String)> {
    let entries = fs::read_dir(Path::new(CORPUS).join(of)).expect("the corpus is there");
    let mut files: Vec<PathBuf> = entries.map(|entry| entry.expect("a file").path()).collect();
    files.retain(|path| path.extension().is_some_and(|extension| extension == "yaml"));
    files.sort();
    assert!(!files.is_empty(), "nothing in {of}");
    files.into_iter().map(|path| (path.clone(), fs::read_to_string(path).expect("it can be read"))).collect()
}

/// What is there before a change, and the change. A StorageNode that no pool asks for stays only in a cluster that is paused.
fn change(text: &str) -> (String, &str) {
    let paused = "{apiVersion: thermocline.dev/v1alpha1, kind: StorageCluster, metadata: {name: demo}, spec: {version: 0.1.0, pause: true}}";
    let (before, after) = text.split_once("\n---").expect("before and after");
    (
        if before.contains("kind: StorageNode") { format!("---\n{paused}\n---\n{before}") } else { before.to_owned() },
        after,
    )
}

/// The operator may have been faster: a StorageNode that no pool asks for goes by itself.
const GONE: [&str; 4] = ["delete", "--ignore-not-found", "-f", "-"];
const DRY: [&str; 4] = ["apply", "--dry-run=server", "-f", "-"];

#[test]
fn every_good_manifest_is_taken() {
    let place = Place::new("good-manifests");
    for (path, text) in corpus("good") {
        println!("{}", path.display());
        place.feed(&DRY, &text);
    }
    for (path, text) in corpus("changes") {
        let (before, after) = change(&text);
        place.feed(&["apply", "-f", "-"], &before);
        place.feed(&DRY, after);
        place.feed(&GONE, &before);
        println!("{}", path.display());
    }
}

/// What is said against a change. Where there is nothing any more it is no change, and is tried again.
fn refusal_of_change(place: &Place, before: &str, after: &str) -> Option<String> {
    for _ in 0..20 {
        place.feed(&["apply", "-f", "-"], before);
        let refusal = place.refusal(&DRY, after);
        let was_there = place.tries(&["get", "-f", "-"], before);
        place.feed(&GONE, before);
        if refusal.is_some() || was_there {
            return refusal;
        }
    }
    panic!("the operator always removes it first: {before}");
}

/// What the rules of the definitions say where they refuse.
fn messages_of_rules(place: &Place) -> Vec<String> {
    let kinds = ["storageclusters", "storagetiers", "storagepools", "storagenodes", "migrationpolicies", "migrations"];
    let of_kind = |kind| place.field(&format!("crd/{kind}.thermocline.dev"), "{.spec..message}");
    kinds.map(of_kind).into()
}

#[test]
fn every_bad_manifest_is_refused_and_told_what_is_allowed() {
    let place = Place::new("bad-manifests");
    let (messages, mut wrong, mut in_our_words) = (messages_of_rules(&place), Vec::new(), 0);
    for (path, text) in corpus("bad") {
        let refusal = match text.lines().nth(1) {
            Some("# together" | "# not by the API server") => continue,
            Some("# update") => {
                let (before, after) = change(&text);
                refusal_of_change(&place, &before, after)
            }
            _ => place.refusal(&DRY, &text),
        };
        // The API server has its own words for bounds, but where `thermoctl` names a field of the spec it does too.
        let expected = text.lines().next().and_then(|line| line.strip_prefix("# expect: ")).expect("it says why");
        let field =
            expected.strip_prefix("spec.").and_then(|rest| rest.split(|sign: char| !sign.is_alphanumeric()).next());
        let words = expected.split_once(": ").map_or(expected, |(_, words)| words);
        // For a missing field the API server says "Required value", although some rules contain these words too.
        let words = (words != "is required" && messages.iter().any(|message| message.contains(words))).then_some(words);
        in_our_words += usize::from(words.is_some());
        if !refusal.as_ref().is_some_and(|said| field.into_iter().chain(words).all(|part| said.contains(part))) {
            wrong.push(format!("{}: {expected:?} is expected, and the answer is {refusal:?}", path.display()));
        }
    }
    assert!(wrong.is_empty(), "{wrong:#?}");
    assert!(in_our_words >= 50, "only {in_our_words} are refused by a rule");
}

#[test]
fn a_store_whose_tier_is_deleted_says_so_and_goes_on_as_it_was() {
    let place = Place::with_store("deleted-tier");
    let written = place.fill(2000);
    let tier = place.kubectl(&["get", "storagetier/cold", "-o", "yaml"]);
    place.kubectl(&["delete", "storagetier/cold"]);
    let why = || place.field("storagepool/main", "{.status.conditions[?(@.type==\"Ready\")].message}");
    place.wait_for("the pool to say so", || why().contains("there is no StorageTier cold"));
    // Also one that has to be started again.
    place.kubectl(&["delete", "pod", "main-0"]);
    place.wait_for("the node to be back", || place.field("storagecluster/demo", "{.status.nodes}") == "3/3");
    place.holds(&written);
    place.feed(&["create", "-f", "-"], &tier);
    place.wait_ready();
    // Nor do other things that cannot be followed touch a node.
    let pods = place.pods();
    place.kubectl(&["apply", "-f", &format!("{CORPUS}/bad/migration-range-backwards-in-bytes.yaml")]);
    place.wait_until_told("migration/archive-logs", "Ready", "must be before its end");
    place.declare("storagecluster/demo", r#"{"defaults":{"podTemplate":{"spek":1}}}"#);
    place.wait_until_told("storagecluster/demo", "Ready", "spec.defaults.podTemplate.spek");
    place.declare("storagecluster/demo", r#"{"defaults":{"podTemplate":{"spek":null,"spec":{"dnsPolicy":"Odd"}}}}"#);
    place.wait_until_told("storagecluster/demo", "Degraded", "dnsPolicy");
    assert_eq!(place.pods(), pods);
}

#[test]
fn what_no_definition_can_see_is_told_by_the_object_that_says_it() {
    let place = Place::new("contradictions");
    let cases = [
        ("together-no-cluster", "there is no StorageCluster"),
        ("together-other-cluster", "there is no StorageCluster"),
        ("together-rank-twice", "every tier"),
        ("together-pool-size-under-reserve", "must be greater than the tier's reserve"),
        ("together-pool-without-its-tier", "there is no StorageTier hot"),
        ("together-policy-names-the-slowest", "is the slowest tier"),
        ("together-policy-without-its-pool", "no StoragePool"),
        ("together-policy-without-its-tier", "no StorageTier"),
        ("together-migration-without-its-tier", "no StorageTier"),
    ];
    let not_ready = "jsonpath={.items[*].status.conditions[?(@.status==\"False\")].message}";
    for (case, words) in cases {
        let file = format!("{CORPUS}/bad/{case}.yaml");
        // Only the image of this build is loaded.
        let manifests = fs::read_to_string(&file).expect("a manifest").replace("0.1.0", VERSION);
        place.feed(&["apply", "-f", "-"], &manifests);
        place.wait_for(case, || place.kubectl(&["get", "thermocline", "-o", not_ready]).contains(words));
        place.kubectl(&["delete", "-f", &file]);
    }
}

#[test]
fn a_service_of_somebody_else_that_has_the_name_of_the_cluster_is_left_alone() {
    let place = Place::new("taken");
    place.kubectl(&["create", "service", "clusterip", "demo", "--tcp=80"]);
    let before = place.field("service/demo", "{.spec}{.metadata}");
    place.kubectl(&["apply", "-f", QUICKSTART]);
    place.wait_until_told("storagecluster/demo", "Ready", "Service demo already exists");
    assert_eq!(place.field("service/demo", "{.spec}{.metadata}"), before);
    place.kubectl(&["delete", "service/demo"]);
    place.wait_ready();
}
