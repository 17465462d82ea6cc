//! The error of a request: its kind, and whether the request is known to have had no effect.

use std::error::Error;
use std::fmt::{self, Write as _};
use std::sync::Arc;

use bytes::Bytes;
use thermocline_engine::{EngineError, KeyRange, chain};
use thermocline_proto::v1::ShardRoute;
use thermocline_shard::transaction::Failure;

use crate::admission::{AdmissionError, TierError};

pub type Result<T, E = KvError> = std::result::Result<T, E>;

/// Why a request failed. Callers decide by this, never by the message.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ErrorKind {
    /// The request is malformed, or exceeds a limit.
    Invalid,
    /// The request needs a newer route, a feature or an administrator.
    Precondition,
    /// The keys are in several shards.
    SpansShards,
    /// No replica can serve the request now.
    Unavailable,
    /// The request needs an archived value, and the Authority layer does not respond. Nothing was written.
    ArchiveUnavailable,
    /// An unfinished restore has fenced a key. Nothing was written.
    Restoring,
    /// No connection to a peer was made, so nothing was sent.
    Unreachable,
    /// The connection to a peer broke before its response.
    Disconnected,
    /// A queue or a memory bound refused the request before it began.
    Overloaded,
    /// A slow tier refused the request to shed load. Nothing was written, and only the client may retry.
    Shed,
    /// No tier has room.
    TiersFull,
    /// A device is under its reserve of free space.
    UnderReserve,
    /// A prefix rule is over its quota. Nothing was written.
    OverQuota,
    DeadlineExceeded,
    /// The response would exceed its size limit.
    TooLarge,
    /// The change feed does not reach back to the consumer's position.
    FeedGap,
    /// This node's engine cannot read the data. Another replica may.
    Unreadable,
    DataLoss,
    Aborted,
    Cancelled,
    NotFound,
    Unsupported,
    Unauthenticated,
    Denied,
    Internal,
}

impl ErrorKind {
    /// An error of this kind.
    pub fn error(self, message: impl Into<String>) -> KvError {
        KvError(Box::new(Details { kind: self, message: message.into(), routes: None, source: None }))
    }

    const fn of_engine(error: &EngineError) -> Self {
        match error {
            EngineError::KeyLength { .. }
            | EngineError::ValueLength { .. }
            | EngineError::BatchLength { .. }
            | EngineError::Invalid(_)
            | EngineError::Policy(_) => Self::Invalid,
            EngineError::OutOfSpace { .. } => Self::UnderReserve,
            EngineError::Full { .. } => Self::TiersFull,
            // The fence of a failed wipe or install stays until that is repeated, or the engine is reopened.
            EngineError::BufferFull { .. } | EngineError::RangeFenced { .. } => Self::Overloaded,
            EngineError::StorageFailed { .. } | EngineError::TierDamaged { .. } | EngineError::RangeHeld { .. } => {
                Self::Precondition
            }
            EngineError::Corrupt { .. } => Self::Unreadable,
            EngineError::UnknownTier { .. } => Self::NotFound,
            EngineError::ScanExpired => Self::Unavailable,
            EngineError::LeaseLost { .. } => Self::Aborted,
            EngineError::Cancelled => Self::Cancelled,
            _ => Self::Internal,
        }
    }
}

/// A failed request. Its message includes its causes, because only the message reaches a client.
#[derive(Debug, Clone)]
pub struct KvError(Box<Details>);

#[derive(Debug, Clone)]
struct Details {
    kind: ErrorKind,
    message: String,
    /// Present if the request had no effect, and may succeed elsewhere or later.
    routes: Option<Vec<ShardRoute>>,
    source: Option<Arc<dyn Error + Send + Sync>>,
}

impl KvError {
    /// The error for an engine error that its caller keeps.
    pub fn of_engine(error: &EngineError) -> Self {
        let (kind, message) = (ErrorKind::of_engine(error), chain(error));
        if matches!(kind, ErrorKind::Internal | ErrorKind::Unreadable) {
            tracing::error!(error = %message, "the storage engine failed a request");
        }
        kind.error(message)
    }

    /// The refusal of keys that reach beyond the end of a shard.
    pub(crate) fn spans_shards(route: ShardRoute) -> Self {
        Self::split_at(&route.end).with_routes(vec![route])
    }

    pub(crate) fn split_at(boundary: &[u8]) -> Self {
        let message = format!("the keys span more than one shard; split the request at key {}", printable(boundary));
        ErrorKind::SpansShards.error(message)
    }

    pub fn kind(&self) -> ErrorKind {
        self.0.kind
    }

    pub fn message(&self) -> &str {
        &self.0.message
    }

    /// Whether another attempt is both safe and worthwhile.
    pub fn had_no_effect(&self) -> bool {
        self.0.routes.is_some()
    }

    /// States that the request had no effect.
    #[must_use]
    pub fn without_effect(self) -> Self {
        self.with_routes(Vec::new())
    }

    /// States that the request had no effect, and where its next attempt should go.
    #[must_use]
    pub fn with_routes(mut self, routes: Vec<ShardRoute>) -> Self {
        self.0.routes = Some(routes);
        self
    }

    #[must_use]
    pub fn with_source(mut self, source: impl Error + Send + Sync + 'static) -> Self {
        self.0.source = Some(Arc::new(source));
        self
    }

    pub(crate) fn routes(&self) -> Option<&[ShardRoute]> {
        self.0.routes.as_deref()
    }

    /// The route that the error gives for a key.
    pub(crate) fn route_of(&self, key: &[u8]) -> Option<&ShardRoute> {
        let owns = |route: &&ShardRoute| route.start.as_ref() <= key && (route.end.is_empty() || key < &route.end[..]);
        self.routes()?.iter().find(owns)
    }

    /// Whether the request's route does not match its shard's range or epoch.
    pub(crate) fn is_outdated_route(&self) -> bool {
        self.had_no_effect() && matches!(self.kind(), ErrorKind::Precondition | ErrorKind::SpansShards)
    }

    /// If the error shows that `keys` span shards, the route of the first one. It ends strictly inside `keys`.
    pub fn first_of_several(&self, keys: &KeyRange) -> Option<&ShardRoute> {
        self.route_of(keys.start()).filter(|route| self.is_outdated_route() && ends_within(route, keys))
    }

    /// Where an unrouted request has to be split, if that is why [`Attempts::retry`](crate::Attempts::retry) gave up.
    pub fn boundary(&self) -> Option<&Bytes> {
        self.routes()?.first().map(|route| &route.end).filter(|_| self.kind() == ErrorKind::SpansShards)
    }
}

/// Whether the shard of the first of `keys` ends before the last of them.
pub(crate) fn ends_within(route: &ShardRoute, keys: &KeyRange) -> bool {
    route.end.as_ref() > keys.start() && keys.contains(&route.end)
}

impl fmt::Display for KvError {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(self.message())
    }
}

impl Error for KvError {
    fn source(&self) -> Option<&(dyn Error + 'static)> {
        self.0.source.as_deref().map(|source| source as _)
    }
}

impl From<EngineError> for KvError {
    fn from(error: EngineError) -> Self {
        Self::of_engine(&error).with_source(error)
    }
}

impl From<TierError> for KvError {
    fn from(error: TierError) -> Self {
        match error {
            TierError::Shed => ErrorKind::Shed.error(error.to_string()),
            TierError::Admission(error) => error.into(),
        }
    }
}

impl From<AdmissionError> for KvError {
    fn from(error: AdmissionError) -> Self {
        let kind = match error {
            AdmissionError::QueueFull { .. } | AdmissionError::BytesFull { .. } => ErrorKind::Overloaded,
            AdmissionError::ExpiredWaiting | AdmissionError::ExpiredRunning => ErrorKind::DeadlineExceeded,
            AdmissionError::Lost { .. } => {
                tracing::error!(%error, "a request failed with an internal error");
                ErrorKind::Internal
            }
        };
        kind.error(error.to_string()).with_source(error)
    }
}

impl From<Failure<Self>> for KvError {
    fn from(failure: Failure<Self>) -> Self {
        match failure {
            Failure::SpansShards(boundary) => Self::split_at(&boundary),
            Failure::Refused(error) | Failure::Unknown(error) => error,
        }
    }
}

/// A key for a message: its first 64 bytes, with `\xNN` for those that are not printable ASCII.
pub fn printable(key: &[u8]) -> String {
    let mut text = String::new();
    for byte in key.iter().take(64) {
        match byte {
            b'\\' => text.push_str("\\\\"),
            0x20..=0x7e => text.push(char::from(*byte)),
            other => {
                // Writing to a String cannot fail.
                let _ = write!(text, "\\x{other:02x}");
            }
        }
    }
    if key.len() > 64 {
        text.push_str("...");
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_are_split_only_at_a_boundary_strictly_inside_them() {
        let split = |start: &'static str, end: &'static str| {
            let route = ShardRoute { start: start.into(), end: end.into(), ..ShardRoute::default() };
            KvError::spans_shards(route).first_of_several(&KeyRange::new("c", "m")?).map(|route| route.end.clone())
        };
        assert_eq!(split("", "f"), Some("f".into()));
        for (start, end) in [("", "c"), ("", "m"), ("", "z"), ("", ""), ("d", "f")] {
            assert_eq!(split(start, end), None, "{start}..{end}");
        }
    }
}
