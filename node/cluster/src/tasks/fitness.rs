//! `thermocline.replica.v1.FitnessReports`: an unfit node tells its peers, and learns which of them run and are healthier.
//!
//! Greetings do not carry this, because they write the address book and so can block on a hung disk.

use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use thermocline_proto::replica::v1 as wire;
use thermocline_proto::replica::v1::fitness_reports_client::FitnessReportsClient;
use thermocline_proto::replica::v1::fitness_reports_server::FitnessReports;
use thermocline_shard::fitness::{Cause, Report};
use thermocline_shard::{NodeId, ReplicaId};
use tokio_util::sync::CancellationToken;
use tonic::{Code, Request, Response, Status};

use crate::cluster::Cluster;
use crate::transport::Lane;

/// The pause between two rounds, and the timeout of a call.
const INTERVAL: Duration = Duration::from_secs(1);

/// Takes the reports of unfit peers.
pub struct FitnessService(pub Arc<Cluster>);

#[tonic::async_trait]
impl FitnessReports for FitnessService {
    async fn exchange(&self, request: Request<wire::FitnessReport>) -> Result<Response<wire::FitnessReport>, Status> {
        let (cluster, theirs) = (&self.0, request.into_inner());
        let (fitness, node) = (cluster.host.fitness(), NodeId(theirs.node));
        if cluster.book.node(node).is_some() {
            fitness.hear(node, decode(&theirs));
        }
        Ok(Response::new(encode(cluster.host.node(), &fitness.own_report())))
    }
}

/// Exchanges reports while this node is unfit, and once more when it has recovered. Runs until the token is cancelled.
pub(super) async fn announce(cluster: Arc<Cluster>, stop: CancellationToken) {
    let (fitness, me) = (cluster.host.fitness(), cluster.host.node());
    let rounds = async {
        let (mut changes, mut was_unfit) = (fitness.subscribe(), false);
        loop {
            let own = fitness.own_report();
            let is_unfit = own != Report::default();
            if is_unfit || was_unfit {
                let peers = cluster.book.nodes().into_iter().map(|peer| NodeId(peer.node)).filter(|peer| *peer != me);
                let calls: Vec<_> = peers.map(|peer| exchange(&cluster, peer, encode(me, &own))).collect();
                join_all(calls).await;
            }
            was_unfit = is_unfit;
            tokio::select! {
                _ = changes.changed() => {}
                () = tokio::time::sleep(INTERVAL), if is_unfit => {}
            }
        }
    };
    stop.run_until_cancelled(rounds).await;
}

async fn exchange(cluster: &Cluster, peer: NodeId, own: wire::FitnessReport) {
    let Ok(channel) = cluster.lines.peer_channel(peer, Lane::Control) else { return };
    let (fitness, mut client) = (cluster.host.fitness(), FitnessReportsClient::new(channel));
    match tokio::time::timeout(INTERVAL, client.exchange(own)).await {
        Ok(Ok(theirs)) => fitness.hear(peer, decode(theirs.get_ref())),
        Ok(Err(status)) if status.code() == Code::Unimplemented => fitness.hear(peer, Report::default()),
        Ok(Err(_)) => fitness.forget(peer),
        // A busy peer keeps its last report until that expires.
        Err(_) => {}
    }
}

fn encode(node: NodeId, report: &Report) -> wire::FitnessReport {
    wire::FitnessReport {
        node: node.0,
        cause: report.node.map(Cause::label).unwrap_or_default().to_owned(),
        damaged_replicas: report.damaged.iter().map(|replica| replica.0).collect(),
    }
}

/// A cause that only a newer build knows counts as the worst, so that leadership does not move towards it.
fn decode(report: &wire::FitnessReport) -> Report {
    let known = Cause::ALL.iter().copied().find(|cause| cause.label() == report.cause);
    let node = (!report.cause.is_empty()).then_some(known.unwrap_or(Cause::DiskFailed));
    Report::new(node, report.damaged_replicas.iter().copied().map(ReplicaId).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reports_survive_the_wire_and_an_unknown_cause_is_the_worst() {
        for cause in Cause::ALL.iter().copied().map(Some).chain([None]) {
            let report = Report::new(cause, [ReplicaId(4)].into());
            assert_eq!(decode(&encode(NodeId(1), &report)), report);
        }
        let newer = wire::FitnessReport { cause: "overheated".to_owned(), ..wire::FitnessReport::default() };
        assert_eq!(decode(&newer).node, Some(Cause::DiskFailed));
    }
}
