//! HotDataReplication for edges: loads the keys that a region reads most into all of its edges, including new ones.

use std::collections::BTreeMap;

use futures::future::join_all;
use thermocline_proto::v1::edge_client::EdgeClient;
use thermocline_proto::v1::{EdgeHotKey, EdgeStatusRequest, PreloadRequest};
use thermocline_security::Dialer;

use crate::watch::call;

/// The most keys that one pass loads.
const KEYS: u16 = 512;
/// A key is hot from this many reads per second in a whole region.
const HOT_RATE: f64 = 1.0;

/// One pass over the admin ports of a region's edges. The next pass repeats calls that fail.
pub(crate) async fn replicate(dialer: Dialer, edges: Vec<String>) {
    let request = EdgeStatusRequest { hot_keys: KEYS.into() };
    let get_status = move |channel| async move { EdgeClient::new(channel).get_status(request).await };
    let mut reported = Vec::new();
    for status in join_all(edges.iter().map(|uri| call(&dialer, uri, get_status))).await {
        reported.extend(status.unwrap_or_default().hot_keys);
    }
    let request = &hottest(reported);
    if request.keys.is_empty() {
        return;
    }
    // One edge at a time, to bound the load on the Active layer.
    for uri in &edges {
        let preload = |channel| async move { EdgeClient::new(channel).preload(request.clone()).await };
        if let Err(error) = call(&dialer, uri, preload).await {
            tracing::warn!(uri, error, "cannot preload hot keys");
        }
    }
}

fn hottest(reported: Vec<EdgeHotKey>) -> PreloadRequest {
    let mut rates = BTreeMap::new();
    for EdgeHotKey { key, reads_per_second } in reported {
        *rates.entry(key).or_insert(0.0_f64) += reads_per_second;
    }
    let mut hot: Vec<_> = rates.into_iter().filter(|(_, rate)| *rate >= HOT_RATE).collect();
    hot.sort_by(|(_, one), (_, other)| other.total_cmp(one));
    PreloadRequest { keys: hot.into_iter().take(KEYS.into()).map(|(key, _)| key).collect() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rates_add_up_over_the_edges_of_a_region() {
        let reported = [("spread", 0.6), ("rare", 0.9), ("spread", 0.6), ("top", 50.0)];
        let reported = reported.map(|(key, reads_per_second)| EdgeHotKey { key: key.into(), reads_per_second });
        assert_eq!(hottest(reported.into()).keys, ["top", "spread"]);
    }
}
