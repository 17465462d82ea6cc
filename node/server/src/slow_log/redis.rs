//! Logs Redis commands, and gives `SLOWLOG` its entries.

use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use thermocline_proto::v1;
use thermocline_redis::SlowCommands;
use thermocline_shard::waits;
use thermocline_structures::Reply;

use super::SlowLog;
use super::entry::{Command, Entry, clipped};

const MAX_KEYS: usize = 4;

impl thermocline_redis::SlowLog for SlowLog {
    fn begin(&self) {
        waits::clear();
    }

    fn is_slow(&self, took: Duration) -> bool {
        self.reaches_threshold(took)
    }

    fn record(&self, commands: SlowCommands<'_>) {
        let SlowCommands { name, commands, keys, address, client_name, took } = commands;
        self.push(Entry {
            command: Command::Redis(name),
            commands,
            keys: (0..MAX_KEYS).map_while(|_| keys.next()).map(|key| clipped(&key)).collect(),
            has_more_keys: keys.next().is_some(),
            client: address.parse().ok(),
            client_name: clipped(client_name.as_bytes()),
            took,
            waits: waits::current(),
        });
    }

    fn newest(&self, count: usize) -> Vec<Reply> {
        self.list(count).into_iter().map(reply).collect()
    }

    fn count(&self) -> usize {
        self.ring.lock().entries.len()
    }

    fn reset(&self) {
        self.ring.lock().entries.clear();
    }

    fn settings(&self) -> (i64, usize) {
        (self.threshold_us.load(Ordering::Relaxed), self.ring.lock().max_len)
    }

    fn configure(&self, threshold_us: Option<i64>, max_len: Option<usize>) {
        if let Some(threshold_us) = threshold_us {
            self.threshold_us.store(threshold_us, Ordering::Relaxed);
        }
        if let Some(max_len) = max_len {
            let mut ring = self.ring.lock();
            ring.max_len = max_len;
            ring.entries.truncate(max_len);
        }
    }
}

/// Client libraries expect the six fields of Redis, so the stages are the command's last argument.
fn reply(request: v1::SlowRequest) -> Reply {
    let mut summary = vec![format!("cause={}", request.cause)];
    summary.extend((!request.tier.is_empty()).then(|| format!("tier={}", request.tier)));
    summary.extend(request.stages.iter().map(|time| format!("{}={}us", time.stage, time.duration_us)));
    summary.extend((request.commands > 1).then(|| format!("commands={}", request.commands)));
    let mut words = vec![Bytes::from(request.command)];
    words.extend(request.keys);
    words.extend(request.has_more_keys.then(|| Bytes::from("...")));
    words.push(Bytes::from(format!("({})", summary.join(" "))));
    Reply::Array(vec![
        Reply::Integer(request.id.cast_signed()),
        Reply::Integer((request.ended_at_ms / 1000).cast_signed()),
        Reply::Integer(request.duration_us.cast_signed()),
        Reply::Array(words.into_iter().map(Reply::Bulk).collect()),
        Reply::bulk(request.client),
        Reply::bulk(request.client_name),
    ])
}
