//! Point reads of [quick](crate::device_speed) devices. A *run* reads its keys in turn on one thread, with one lookup in each tier.
//!
//! A run holds only the permit of the tier that it is reading, so a slower device that hangs takes none of the fastest tier's.

use std::time::Duration;

use bytes::Bytes;
use thermocline_engine::{Probe, Record};
use thermocline_shard::waits;
use tokio::time::Instant;

use super::{Reader, note_cold, value_bytes};
use crate::admission::TierPermit;
use crate::{KvError, Result};

/// How a run reads. It stops at either limit, but not before its first key.
#[derive(Clone, Copy)]
pub(crate) struct RunPlan {
    pub(crate) max_time: Duration,
    pub(crate) max_bytes: usize,
    /// Whether it may read the devices of slower tiers.
    pub(crate) descends: bool,
    pub(crate) heats: bool,
    pub(crate) deadline: Option<Instant>,
}

type Probed = Result<Probe<Option<Record>>>;

impl Reader {
    /// Whether a run should read a key that needs this tier.
    pub(crate) fn suits_run(&self, tier: usize) -> bool {
        (0..=tier).all(|passed| self.pool.speed(passed).is_quick() && (tier == 0 || self.pool.has_room(passed)))
    }

    /// A run of one key.
    pub(super) async fn read_single(&self, key: Bytes, heats: bool, deadline: Option<Instant>) -> Probed {
        let (reader, key_bytes) = (self.clone(), key.len());
        let read = move |permit| {
            let (probed, tier, _) = reader.look_up(&key, heats, true, permit);
            (probed, tier)
        };
        let (probed, tier) = self.pool.run_brief(key_bytes, deadline, read).await?;
        waits::note_tier(tier);
        note_probed(&probed);
        probed
    }

    /// Probes the first keys, at least one.
    pub(crate) async fn read_run(&self, keys: Vec<Bytes>, plan: RunPlan) -> Result<Vec<Probed>> {
        let (reader, key_bytes) = (self.clone(), keys.iter().map(Bytes::len).sum::<usize>());
        let read = move |permit| reader.look_up_each(&keys, plan, permit);
        let (probes, tier) = self.pool.run_brief(key_bytes, plan.deadline, read).await?;
        waits::note_tier(tier);
        probes.iter().for_each(note_probed);
        Ok(probes)
    }

    /// Also returns the slowest tier that it has read.
    fn look_up_each(&self, keys: &[Bytes], plan: RunPlan, permit: TierPermit) -> (Vec<Probed>, usize) {
        let (start, mut probes, mut bytes) = (Instant::now(), Vec::with_capacity(keys.len()), 0);
        let (mut kept, mut slowest) = (Some(permit), 0);
        for key in keys {
            let Some(permit) = kept.take().or_else(|| self.pool.queue(0).try_permit()) else { break };
            let (probed, tier, permit) = self.look_up(key, plan.heats, plan.descends, permit);
            (kept, slowest) = (permit, tier.max(slowest));
            if let Ok(Probe::Ready(record)) = &probed {
                bytes += value_bytes(record.as_ref());
            }
            probes.push(probed);
            if bytes >= plan.max_bytes || start.elapsed() >= plan.max_time {
                break;
            }
        }
        (probes, slowest)
    }

    /// Takes a permit of the fastest tier, and returns the last tier that it has read, and the permit unless it has descended.
    fn look_up(
        &self,
        key: &Bytes,
        heats: bool,
        descends: bool,
        mut permit: TierPermit,
    ) -> (Probed, usize, Option<TierPermit>) {
        let (mut tier, mut start) = (0, Instant::now());
        let probed = self.engine.probe_gated(key, heats, &mut |slower| {
            if descends
                && self.pool.speed(slower).is_quick()
                && !self.is_prefetching(key)
                && let Some(next) = self.pool.queue(slower).try_permit()
            {
                drop(std::mem::replace(&mut permit, next));
                (tier, start) = (slower, Instant::now());
            }
            tier == slower
        });
        let elapsed = start.elapsed();
        if matches!(probed, Ok(Probe::Ready(Some(_)))) {
            self.pool.speed(tier).observe(elapsed);
        }
        let probed = probed.map_err(KvError::from);
        if tier == 0 {
            return (probed, tier, Some(permit));
        }
        self.pool.release(tier, permit, elapsed);
        (probed, tier, None)
    }
}

fn note_probed(probed: &Probed) {
    if let Ok(Probe::Ready(record)) = probed {
        note_cold(record.as_ref());
    }
}
