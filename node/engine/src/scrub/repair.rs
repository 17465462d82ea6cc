//! Gets rid of a damaged SST file, by the first of these steps that works:
//!
//! 1. RocksDB rewrites the file. That succeeds if it does not need the bad blocks, or has them in a cache.
//! 2. A small metadata block with one wrong byte is corrected. RocksDB could not read any of the file otherwise.
//!    For the same reason, a bad filter partition is replaced with one that matches every key.
//! 3. The keys of the bad blocks go into quarantine, the blocks are overwritten with empty ones, and RocksDB rewrites the file.
//!
//! A crash between any two effects leaves at most a range in quarantine whose blocks the next scrub finds again.

use std::collections::BTreeSet;
use std::fs::File;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use rocksdb::{ErrorKind, ReadOptions};

use super::direct_file::DirectFile;
use super::table_format::{BlockKind, Checksums, DataBlock, Extent, Footer, Properties};
use super::verify::{BadBlock, Findings, verify};
use super::{FileDamage, Scrubber};
use crate::error::{EngineError, IoContext, Result, chain};
use crate::format::{keys, record};
use crate::quarantine::{Entry, LostRange, Outdated};
use crate::range::KeyRange;
use crate::rocks::{SstFile, is_unreadable, open_unless_linked};

/// The search for a wrong byte takes 255 checksums for each byte. At this size, it mistakes other damage for one wrong byte in about
/// one of 4000 blocks.
const MAX_CORRECTED_BYTES: usize = 4096;
/// More ranges of one file are joined into one.
const MAX_RANGES: usize = 16;
/// A rewrite waits this often for a compaction that holds the file.
const BUSY_ATTEMPTS: u32 = 50;
const BUSY_PAUSE: Duration = Duration::from_millis(100);

impl Scrubber {
    pub(crate) fn scrub_file(&self, file: &SstFile, pace: &mut dyn FnMut(u64) -> bool) -> Result<Option<FileDamage>> {
        let findings = match verify(&file.path, file.bytes, pace) {
            Ok(findings) if findings.bad.is_empty() => return Ok(None),
            Err(EngineError::Cancelled) => return Err(EngineError::Cancelled),
            // A replaced file is truncated or deleted.
            _ if self.live(file)?.is_none() => return Ok(None),
            findings => findings?,
        };
        let mut quarantined = self.quarantined.lock();
        if self.live(file)?.is_none() {
            return Ok(None);
        }
        let tier = file.tier.map_or("meta", |tier| self.storage.tiers[tier].name()).to_owned();
        let (found, lost) = (describe(&findings.bad), Vec::new());
        let mut damage = FileDamage { file: file.clone(), tier, found, lost, remains: None, is_beyond_repair: false };
        damage.remains = self.remove_damage(findings, &mut damage, &mut quarantined).err().map(|error| chain(&error));
        if damage.remains.is_none() {
            quarantined.retain(|(number, _)| *number != file.number);
        }
        Ok(Some(damage))
    }

    fn remove_damage(
        &self,
        mut findings: Findings,
        damage: &mut FileDamage,
        quarantined: &mut BTreeSet<(u64, u64)>,
    ) -> Result<()> {
        let file = &damage.file;
        let failure = loop {
            let Err(failure) = self.rewrite(file) else { return Ok(()) };
            if !correct(&file.path, &findings)? {
                break failure;
            }
            findings = verify(&file.path, file.bytes, &mut |_| !self.storage.is_closing())?;
        };
        let is_needed = matches!(&failure, EngineError::Rocks { source, .. } if is_unreadable(source));
        let (Some(tier), Some(range), Some(checksums), Some(properties)) =
            (file.tier, &file.range, findings.checksums, &findings.properties)
        else {
            damage.is_beyond_repair = is_needed;
            return Err(failure);
        };
        // A bad metadata block costs all keys of the file, so only a failed read of it justifies that.
        let bad: Vec<&BadBlock> = findings
            .bad
            .iter()
            .filter(|block| block.kind == BlockKind::Data || (is_needed && !block.kind.is_filter()))
            .collect();
        if bad.is_empty() {
            return Err(failure);
        }
        if bad.iter().any(|block| !quarantined.contains(&(file.number, block.extent.offset))) {
            let ranges = lost_ranges(range, &findings.data, &bad);
            let name = file.path.file_name().unwrap_or_default().to_string_lossy();
            let entry = |range: &KeyRange| {
                let lost = LostRange { range: range.clone(), tier: damage.tier.clone(), file: name.to_string() };
                // If they cannot be listed, no record in the range is trusted.
                Entry::new(lost, self.outdated_records(tier, properties, range).unwrap_or(Outdated::UpTo(u64::MAX)))
            };
            self.storage.quarantine.add(&self.storage.database, &ranges.iter().map(entry).collect::<Vec<_>>())?;
            quarantined.extend(bad.iter().map(|block| (file.number, block.extent.offset)));
            damage.lost = ranges;
        }
        let mut blocks: Vec<_> = bad.iter().map(|block| (block.kind, block.extent)).collect();
        if bad.iter().any(|block| block.kind == BlockKind::Dictionary) {
            blocks.extend(findings.data.iter().map(|block| (BlockKind::Data, block.extent)));
        }
        empty_blocks(&file.path, checksums, blocks)?;
        // The file is intact now, and any later compaction replaces it.
        if let Err(error) = self.rewrite(file) {
            tracing::debug!(error = chain(&error), "a file without its corrupt blocks was not rewritten");
        }
        Ok(())
    }

    /// The records in `range` that reads would find, or could come to find, in place of those in a file's bad blocks.
    fn outdated_records(&self, tier: usize, file: &Properties, range: &KeyRange) -> Result<Outdated> {
        let (snapshot, mut outdated) = (self.storage.database.raw().snapshot(), Outdated::Keys(Vec::new()));
        // What a read finds while the bad blocks are still there. Bloom filters keep most keys away from them.
        let newest = |data_key: &[u8]| {
            for tier in 0..self.storage.tiers.len() {
                let mut options = ReadOptions::default();
                options.fill_cache(false);
                if let Some(found) =
                    snapshot.get_pinned_cf_opt(self.storage.database.tier(tier), data_key, options).ok()?
                {
                    return Some(record::decode(&found).ok()?.version);
                }
            }
            None
        };
        for tier in tier..self.storage.tiers.len() {
            let (mut options, (start, end), file) = (ReadOptions::default(), keys::bounds(range), file.clone());
            options.set_iterate_range(start..end);
            options.fill_cache(false);
            options.set_table_filter(move |table| {
                table.orig_file_number() != file.original_number || table.db_session_id() != file.session
            });
            let mut records = snapshot.raw_iterator_cf_opt(self.storage.database.tier(tier), options);
            records.seek_to_first();
            while let Some((data_key, value)) = records.item() {
                let key = keys::decode(data_key).unwrap_or(data_key);
                let version =
                    record::decode(value).map_err(|error| self.storage.corrupt(tier, key, error.to_string()))?.version;
                if newest(data_key).is_none_or(|newest| version < newest) {
                    outdated.add(key, version);
                }
                records.next();
            }
            records.status().map_err(|error| self.storage.read_error(tier, range.start(), error))?;
        }
        Ok(outdated)
    }

    /// Has RocksDB replace a file. Nothing if it has done so already.
    fn rewrite(&self, file: &SstFile) -> Result<()> {
        let mut attempts = 0;
        loop {
            self.storage.check_open()?;
            let Some(file) = self.live(file)? else { return Ok(()) };
            let Err(error) = self.storage.database.rewrite_file(&file) else { return Ok(()) };
            let is_busy = match &error {
                EngineError::Rocks { source, .. } => {
                    matches!(source.kind(), ErrorKind::Aborted | ErrorKind::InvalidArgument)
                }
                other => matches!(other, EngineError::RangeHeld { .. }),
            };
            attempts += 1;
            if !is_busy || attempts == BUSY_ATTEMPTS {
                return Err(error);
            }
            self.storage.environment.clock.sleep(BUSY_PAUSE);
        }
    }

    /// The file at its current level.
    fn live(&self, file: &SstFile) -> Result<Option<SstFile>> {
        Ok(self.storage.database.sst_files()?.into_iter().find(|live| live.number == file.number))
    }
}

fn describe(bad: &[BadBlock]) -> String {
    let Some((first, others)) = bad.split_first() else { return String::new() };
    let problem = if first.bytes.is_empty() { "cannot be read" } else { "fails its checksum" };
    let more = if others.is_empty() { String::new() } else { format!(", and {} more blocks are bad", others.len()) };
    format!("the {} at offset {} {problem}{more}", first.kind.name(), first.extent.offset)
}

/// The keys that the bad blocks of a file with this range may have held or deleted.
fn lost_ranges(file: &KeyRange, data: &[DataBlock], bad: &[&BadBlock]) -> Vec<KeyRange> {
    if bad.iter().any(|block| block.kind != BlockKind::Data) {
        return vec![file.clone()];
    }
    let offsets: BTreeSet<u64> = bad.iter().map(|block| block.extent.offset).collect();
    let (mut ranges, mut start) = (Vec::<KeyRange>::new(), Vec::new());
    for block in data {
        let last = keys::decode(&block.last);
        let end = last.map(|last| [last, &[0]].concat());
        if offsets.contains(&block.extent.offset) {
            let range = KeyRange::new(start, end.clone().unwrap_or_default()).and_then(|own| own.intersection(file));
            let range = range.unwrap_or_else(|| file.clone());
            match ranges.last_mut().filter(|before| before.end().is_none_or(|end| range.start() <= end)) {
                Some(before) => *before = before.hull(&range),
                None => ranges.push(range),
            }
        }
        start = if block.shares_last { last.map(<[u8]>::to_vec) } else { end }.unwrap_or_default();
    }
    if ranges.len() > MAX_RANGES {
        return ranges.into_iter().reduce(|all, range| all.hull(&range)).into_iter().collect();
    }
    ranges
}

pub(super) fn empty_blocks(path: &Path, checksums: Checksums, mut blocks: Vec<(BlockKind, Extent)>) -> Result<()> {
    // The other link's store has no quarantine, and would lack the records in silence.
    let Some(file) = open_unless_linked(path).on("open", path)? else {
        let reason = format!("a checkpoint has a hard link to {}; delete that checkpoint", path.display());
        return Err(EngineError::Invalid(reason));
    };
    blocks.sort_unstable_by_key(|(_, extent)| extent.offset);
    blocks.dedup();
    // Neighbours are written together: a partial write of a bad sector would have to read it first.
    for run in blocks.chunk_by(|(_, before), (_, after)| before.end() == after.offset) {
        let bytes: Vec<u8> = run.iter().flat_map(|(kind, extent)| checksums.empty_block(*kind, *extent)).collect();
        file.write_all_at(&bytes, run[0].1.offset).on("overwrite the corrupt blocks of", path)?;
    }
    file.sync_data().on("sync", path)
}

/// Corrects the filter partitions, or one small metadata block that has one wrong byte. Returns whether it has.
fn correct(path: &Path, findings: &Findings) -> Result<bool> {
    let partitions = findings.bad.iter().filter(|block| block.kind == BlockKind::FilterPartition);
    let partitions: Vec<_> = partitions.map(|block| (block.kind, block.extent)).collect();
    if let (Some(checksums), Some(&(_, first))) = (findings.checksums, partitions.first()) {
        empty_blocks(path, checksums, partitions)?;
        let written = DirectFile::open(path).and_then(|file| file.read(first.offset, first.length));
        return Ok(checksums.is_intact(first.offset, &written.on("read", path)?));
    }
    let is_small = |block: &&BadBlock| {
        block.kind != BlockKind::Data && !block.kind.is_filter() && block.bytes.len() <= MAX_CORRECTED_BYTES
    };
    for BadBlock { kind, extent, bytes } in findings.bad.iter().filter(is_small) {
        let is_intact = |bytes: &[u8]| match kind {
            BlockKind::Footer => Footer::decode(extent.offset, bytes).is_some(),
            _ => findings.checksums.is_some_and(|checksums| checksums.is_intact(extent.offset, bytes)),
        };
        if let Some((index, byte)) = only_correction(bytes.clone(), is_intact) {
            let file = File::options().write(true).open(path).on("open", path)?;
            let offset = extent.offset + index as u64;
            file.write_all_at(&[byte], offset).and_then(|()| file.sync_data()).on("correct a byte of", path)?;
            return Ok(DirectFile::open(path).and_then(|file| file.read(offset, 1)).on("read", path)? == [byte]);
        }
    }
    Ok(false)
}

/// The position and value of the byte that makes a block intact, if there is exactly one.
fn only_correction(mut block: Vec<u8>, is_intact: impl Fn(&[u8]) -> bool) -> Option<(usize, u8)> {
    let mut found = Vec::new();
    for index in 0..block.len() {
        let stored = block[index];
        for byte in (0..=u8::MAX).filter(|byte| *byte != stored) {
            block[index] = byte;
            found.extend(is_intact(&block).then_some((index, byte)));
        }
        block[index] = stored;
    }
    found.pop().filter(|_| found.is_empty())
}

/// Corrects the file that keeps RocksDB from opening, if one wrong byte is the reason. `directories` hold the store's SST files.
/// Returns whether another attempt may succeed.
pub(crate) fn correct_named_file(error: &rocksdb::Error, directories: impl Iterator<Item = PathBuf>) -> bool {
    let Some(number) = crate::rocks::file_number_in(error.as_ref()).filter(|_| is_unreadable(error)) else {
        return false;
    };
    directories.map(|directory| directory.join(format!("{number:06}.sst"))).any(|path| {
        let findings = path.metadata().on("stat", &path).and_then(|file| verify(&path, file.len(), &mut |_| true));
        let is_corrected = findings.and_then(|findings| correct(&path, &findings)).unwrap_or(false);
        if is_corrected {
            tracing::warn!(file = %path.display(), "corrected a wrong byte in the metadata of an SST file");
        }
        is_corrected
    })
}
