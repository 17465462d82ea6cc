//! Raises the versions of every shard when a restore starts. The loads do that only for the shards that get records.

use std::collections::BTreeSet;

use bytes::Bytes;
use thermocline_proto::v1::backups_server::Backups;
use thermocline_proto::{VERSION_FLOOR_METADATA, v1};
use tonic::metadata::MetadataMap;
use tonic::{Request, Status};

use super::BackupsService;

pub(super) fn requested_floor(metadata: &MetadataMap) -> Result<Option<u64>, Status> {
    let Some(text) = metadata.get(VERSION_FLOOR_METADATA) else { return Ok(None) };
    let floor = text.to_str().ok().and_then(|text| text.parse().ok());
    floor.map(Some).ok_or_else(|| Status::invalid_argument(format!("{VERSION_FLOOR_METADATA} must be a number")))
}

impl BackupsService {
    /// Repeats for a shard that splits off meanwhile. Those that split or merge later inherit the floor.
    pub(super) async fn raise_versions(&self, version_floor: u64) -> Result<(), Status> {
        let mut raised = BTreeSet::new();
        loop {
            let mut starts = self.shard_starts().await?;
            starts.retain(|start| raised.insert(start.clone()));
            if starts.is_empty() {
                return Ok(());
            }
            for start in starts {
                self.raise_shard(start, version_floor).await?;
            }
        }
    }

    async fn raise_shard(&self, start: Bytes, version_floor: u64) -> Result<(), Status> {
        // A load needs a record to find its shard. Leaders of every release drop an expired one, and apply the floor.
        let key = start.max(Bytes::from_static(&[0]));
        let request = v1::LoadRecordsRequest {
            header: Some(v1::BackupHeader { cluster_id: self.cluster.id.clone(), forwarded: false }),
            records: vec![v1::TieredRecord { key, expires_at_ms: 1, ..v1::TieredRecord::default() }],
            version_floor,
            heat: Bytes::new(),
            fencing_token: 0,
        };
        self.load_records(Request::new(request)).await.map(drop)
    }
}
