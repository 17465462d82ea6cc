//! Record expiry.

use std::time::{Duration, SystemTime};

use thermocline_proto::v1;

use crate::Record;

/// When a record expires, to the millisecond. The clock of the shard's leader decides.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Expiry {
    /// The record stays until it is deleted.
    Never,
    /// A TTL, counted from the write. It is at least 1 ms.
    After(Duration),
    /// A point in time. One in the past deletes the record.
    At(SystemTime),
}

impl Expiry {
    pub(crate) fn to_proto(self) -> v1::Expiry {
        // On the wire, 0 means never.
        let millis = |span: Duration| u64::try_from(span.as_millis()).unwrap_or(u64::MAX).max(1);
        match self {
            Self::Never => v1::Expiry::default(),
            Self::After(ttl) => v1::Expiry { ttl_ms: millis(ttl), at_ms: 0 },
            Self::At(time) => {
                v1::Expiry { ttl_ms: 0, at_ms: time.duration_since(SystemTime::UNIX_EPOCH).map_or(1, millis) }
            }
        }
    }
}

/// A record with its expiry.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct InspectedRecord {
    /// Key, value and version.
    pub record: Record,
    /// `None` if it never expires.
    pub expires_at: Option<SystemTime>,
    /// The time that it had left when it was read.
    pub ttl: Option<Duration>,
    /// Whether it is a Redis collection, whose value has an internal encoding.
    pub is_collection: bool,
}

impl InspectedRecord {
    pub(crate) fn from_response(response: v1::InspectResponse) -> Option<Self> {
        let span = |millis: u64| (millis != 0).then(|| Duration::from_millis(millis));
        let found = response.record?;
        Some(Self {
            expires_at: span(found.expires_at_ms).and_then(|span| SystemTime::UNIX_EPOCH.checked_add(span)),
            ttl: span(response.ttl_ms),
            is_collection: found.r#type() == v1::RecordType::Collection,
            record: Record { key: found.key, value: found.value, version: found.version },
        })
    }

    pub(crate) const fn plain(record: Record) -> Self {
        Self { record, expires_at: None, ttl: None, is_collection: false }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_short_or_past_expiry_is_not_sent_as_never() {
        assert_eq!(Expiry::After(Duration::ZERO).to_proto().ttl_ms, 1);
        assert_eq!(Expiry::At(SystemTime::UNIX_EPOCH).to_proto().at_ms, 1);
        assert_eq!(Expiry::At(SystemTime::UNIX_EPOCH - Duration::from_secs(9)).to_proto().at_ms, 1);
    }
}
