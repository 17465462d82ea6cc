//! The report of everything that is counted.

use std::sync::atomic::Ordering;
use std::time::Duration;

use rocksdb::statistics::Ticker;

use super::{Components, Engine};
use crate::stats::{EngineStats, Health, LsmStats, MoveReason, MoveTotal, TierReport};

/// RocksDB's default number of levels, which every tier has.
const LEVELS: usize = 7;

impl Engine {
    /// The SST files, flushes and compactions of each tier, fastest first.
    #[must_use]
    pub fn lsm_stats(&self) -> Vec<LsmStats> {
        (0..self.components.storage.tiers.len()).map(|tier| self.components.lsm_stats(tier)).collect()
    }
}

impl Components {
    pub(crate) fn health(&self) -> Health {
        if let Some(reason) = self.storage.database.events.failure.reason() {
            return Health::Failed { reason: reason.to_owned() };
        }
        if let Some(reason) = self.storage.database.refusing_damage() {
            return Health::Damaged { tier: self.storage.tiers[0].name().to_owned(), reason: String::clone(&reason) };
        }
        match self.storage.space.refusing() {
            Some(device) => Health::ReadOnly { device },
            None => Health::Serving,
        }
    }

    pub(crate) fn stats(&self) -> EngineStats {
        let ticker = |t: Ticker| self.storage.database.options().get_ticker_count(t);
        let now = self.storage.environment.clock.monotonic();
        let prefetch = self.reader.prefetch.statistics();
        let load = |counter: &std::sync::atomic::AtomicU64| counter.load(Ordering::Relaxed);
        EngineStats {
            health: self.health(),
            tiers: self.tier_reports(now),
            moves: self.move_totals(),
            reads: self.storage.stats.reads.sum() + self.reader.row_cache.hits(),
            writes: self.storage.stats.writes.sum(),
            deletes: self.storage.stats.deletes.sum(),
            scans: self.storage.stats.scans.sum(),
            refused: self.storage.space.refused() + self.capacity.backpressure.refused(),
            read_latency: self.storage.stats.read_latency(now),
            write_latency: self.storage.stats.write_latency(now),
            row_cache_hits: self.reader.row_cache.hits(),
            row_cache_misses: self.reader.row_cache.misses(),
            row_cache_used_bytes: self.reader.row_cache.used_bytes(),
            row_cache_capacity_bytes: self.reader.row_cache.capacity_bytes(),
            block_cache_hits: ticker(Ticker::BlockCacheHit),
            block_cache_misses: ticker(Ticker::BlockCacheMiss),
            block_cache_used_bytes: self.storage.database.caches.used_bytes(),
            block_cache_capacity_bytes: self.storage.database.caches.capacities().iter().sum(),
            filter_hits: ticker(Ticker::BloomFilterUseful),
            filter_misses: ticker(Ticker::BloomFilterFullPositive)
                .saturating_sub(ticker(Ticker::BloomFilterFullTruePositive)),
            stall: Duration::from_micros(ticker(Ticker::StallMicros)),
            stall_events: load(&self.storage.database.events.stalls),
            corrupt_compactions: load(&self.storage.database.events.corrupt_compactions),
            throttled: Duration::from_micros(load(&self.storage.stats.throttled_micros)),
            wal_bytes: ticker(Ticker::WalFileBytes),
            prefetched_bytes: prefetch.prefetched_bytes,
            prefetch_used_bytes: prefetch.used_bytes,
            prefetch_enabled: prefetch.enabled,
            heat_bytes: self.placer.heat.memory_bytes() + self.placer.heat.placement.memory_bytes(),
            policy_generation: self.placer.policy.load().generation,
            moves_running: self.mover.control.running(),
            last_classified: self.mover.classified_at.lock().map(|at| now.saturating_sub(at)),
        }
    }

    fn tier_reports(&self, now: Duration) -> Vec<TierReport> {
        let load = |tier: usize| self.storage.tiers[tier].stats.reads.sum();
        let all_reads: u64 = (0..self.storage.tiers.len()).map(load).sum();
        // The counters are read first, so that the records include every counted put.
        let changes = self.storage.stats.changed_records();
        let records: Vec<u64> = (0..self.storage.tiers.len())
            .map(|tier| self.storage.database.records(tier, self.may_be_drained(tier)))
            .collect();
        let keys = self.mover.live_keys.lock().estimate(&records, changes);
        let report = |tier: usize| {
            let state = &self.storage.tiers[tier];
            let settings = state.settings();
            let used_bytes = self.storage.database.tier_bytes(tier);
            let stored = self.storage.database.file_bytes(tier);
            let logical_in_files = self.storage.database.raw_file_bytes(tier);
            let compression_ratio = if stored == 0 { 0.0 } else { logical_in_files as f64 / stored as f64 };
            let buffers = self.storage.database.property(tier, "rocksdb.cur-size-all-mem-tables");
            let reads = load(tier);
            TierReport {
                name: state.name().to_owned(),
                id: state.id(),
                rank: state.identity.rank,
                medium: state.identity.medium,
                capacity_bytes: self.storage.space.capacity(tier, settings.size_bytes, used_bytes),
                used_bytes,
                logical_bytes: logical_in_files + buffers,
                keys: keys[tier],
                reads,
                read_share: if all_reads == 0 { 0.0 } else { reads as f64 / all_reads as f64 },
                read_latency: state.stats.latency(now),
                compression_ratio,
                under_reserve: self.storage.space.under_reserve(tier),
                backlog: self.storage.backlog(tier),
                damage: self.storage.database.damage(tier),
                settings: (*settings).clone(),
            }
        };
        (0..self.storage.tiers.len()).map(report).collect()
    }

    /// The operator removes a tier once a Migration has left it without keys. Up to 1 GiB of its files may await compaction then.
    fn may_be_drained(&self, tier: usize) -> bool {
        let mut moves = self.storage.stats.moves().into_iter();
        self.storage.tiers[tier].is_leaving()
            || moves.any(|(key, _)| key.from == tier && key.to > tier && key.reason == MoveReason::Manual)
    }

    fn lsm_stats(&self, tier: usize) -> LsmStats {
        let state = &self.storage.tiers[tier];
        let jobs = self.storage.database.events.jobs.of(&state.identity.column_family());
        let files = |level| self.storage.database.property(tier, &format!("rocksdb.num-files-at-level{level}"));
        LsmStats {
            tier: state.name().to_owned(),
            files_per_level: (0..LEVELS).map(files).collect(),
            sst_bytes: self.storage.database.file_bytes(tier),
            flushes: jobs.flushes,
            compactions: jobs.compactions,
        }
    }

    fn move_totals(&self) -> Vec<MoveTotal> {
        let name = |tier: usize| self.storage.tiers[tier].name().to_owned();
        self.storage
            .stats
            .moves()
            .into_iter()
            .map(|(key, count)| MoveTotal {
                from: name(key.from),
                to: name(key.to),
                reason: key.reason,
                moves: count.moves,
                records: count.records,
                bytes: count.bytes,
            })
            .collect()
    }

    /// RocksDB's own statistics and ours, as text for a person.
    pub(crate) fn print_stats(&self) -> String {
        use std::fmt::Write as _;
        let mut text = String::new();
        let stats = self.stats();
        // Writing to a String cannot fail.
        let _ = writeln!(text, "{stats:#?}");
        for tier in 0..self.storage.tiers.len() {
            let _ = writeln!(text, "\n== tier {} ==", self.storage.tiers[tier].name());
            if let Ok(Some(lines)) =
                self.storage.database.raw().property_value_cf(self.storage.database.tier(tier), "rocksdb.cfstats")
            {
                text.push_str(&lines);
            }
        }
        if let Some(lines) = self.storage.database.options().get_statistics() {
            let _ = writeln!(text, "\n== RocksDB ==\n{lines}");
        }
        text
    }
}
