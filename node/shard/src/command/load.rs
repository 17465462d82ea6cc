//! The log command of a restore. It is separate because [`Command`](super::Command) is exhaustive.

use bytes::Bytes;
use prost::Message;
use thermocline_engine::{Attributes, TieredRecord};
use thermocline_proto::replica::v1 as wire;
use thermocline_proto::v1;

use super::DecodeError;
use crate::Epoch;
use crate::record_type::stored_type;

/// Field 10, with a length.
const TAG: u8 = 10 << 3 | 2;

/// A [`wire::LoadCommand`] without its records and heat.
#[derive(Message)]
struct HeaderCommand {
    #[prost(message, optional, tag = "10")]
    load: Option<Header>,
}

#[derive(Message)]
struct Header {
    #[prost(uint64, tag = "1")]
    epoch: u64,
    #[prost(uint64, tag = "3")]
    version_floor: u64,
}

/// Inserts records into their tiers, unless their keys exist.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Load {
    /// The epoch that it was routed by.
    pub epoch: Epoch,
    /// With ascending keys.
    pub records: Vec<TieredRecord>,
    /// The shard's versions are above this one from here on.
    pub version_floor: u64,
    /// A heat digest, or empty.
    pub heat: Bytes,
}

impl Load {
    /// The command for a request. The caller has checked the order and the sizes of its records.
    #[must_use]
    pub fn encode(epoch: Epoch, request: v1::LoadRecordsRequest) -> Bytes {
        let v1::LoadRecordsRequest { records, version_floor, heat, .. } = request;
        let load = wire::Load { epoch: epoch.0, records, version_floor, heat };
        wire::LoadCommand { load: Some(load) }.encode_to_vec().into()
    }

    /// `None` if the bytes are another command.
    ///
    /// # Errors
    /// When they are a malformed load.
    pub fn decode(bytes: &Bytes) -> Result<Option<Self>, DecodeError> {
        if bytes.first() != Some(&TAG) {
            return Ok(None);
        }
        let record =
            |record: v1::TieredRecord| {
                let record_type = stored_type(record.r#type());
                let v1::TieredRecord { key, value, rank, reads, expires_at_ms, .. } = record;
                TieredRecord::new(key, value, rank, u8::try_from(reads).unwrap_or(u8::MAX))
                    .with_attributes(Attributes { expires_at_ms, record_type, visible_version: 0 })
            };
        Ok(wire::LoadCommand::decode(bytes.clone())?.load.map(|load| Self {
            epoch: Epoch(load.epoch),
            records: load.records.into_iter().map(record).collect(),
            version_floor: load.version_floor,
            heat: load.heat,
        }))
    }

    /// As [`decode`](Self::decode), with only what a witness applies. The leader has checked the keys against the epoch's range.
    pub(crate) fn decode_header(bytes: &Bytes) -> Result<Option<Self>, DecodeError> {
        if bytes.first() != Some(&TAG) {
            return Ok(None);
        }
        Ok(HeaderCommand::decode(&bytes[..])?.load.map(|header| Self {
            epoch: Epoch(header.epoch),
            records: Vec::new(),
            version_floor: header.version_floor,
            heat: Bytes::new(),
        }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_witness_reads_the_epoch_and_the_version_floor_of_a_load() {
        let records = vec![v1::TieredRecord { key: "key".into(), ..Default::default() }];
        let request = v1::LoadRecordsRequest { records, version_floor: 9, heat: "heat".into(), ..Default::default() };
        let header = Load { epoch: Epoch(4), records: Vec::new(), version_floor: 9, heat: Bytes::new() };
        assert_eq!(Load::decode_header(&Load::encode(Epoch(4), request)).unwrap(), Some(header));
    }
}
