//! Packing records into the files of an export: SST files of plain values, one open for each tier, then heat and manifest.

use std::collections::VecDeque;

use xxhash_rust::xxh3::Xxh3;

use super::export::ExportPart;
use super::hash::RangeHasher;
use super::manifest::{ExportFile, ExportManifest, FILE, FORMAT, HEAT_FILE};
use crate::aside::yield_after;
use crate::error::Result;
use crate::format::keys;
use crate::format::record::{self, RecordKind, RecordRef};
use crate::quarantine::Entry;
use crate::range::KeyRange;
use crate::read::Reader;
use crate::rocks::{PART_BYTES, REPETITION_SAMPLE_BYTES, TableStream, is_repetitive};

/// A file is ended after so many bytes of records, as the largest of a tier's own.
const FILE_BYTES: u64 = 64 << 20;
/// Bounds a sample whose values are much shorter than their keys.
const MAX_SAMPLE_BYTES: usize = 128 << 10;

/// An export as far as it is.
pub(super) struct Packing {
    range: KeyRange,
    lost: Vec<Entry>,
    /// By tier.
    open: Vec<Option<Table>>,
    /// By tier. Empty while the tier has an open table.
    samples: Vec<Sample>,
    /// Those that have ended and of which something is left.
    ended: VecDeque<Table>,
    files: Vec<ExportFile>,
    hasher: RangeHasher,
    highest_version: u64,
    tables_begun: u64,
    buffer: Vec<u8>,
    stage: Stage,
}

/// What comes next, after the parts of tables.
enum Stage {
    Records,
    /// All records were read.
    Ending,
    /// What is left of heat and manifest.
    Ended(VecDeque<ExportPart>),
}

/// A file of one tier.
struct Table {
    stream: TableStream,
    file: ExportFile,
    record_bytes: u64,
    checksum: Xxh3,
}

/// The first records of a table, which decide its compression.
#[derive(Default)]
struct Sample {
    /// Data keys and encoded records.
    records: Vec<(Vec<u8>, Vec<u8>)>,
    record_bytes: usize,
    payload_bytes: usize,
}

impl Packing {
    pub(super) fn new(reader: &Reader, range: KeyRange) -> Self {
        Self {
            range,
            lost: Vec::new(),
            open: reader.storage.tiers.iter().map(|_| None).collect(),
            samples: reader.storage.tiers.iter().map(|_| Sample::default()).collect(),
            ended: VecDeque::new(),
            files: Vec::new(),
            hasher: RangeHasher::default(),
            highest_version: 0,
            tables_begun: 0,
            buffer: Vec::new(),
            stage: Stage::Records,
        }
    }

    /// Lists ranges in quarantine in the manifest.
    pub(super) fn with_lost(self, lost: &[Entry]) -> Self {
        Self { lost: lost.to_vec(), ..self }
    }

    pub(super) const fn has_lost(&self) -> bool {
        !self.lost.is_empty()
    }

    /// Calls `feed` until there is a part; `None` after the manifest. `feed` [adds](Self::add) a record, or returns `None` at the end.
    pub(super) fn next_part(
        &mut self,
        reader: &Reader,
        mut feed: impl FnMut(&mut Self) -> Result<Option<()>>,
    ) -> Result<Option<ExportPart>> {
        loop {
            if let Some(part) = self.part_of_a_table()? {
                return Ok(Some(part));
            }
            match &mut self.stage {
                Stage::Records => {
                    if feed(self)?.is_none() {
                        self.end_tables(reader)?;
                    }
                }
                Stage::Ending => self.stage = Stage::Ended(self.last_parts(reader)?),
                Stage::Ended(parts) => return Ok(parts.pop_front()),
            }
        }
    }

    fn part_of_a_table(&mut self) -> Result<Option<ExportPart>> {
        while let Some(table) = self.ended.front_mut() {
            if let Some(part) = table.take()? {
                return Ok(Some(part));
            }
            self.files.push(ExportFile { checksum: table.checksum.digest(), ..table.file.clone() });
            self.ended.pop_front();
        }
        self.open.iter_mut().flatten().find_map(|table| table.take().transpose()).transpose()
    }

    fn end_tables(&mut self, reader: &Reader) -> Result<()> {
        self.stage = Stage::Ending;
        (0..self.open.len()).try_for_each(|tier| {
            self.begin_table(reader, tier)?;
            self.end_table(tier)
        })
    }

    pub(super) fn add(&mut self, reader: &Reader, data_key: &[u8], record: RecordRef<'_>, tier: usize) -> Result<()> {
        let RecordRef { kind, version, attributes, payload } = record;
        yield_after(data_key.len() + payload.len());
        if kind == RecordKind::Tombstone {
            return Ok(());
        }
        self.hasher.add(keys::decode(data_key).unwrap_or(data_key), version, attributes, payload);
        self.highest_version = self.highest_version.max(version);
        record::encode_with(RecordKind::Value, version, attributes, payload, &mut self.buffer);
        if let Some(table) = &mut self.open[tier] {
            table.put(data_key, &self.buffer)?;
            return if table.record_bytes >= FILE_BYTES { self.end_table(tier) } else { Ok(()) };
        }
        let sample = &mut self.samples[tier];
        sample.record_bytes += data_key.len() + self.buffer.len();
        sample.payload_bytes += payload.len();
        sample.records.push((data_key.to_vec(), std::mem::take(&mut self.buffer)));
        let is_full = sample.payload_bytes >= REPETITION_SAMPLE_BYTES || sample.record_bytes >= MAX_SAMPLE_BYTES;
        if is_full { self.begin_table(reader, tier) } else { Ok(()) }
    }

    /// Opens a table with the tier's sample, if it has one.
    fn begin_table(&mut self, reader: &Reader, tier: usize) -> Result<()> {
        let sample = std::mem::take(&mut self.samples[tier]);
        if !sample.records.is_empty() {
            self.tables_begun += 1;
            self.open[tier] = Some(Table::begin(reader, tier, self.tables_begun, &sample)?);
        }
        Ok(())
    }

    fn end_table(&mut self, tier: usize) -> Result<()> {
        if let Some(mut table) = self.open[tier].take() {
            table.stream.end()?;
            self.ended.push_back(table);
        }
        Ok(())
    }

    fn last_parts(&self, reader: &Reader) -> Result<VecDeque<ExportPart>> {
        let manifest = ExportManifest {
            format: FORMAT,
            range: self.range.clone(),
            files: self.files.clone(),
            logical_hash: self.hasher.finish(),
            highest_version: self.highest_version,
        };
        let manifest = manifest.encode(&self.lost)?;
        let part = |file: &str, offset, content: Vec<u8>| ExportPart {
            file: file.to_owned(),
            offset,
            content: content.into(),
        };
        let heat = reader.placer.heat.export(&self.range);
        let heat = heat.chunks(PART_BYTES as usize).zip(0..);
        let heat = heat.map(|(content, number)| part(HEAT_FILE, number * PART_BYTES, content.to_vec()));
        Ok(heat.chain([part(FILE, 0, manifest)]).collect())
    }
}

impl Table {
    fn begin(reader: &Reader, tier: usize, number: u64, sample: &Sample) -> Result<Self> {
        let rank = reader.storage.tiers[tier].identity.rank;
        let file = ExportFile { name: format!("{rank:04}-{number:012}.sst"), rank, records: 0, bytes: 0, checksum: 0 };
        let payloads = sample.records.iter().filter_map(|(_, encoded)| Some(record::decode(encoded).ok()?.payload));
        let database = &reader.storage.database;
        let options = if is_repetitive(payloads) { database.export_options(tier) } else { database.fast_options(tier) };
        let mut table = Self { stream: TableStream::begin(&options)?, file, record_bytes: 0, checksum: Xxh3::new() };
        sample.records.iter().try_for_each(|(data_key, encoded)| table.put(data_key, encoded))?;
        Ok(table)
    }

    fn put(&mut self, data_key: &[u8], encoded: &[u8]) -> Result<()> {
        self.stream.put(data_key, encoded)?;
        self.file.records += 1;
        self.record_bytes += (data_key.len() + encoded.len()) as u64;
        Ok(())
    }

    fn take(&mut self) -> Result<Option<ExportPart>> {
        let Some((offset, content)) = self.stream.take()? else { return Ok(None) };
        self.checksum.update(&content);
        self.file.bytes += content.len() as u64;
        Ok(Some(ExportPart { file: self.file.name.clone(), offset, content }))
    }
}
