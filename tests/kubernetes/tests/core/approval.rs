//! Who may approve what the planner proposes.

use crate::place::Place;

const PROPOSAL: &str = "{apiVersion: thermocline.dev/v1alpha1, kind: Migration, metadata: {name: proposal},
    spec: {cluster: demo, kind: TransferLeader, shard: 1, to: main-0, reason: Rebalance}}";

#[test]
fn only_who_has_the_verb_approve_approves_a_migration() {
    let place = Place::new("approval");
    place.kubectl(&["create", "serviceaccount", "editor"]);
    place.kubectl(&["create", "rolebinding", "editor", "--clusterrole=edit", "--serviceaccount=approval:editor"]);
    let as_editor = "--as=system:serviceaccount:approval:editor";
    // Rights reach the API server a moment after they were given.
    place.wait_for("the right to edit", || place.tries(&["apply", as_editor, "-f", "-"], PROPOSAL));
    let approve = ["patch", "migration/proposal", "--type=merge", "-p", r#"{"spec":{"approved":true}}"#];
    let refused = place.refused(&[&approve[..], &[as_editor]].concat());
    assert!(refused.contains("requires the RBAC verb approve"), "{refused}");
    let approved = PROPOSAL
        .replace("reason: Rebalance", "reason: Rebalance, approved: true")
        .replace("name: proposal", "name: other");
    let refused = place.refusal(&["create", as_editor, "-f", "-"], &approved).expect("approved from the beginning");
    assert!(refused.contains("requires the RBAC verb approve"), "{refused}");
    place.kubectl(&["create", "rolebinding", "admin", "--clusterrole=admin", "--serviceaccount=approval:editor"]);
    place.wait_for("an admin of the namespace to approve", || place.tries(&[&approve[..], &[as_editor]].concat(), ""));
}
