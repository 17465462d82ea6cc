//! The released way to count a request, in two steps.

use bytes::Bytes;
use thermocline_shard::ShardId;

use super::Figures;

/// The keys of a request, and its client's zone.
#[derive(Debug, Default)]
pub struct Named(Vec<Vec<u8>>, Bytes);

impl Figures {
    /// Copies the keys of a request for [`used`](Self::used).
    pub fn name<'a>(&self, keys: impl Iterator<Item = &'a [u8]>, zone: &Bytes) -> Named {
        Named(keys.map(<[u8]>::to_vec).collect(), zone.clone())
    }

    /// Counts a request that has read or written these keys of a shard.
    pub fn used(&self, shard: ShardId, writes: bool, Named(keys, zone): Named) {
        self.count_request(shard, writes, keys.iter().map(Vec::as_slice), &zone);
    }
}
