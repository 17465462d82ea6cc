use super::Standing::{InDoubt, Outlier, Trusted};
use super::*;

const START_MS: u64 = 1_800_000_000_000;
const YEAR: i64 = 365 * 24 * 3_600_000;

#[derive(Default)]
struct Node {
    comparison: Comparison,
    verdict: Verdict,
    skew_ms: i64,
    started_ms: u64,
    is_cut_off: bool,
    is_old: bool,
}

/// Nodes that greet each other every 2 s.
struct Cluster {
    nodes: Vec<Node>,
    peers: Peers,
    elapsed_ms: u64,
}

impl Cluster {
    fn of(skews: &[i64]) -> Self {
        let nodes = skews.iter().map(|skew_ms| Node { skew_ms: *skew_ms, ..Node::default() }).collect();
        Self { nodes, peers: if skews.len() == 1 { Peers::None } else { Peers::Members }, elapsed_ms: 0 }
    }

    fn settled(size: usize) -> Self {
        let mut cluster = Self::of(&vec![0; size]);
        cluster.run(4);
        cluster
    }

    fn now(&self, node: usize) -> Now {
        let Node { skew_ms, started_ms, .. } = self.nodes[node];
        let wall_ms = (START_MS + self.elapsed_ms).saturating_add_signed(skew_ms);
        Now { wall_ms, steady_ms: self.elapsed_ms - started_ms }
    }

    fn restart(&mut self, node: usize, skew_ms: i64) {
        self.nodes[node] = Node { skew_ms, started_ms: self.elapsed_ms, ..Node::default() };
    }

    fn step_all(&mut self, skew_ms: i64) {
        self.nodes.iter_mut().for_each(|node| node.skew_ms = skew_ms);
    }

    /// Returns the furthest that any node's expiry was ahead of the true time.
    fn run(&mut self, seconds: u64) -> i64 {
        let mut furthest = i64::MIN;
        for _ in 0..seconds / 2 {
            self.elapsed_ms += 2000;
            for me in 0..self.nodes.len() {
                let now = self.now(me);
                for peer in (0..self.nodes.len()).filter(|peer| *peer != me) {
                    furthest = furthest.max(self.errors(me).0);
                    if !(self.nodes[me].is_cut_off || self.nodes[peer].is_cut_off) {
                        let report =
                            (!self.nodes[peer].is_old).then(|| self.nodes[peer].verdict.report(self.now(peer)));
                        let node = &mut self.nodes[me];
                        node.comparison.observe(NodeId(peer as u64), report, now.steady_ms, now.steady_ms);
                        node.verdict = node.comparison.judge(now);
                    }
                }
                let node = &mut self.nodes[me];
                node.comparison.end_round(self.peers, now.steady_ms);
                node.verdict = node.comparison.judge(now);
                furthest = furthest.max(self.errors(me).0);
            }
        }
        furthest
    }

    fn time(&self, node: usize) -> Time {
        self.nodes[node].verdict.time(self.now(node))
    }

    /// How far the earliest and the latest candidate are ahead of the true time.
    fn errors(&self, node: usize) -> (i64, i64) {
        let error = |time_ms: u64| time_ms.cast_signed() - (START_MS + self.elapsed_ms).cast_signed();
        (error(self.time(node).earliest_ms), error(self.time(node).latest_ms))
    }

    fn state(&self, node: usize) -> (Standing, (i64, i64)) {
        (self.nodes[node].verdict.standing, self.errors(node))
    }
}

#[test]
fn an_outlier_uses_the_time_of_its_peers_from_its_start_or_from_its_step_until_it_is_corrected() {
    for skew_ms in [YEAR, -YEAR, 3000] {
        let mut stepped = Cluster::settled(3);
        stepped.nodes[0].skew_ms = skew_ms;
        assert_eq!(stepped.errors(0), (0, 0), "before the next greeting");
        for mut cluster in [stepped, Cluster::of(&[skew_ms, 0, 0])] {
            assert_eq!(cluster.run(7200), 0);
            assert_eq!([0, 1, 2].map(|node| cluster.state(node)), [Outlier, Trusted, Trusted].map(|one| (one, (0, 0))));
            cluster.nodes[0].skew_ms = 0;
            cluster.run(2);
            assert_eq!(cluster.state(0), (Trusted, (0, 0)));
        }
    }
}

#[test]
fn of_two_nodes_the_one_that_left_the_agreed_time_is_the_outlier() {
    for (skew_ms, restarts) in [(YEAR, false), (YEAR, true), (-YEAR, false), (-YEAR, true)] {
        let mut cluster = Cluster::settled(2);
        cluster.nodes[0].skew_ms = skew_ms;
        if restarts {
            cluster.restart(0, skew_ms);
        }
        assert_eq!(cluster.run(7200), 0);
        assert_eq!([cluster.state(0), cluster.state(1)], [(Outlier, (0, 0)), (Trusted, (0, 0))]);
    }
}

#[test]
fn two_nodes_that_never_agreed_expire_by_the_earlier_clock_and_count_ttls_from_the_later() {
    for (skew_ms, errors) in [(YEAR, (0, YEAR)), (-YEAR, (-YEAR, 0))] {
        let mut cluster = Cluster::of(&[skew_ms, 0]);
        assert!(cluster.run(7200) <= 0);
        assert_eq!([cluster.state(0), cluster.state(1)], [(InDoubt, errors); 2]);
        assert_eq!(cluster.time(0).settled_ms(), None);
    }
}

#[test]
fn a_node_that_has_not_reached_the_members_of_its_shards_expires_nothing() {
    let mut cluster = Cluster::of(&[YEAR, 0, 0]);
    cluster.nodes[0].is_cut_off = true;
    cluster.run(7200);
    assert_eq!((cluster.nodes[0].verdict.standing, cluster.time(0).earliest_ms), (InDoubt, 0));
    cluster.nodes[0].is_cut_off = false;
    assert_eq!((cluster.run(2), cluster.state(0)), (0, (Outlier, (0, 0))));
}

#[test]
fn a_node_that_loses_its_peers_keeps_their_time() {
    let mut cluster = Cluster::settled(3);
    (cluster.nodes[0].is_cut_off, cluster.nodes[0].skew_ms) = (true, 90_000);
    assert_eq!((cluster.run(7200), cluster.state(0)), (0, (InDoubt, (0, 0))));
}

#[test]
fn a_node_trusts_itself_if_its_peers_report_no_clock_or_have_left() {
    let mut upgrading = Cluster::of(&[0, 0]);
    upgrading.nodes[1].is_old = true;
    upgrading.run(2);
    assert_eq!(upgrading.state(0), (Trusted, (0, 0)));

    let mut shrunk = Cluster { peers: Peers::Unrelated, ..Cluster::of(&[0]) };
    shrunk.run(28);
    assert!(!shrunk.nodes[0].verdict.has_time());
    shrunk.run(2);
    assert_eq!(shrunk.state(0), (Trusted, (0, 0)));
}

#[test]
fn a_node_that_trusted_itself_yields_to_its_first_peers() {
    let mut cluster = Cluster::of(&[-YEAR]);
    cluster.run(100);
    cluster.nodes.extend([Node::default(), Node::default()]);
    cluster.peers = Peers::Members;
    cluster.run(2);
    assert_eq!(cluster.state(0), (Outlier, (0, 0)));
}

#[test]
fn a_single_node_follows_a_forward_step_once_it_has_lasted_as_long_as_it_is_large() {
    let mut cluster = Cluster::settled(1);
    cluster.step_all(YEAR);
    assert_eq!((cluster.run(7200), cluster.state(0)), (0, (InDoubt, (0, 0))));
    cluster.step_all(600_000);
    assert_eq!(cluster.run(600), 0);
    cluster.run(2);
    assert_eq!(cluster.state(0), (Trusted, (600_000, 600_000)));
}

#[test]
fn a_single_node_returns_from_a_backward_step_within_a_minute() {
    let mut cluster = Cluster::settled(1);
    cluster.step_all(-YEAR);
    cluster.run(100);
    cluster.step_all(0);
    cluster.run(60);
    assert_eq!(cluster.state(0), (InDoubt, (-YEAR, 0)));
    cluster.run(2);
    assert_eq!(cluster.state(0), (Trusted, (0, 0)));
}

#[test]
fn a_forward_step_of_all_clocks_counts_after_a_minute_also_on_a_node_that_restarts() {
    let mut cluster = Cluster::settled(3);
    cluster.step_all(YEAR);
    assert_eq!(cluster.run(30), 0);
    cluster.restart(2, YEAR);
    assert_eq!(cluster.run(30), 0);
    assert_eq!([0, 2].map(|node| cluster.state(node)), [(InDoubt, (0, YEAR)); 2]);
    cluster.run(2);
    assert_eq!([0, 1, 2].map(|node| cluster.state(node)), [(Trusted, (YEAR, YEAR)); 3]);
}

#[test]
fn a_backward_step_of_all_clocks_stops_expiry_at_once() {
    let mut cluster = Cluster::of(&[YEAR; 3]);
    cluster.run(4);
    let shard_clock_ms = cluster.time(0).earliest_ms;
    cluster.step_all(0);
    assert!(cluster.time(0).is_before(shard_clock_ms), "before the next greeting");
    cluster.run(2);
    assert_eq!(cluster.state(0), (InDoubt, (0, YEAR)));
    cluster.run(10);
    assert_eq!([0, 1, 2].map(|node| cluster.state(node)), [(Trusted, (0, 0)); 3]);
}

#[test]
fn a_slow_response_is_no_evidence() {
    let (mut comparison, now) = (Comparison::default(), Now { wall_ms: START_MS, steady_ms: 5000 });
    let report = Some(Report { wall_ms: START_MS, confirmed_ms: None });
    comparison.observe(NodeId(1), report, 2999, 5000);
    assert!(!comparison.judge(now).has_time());
    comparison.observe(NodeId(1), report, 3000, 5000);
    assert_eq!(comparison.judge(now).standing, Trusted);
}
