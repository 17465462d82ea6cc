use jiff::Timestamp;

use super::*;
use crate::desired::Desired;
use crate::status::{is_material, is_urgent};

const QUOTA: &str = "{name: logs, prefix: 'log:', maxSize: 10Gi}";

/// Two nodes, `a` and `b`, that both host shards 1 and 2.
#[derive(Default)]
struct Scene {
    objects: Vec<Object>,
    reports: Reports,
    ledger: Ledger,
}

fn policy(name: &str, rules: &str) -> Object {
    let text = format!(
        "{{apiVersion: thermocline.dev/v1alpha1, kind: MigrationPolicy, metadata: {{name: {name}}},
          spec: {{cluster: demo, prefixes: [{rules}]}}}}"
    );
    Object::from_yaml(&text).unwrap()
}

fn node(name: &str) -> (String, v1::NodeStatus) {
    let tier = v1::TierStatus { name: "hot".to_owned(), cost_per_gib_month: Some(0.5), ..Default::default() };
    let shards = (0..3).map(|shard| v1::ShardStatus { shard, ..Default::default() }).collect();
    (name.to_owned(), v1::NodeStatus { node: name.to_owned(), tiers: vec![tier], shards, ..Default::default() })
}

impl Scene {
    fn new(rules: &str) -> Self {
        let mut scene = Self { objects: vec![policy("p", rules)], ..Self::default() };
        scene.round();
        scene
    }

    fn round(&mut self) {
        let policy_of_pool = ["p", "q"].map(|name| (name.to_owned(), name.to_owned())).into();
        let rules = Rules::of(&self.objects, &Desired { policy_of_pool, ..Desired::default() });
        let statuses = BTreeMap::from([node("a"), node("b")]);
        self.ledger.update(rules, statuses.keys(), &statuses, &self.reports);
        for object in &mut self.objects {
            if let Object::MigrationPolicy(policy) = object {
                self.ledger.describe(policy, Timestamp::UNIX_EPOCH);
            }
        }
    }

    /// The nodes lead these shards, and each shard has `gib` under every rule.
    fn report(&mut self, of_a: &[u64], of_b: &[u64], gib: u64) {
        let bytes = |shards: usize| vec![v1::TierBytes { tier: "hot".to_owned(), bytes: shards as u64 * (gib << 30) }];
        for (name, led) in [("a", of_a), ("b", of_b)] {
            let rules = self.ledger.message().rules.into_iter().map(|rule| v1::PrefixRuleReport {
                rule: Some(rule),
                led_bytes: bytes(led.len()),
                stored_bytes: bytes(2),
                ..Default::default()
            });
            self.reports.insert(
                name.to_owned(),
                v1::PrefixReport { rules: rules.collect(), led_shards: led.to_vec(), eviction: None },
            );
        }
        self.round();
    }

    fn refuses(&self) -> bool {
        self.ledger.message().rules[0].over_quota
    }

    #[track_caller]
    fn expect(&self, policy: usize, reason: &str, words: &str) {
        let conditions = &rules::policies(&self.objects).nth(policy).unwrap().status.as_ref().unwrap().conditions;
        assert!(conditions.iter().any(|one| one.reason == reason && one.message.contains(words)), "{conditions:#?}");
    }
}

#[test]
fn the_quota_counts_one_replica_and_the_cost_counts_all() {
    let mut scene = Scene::new(QUOTA);
    scene.report(&[1], &[2], 5);
    let usage = &scene.ledger.usage["logs"];
    assert_eq!((usage.used_bytes, usage.tiers[0].stored_bytes, usage.cost_per_month), (10 << 30, 20 << 30, 10.0));
    assert!(!scene.refuses());
    scene.report(&[1], &[2], 6);
    assert!(scene.refuses());
    scene.expect(0, "QuotaExceeded", "rule logs");
    scene.report(&[1], &[2], 4);
    assert!(!scene.refuses());
}

#[test]
fn an_election_neither_starts_nor_ends_a_refusal() {
    let mut scene = Scene::new(QUOTA);
    scene.report(&[1, 2], &[2], 4);
    assert!(!scene.refuses(), "shard 2 was counted twice");
    scene.report(&[1], &[], 11);
    assert!(scene.refuses(), "shard 1 alone exceeds the quota");
    scene.report(&[1], &[], 6);
    assert!(scene.refuses(), "shard 2 was not counted");
    assert_eq!(scene.ledger.usage["logs"].used_bytes, 12 << 30);
}

#[test]
fn a_refusal_outlasts_the_controller_until_the_quota_is_raised_or_removed() {
    for relaxed in [QUOTA.replace("10Gi", "20Gi"), QUOTA.replace(", maxSize: 10Gi", "")] {
        let mut scene = Scene::new(QUOTA);
        scene.report(&[1], &[2], 6);
        scene.ledger = Ledger::restore(&scene.objects);
        scene.reports.clear();
        scene.round();
        assert!(scene.refuses());
        scene.objects = vec![policy("p", &QUOTA.replace("10Gi", "11Gi"))];
        scene.round();
        assert!(scene.refuses(), "12Gi are used");
        scene.objects = vec![policy("p", &relaxed)];
        scene.round();
        assert!(!scene.refuses(), "{relaxed}");
    }
}

#[test]
fn the_condition_names_every_faulty_rule_and_all_rules_are_still_sent() {
    let mut scene = Scene::new(
        "{name: big, prefix: b, fastestTier: hot, slowestTier: hot}, {name: typo, prefix: t, slowestTier: hto}",
    );
    scene.expect(0, "RulesPending", "a, b");
    scene.report(&[1], &[2], 1);
    scene.expect(0, "RulesApplied", "all nodes");
    scene.reports.get_mut("b").unwrap().rules[0].moving = true;
    scene.round();
    scene.expect(0, "RulesPending", "rule big");
    scene.reports.get_mut("b").unwrap().rules[0].overflows = true;
    scene.round();
    scene.expect(0, "DoesNotFit", "rule big: pinned records exceed half of tier hot on b");
    scene.reports.get_mut("a").unwrap().rules[1].tier_error = "no tier hto".to_owned();
    scene.round();
    scene.expect(0, "InvalidTier", "rule typo: a ignores its tiers: no tier hto");
    scene.expect(0, "InvalidTier", "rule big");
    assert_eq!(scene.ledger.message().rules.len(), 2);
}

#[test]
fn the_rules_of_governing_policies_are_merged_and_the_first_of_a_prefix_wins() {
    let mut scene = Scene::new(QUOTA);
    scene.objects.push(policy("q", "{name: again, prefixBase64: bG9nOg==}, {name: other, prefix: o}"));
    scene.objects.push(policy("idle", "{name: unused, prefix: u}"));
    scene.round();
    let names: Vec<String> = scene.ledger.message().rules.into_iter().map(|rule| rule.name).collect();
    assert_eq!(names, ["logs", "other"]);
    scene.expect(1, "RuleConflict", "rule again is ignored: rule logs of MigrationPolicy/p");
    scene.expect(2, "RuleConflict", "governs no pool");
}

#[test]
fn removed_rules_leave_the_status_and_are_pending_until_the_nodes_drop_them() {
    let mut scene = Scene::new(QUOTA);
    scene.report(&[1], &[2], 6);
    let mut json = scene.objects[0].to_json().unwrap();
    json["spec"]["prefixes"] = serde_json::json!([]);
    scene.objects = vec![Object::from_json(json).unwrap()];
    scene.round();
    assert_eq!(scene.objects[0].to_json().unwrap()["status"], serde_json::json!({}));
    assert_eq!(scene.ledger.pending(), ["a", "b"]);
    scene.report(&[1], &[2], 6);
    assert!(scene.ledger.pending().is_empty());
}

#[test]
fn growth_is_not_written_at_once_but_a_refusal_is() {
    let mut scene = Scene::new(QUOTA);
    let [small, grown, over] = [1, 2, 6].map(|gib| {
        scene.report(&[1], &[2], gib);
        scene.objects[0].clone()
    });
    assert!(is_material(&small, &grown) && !is_urgent(&small, &grown));
    assert!(is_urgent(&grown, &over));
}
