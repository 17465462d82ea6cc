//! One slow request. Under overload every request is slow, so an entry is formatted only when it is read. Pure.

use std::net::SocketAddr;
use std::time::Duration;

use bytes::Bytes;
use thermocline_proto::v1;
use thermocline_shard::waits::{Stage, Waits};

const MAX_TEXT_BYTES: usize = 128;

pub(super) enum Command {
    Redis(&'static str),
    Grpc(&'static str),
}

/// The fields are those of [`v1::SlowRequest`].
pub(super) struct Entry {
    pub(super) command: Command,
    pub(super) commands: usize,
    pub(super) keys: Vec<Bytes>,
    pub(super) has_more_keys: bool,
    pub(super) client: Option<SocketAddr>,
    pub(super) client_name: Bytes,
    pub(super) took: Duration,
    pub(super) waits: Waits,
}

/// A copy, which does not keep the request's buffer alive.
pub(super) fn clipped(text: &[u8]) -> Bytes {
    if text.len() <= MAX_TEXT_BYTES {
        return Bytes::copy_from_slice(text);
    }
    [&text[..MAX_TEXT_BYTES], b"...".as_slice()].concat().into()
}

impl Entry {
    pub(super) fn describe(&self, id: u64, ended_at: Duration, tiers: &[String]) -> v1::SlowRequest {
        let mut waits = self.waits.clone();
        waits.fill(Stage::Other, self.took);
        let stages =
            Stage::ALL.map(|(stage, name)| v1::StageTime { stage: name.to_owned(), duration_us: waits.micros(stage) });
        let cause = stages.iter().max_by_key(|time| time.duration_us).map(|time| time.stage.clone());
        let client =
            self.client.map(|address| SocketAddr::new(address.ip().to_canonical(), address.port()).to_string());
        v1::SlowRequest {
            id,
            ended_at_ms: ended_at.as_millis() as u64,
            duration_us: self.took.as_micros() as u64,
            command: match self.command {
                Command::Redis(name) => name.to_ascii_uppercase(),
                Command::Grpc(method) => method.to_owned(),
            },
            commands: self.commands as u64,
            keys: self.keys.clone(),
            has_more_keys: self.has_more_keys,
            client: client.unwrap_or_default(),
            client_name: String::from_utf8_lossy(&self.client_name).into_owned(),
            tier: waits.tier_name(|tier| tiers.get(tier).map(String::as_str)),
            cause: cause.unwrap_or_default(),
            stages: stages.into(),
        }
    }
}
