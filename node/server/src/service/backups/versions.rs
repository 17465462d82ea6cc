//! Raises the versions of every shard when a restore starts. The loads do that only for the shards that get records.

use bytes::Bytes;
use thermocline_proto::v1::backups_server::Backups;
use thermocline_proto::{FIRST_OWN_KEY, VERSION_FLOOR_METADATA, v1};
use tonic::metadata::MetadataMap;
use tonic::{Request, Status};

use super::{BackupsService, unavailable};

pub(super) fn requested_floor(metadata: &MetadataMap) -> Result<Option<u64>, Status> {
    let Some(text) = metadata.get(VERSION_FLOOR_METADATA) else { return Ok(None) };
    let floor = text.to_str().ok().and_then(|text| text.parse().ok());
    floor.map(Some).ok_or_else(|| Status::invalid_argument(format!("{VERSION_FLOOR_METADATA} must be a number")))
}

impl BackupsService {
    /// Shards that split or merge later inherit the floor.
    pub(super) async fn raise_versions(&self, version_floor: u64) -> Result<(), Status> {
        let shards = self.cluster.directory.shards_from(&[], 0).await.map_err(unavailable)?;
        for shard in shards.into_iter().filter(|shard| shard.start < FIRST_OWN_KEY) {
            // A load needs a record to find its shard. Leaders of every release drop an expired one, and apply the floor.
            let key = shard.start.max(Bytes::from_static(&[0]));
            let request = v1::LoadRecordsRequest {
                header: Some(v1::BackupHeader { cluster_id: self.cluster.id.clone(), forwarded: false }),
                records: vec![v1::TieredRecord { key, expires_at_ms: 1, ..v1::TieredRecord::default() }],
                version_floor,
                heat: Bytes::new(),
            };
            self.load_records(Request::new(request)).await?;
        }
        Ok(())
    }
}
