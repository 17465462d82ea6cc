//! An RDB file as a source. It yields stored keys for gRPC, so the cluster needs no Redis listener.

mod libraries;
mod replica;

use std::{
    fs::File,
    io::{BufReader, Read},
    sync::Arc,
};

use bytes::Bytes;
use thermocline_client::Client;
use thermocline_proto::v1::{CollectionElement, TypedRecord, ValueType};
use thermocline_structures::{
    keys,
    portable::Element,
    rdb::{self, FileReader, Key, Record, Value},
};

use self::libraries::PendingLibraries;
pub(super) use self::replica::{Loaded, Replica};
use super::{
    pipeline::{Entry, Import, Source},
    records::{Content, write_batch},
    redis_keys::{checked_database, key_label, prefixed_name},
    store_sink::StoreSink,
};
use crate::{
    error::{Stop, TransferError},
    input::{Input, SourcePosition},
    parse::Mark,
    spool::{Spool, value_type},
};

const SLOT_IMPORT: &str = "the server was receiving hash slots from another node, so their keys may be stale; \
    import that node afterwards, or save again after the migration";

/// Reads the file up to its checksum, and writes nothing.
pub fn verify_rdb(import: &Import, input: Input) -> Result<(), TransferError> {
    let corrupt = |cause| TransferError::Corrupt { cause: Box::new(cause) };
    let mut reader = Reader::open(import, input, 0).map_err(corrupt)?;
    while reader.next(&mut |_, _| Ok(())).map_err(corrupt)?.is_some() {}
    Ok(())
}

/// Writes the keys and function libraries of the file. An interruption is no error.
pub async fn import_rdb(import: &Import, input: Input, client: Client) -> Result<(), TransferError> {
    let now_ms = (import.clock)();
    let copied = async { copy(import, Reader::open(import, input, now_ms)?, client, now_ms, None).await.map(drop) };
    match Box::pin(copied).await {
        Err(Stop::Rdb { .. }) if import.interrupt.asked() => Ok(()),
        copied => copied.map_err(|cause| import.incomplete(cause)),
    }
}

/// Writes the keys of a primary's snapshot. Returns the database in which its replication stream starts.
pub(super) async fn load_snapshot(
    import: &Import,
    file: File,
    client: Client,
    replica: &mut dyn Replica,
) -> Result<u64, Stop> {
    copy(import, Reader::new(import, Box::new(file), SourcePosition::default(), 0)?, client, 0, Some(replica)).await
}

async fn copy(
    import: &Import,
    reader: Reader<'_>,
    client: Client,
    now_ms: u64,
    replica: Option<&mut (dyn Replica + '_)>,
) -> Result<u64, Stop> {
    // Stopping at an unknown outcome would protect no key, because the next run writes all of them again.
    let sink = Arc::new(StoreSink::new(client.clone(), import.patience, import.interrupt.clone()).sole_writer().bulk());
    let (libraries, replica) = (PendingLibraries::new(client, &import.tally), replica.map(|replica| replica as _));
    let mut source = RdbSource { import, reader, sink: &sink, libraries, replica, now_ms, expired: 0 };
    import.copy(&mut source, Arc::clone(&sink)).await?;
    source.libraries.store().await;
    if source.expired > 0 {
        import.tally.warn(&format!("keys that have expired, and were left out: {}", source.expired));
    }
    Ok(source.reader.file.stream_database())
}

/// Reports its progress, ends at an interruption, and adds the offset to errors.
struct Reader<'a> {
    import: &'a Import,
    file: FileReader<BufReader<Box<dyn Read>>>,
    position: SourcePosition,
}

impl<'a> Reader<'a> {
    fn open(import: &'a Import, Input { content, position, .. }: Input, now_ms: u64) -> Result<Self, Stop> {
        Self::new(import, content.into_bytes(), position, now_ms)
    }

    fn new(import: &'a Import, bytes: Box<dyn Read>, position: SourcePosition, now_ms: u64) -> Result<Self, Stop> {
        let file = FileReader::new(BufReader::new(bytes), now_ms);
        Ok(Self { import, file: file.map_err(|source| Stop::Rdb { offset: 0, source })?, position })
    }

    fn next(&mut self, sink: rdb::Sink<'_>) -> Result<Option<Record>, Stop> {
        if self.import.interrupt.asked() {
            return Ok(None);
        }
        self.import.tally.observer.read(self.position.bytes());
        self.file.next_record(sink).map_err(|source| Stop::Rdb { offset: self.file.offset(), source })
    }
}

struct RdbSource<'a> {
    import: &'a Import,
    reader: Reader<'a>,
    sink: &'a StoreSink,
    libraries: PendingLibraries<'a>,
    replica: Option<&'a mut dyn Replica>,
    now_ms: u64,
    expired: u64,
}

impl Source for RdbSource<'_> {
    type Content = Content;

    async fn next_entry(&mut self) -> Result<Option<Entry<Content>>, Stop> {
        loop {
            let (mut elements, mut deadlines) = (None, Vec::new());
            let earliest_ms = self.replica.as_ref().map_or(0, |replica| replica.earliest_deadline_ms());
            let is_replica = self.replica.is_some();
            let record = self.reader.next(&mut |_, mut element| {
                if is_replica && element.expires_at_ms != 0 {
                    // A slice would keep all of its listpack in memory.
                    deadlines.push((Some(Bytes::copy_from_slice(&element.name)), element.expires_at_ms));
                    element.expires_at_ms = element.expires_at_ms.max(earliest_ms);
                }
                Ok(spool(&mut elements, element)?)
            });
            match record? {
                Some(Record::Key(mut key)) => {
                    if let Some(replica) = &self.replica {
                        let Some(database) = replica.database(key.database) else { continue };
                        deadlines.extend(key.expires_at_ms.map(|at_ms| (None, at_ms.max(1))));
                        (key.database, key.expires_at_ms) =
                            (database, key.expires_at_ms.map(|at_ms| at_ms.max(earliest_ms)));
                    }
                    let database = checked_database(key.database);
                    let Some((name, content)) = self.convert(key, elements)? else { continue };
                    if let (Some(replica), Ok(database)) = (&mut self.replica, database) {
                        replica.record(Loaded { database, name: name.clone(), deadlines, earliest_ms })?;
                    }
                    self.write_name(name, content.head()).await?;
                    return Ok(Some(content.into_entry()));
                }
                Some(Record::Library(source)) => match &mut self.replica {
                    Some(replica) => replica.add_library(source),
                    None => self.libraries.push(source),
                },
                Some(Record::ModuleData(name)) => {
                    self.import.tally.skip(format_args!("the global data of {name}"), "modules are not supported");
                }
                Some(Record::SlotImport) => self.import.tally.alter(SLOT_IMPORT),
                None => return Ok(None),
            }
        }
    }

    fn acknowledge(&mut self, entries: u64, _end: Mark) -> Result<(), Stop> {
        self.import.tally.copied(entries);
        Ok(())
    }
}

impl RdbSource<'_> {
    /// The key's name in the cluster and its record, unless it is left out.
    fn convert(&mut self, key: Key, elements: Option<Spool>) -> Result<Option<(Bytes, Content)>, Stop> {
        let (tally, label) = (&self.import.tally, || key_label(key.database, &key.name));
        let place = checked_database(key.database).and_then(|database| {
            let name = Bytes::from(prefixed_name(&self.import.prefix, &key.name)?);
            Ok((keys::stored(database, &name), name))
        });
        let report_dropped = || {
            key.dropped.iter().for_each(|dropped| tally.alter(format_args!("{} loses {dropped}", label())));
        };
        let expires_at_ms = key.expires_at_ms.unwrap_or(0);
        let record =
            |key, of: ValueType| TypedRecord { key, r#type: of.into(), expires_at_ms, ..TypedRecord::default() };
        match (place, key.value, elements) {
            _ if key.expires_at_ms.is_some_and(|at_ms| at_ms <= self.now_ms) => self.expired += 1,
            (Err(reason), ..) => tally.skip(label(), reason),
            (_, Value::Unsupported(reason), _) => tally.skip(label(), reason),
            // All fields of a hash have expired.
            (_, Value::Collection { .. }, None) => self.expired += 1,
            (Ok((stored, name)), Value::String(value), _) => {
                report_dropped();
                return Ok(Some((name, Content::string(TypedRecord { value, ..record(stored, ValueType::String) })?)));
            }
            (Ok((stored, name)), Value::Collection { of }, Some(elements)) => {
                report_dropped();
                let spool = Box::new(elements.with_head(record(stored, value_type(of))));
                let content =
                    if spool.fits_one_request() { Content::Small(spool.into_record()?) } else { Content::Large(spool) };
                return Ok(Some((name, content)));
            }
        }
        Ok(None)
    }

    /// Writes the name of a hashed key first, so that no listing finds the key without it.
    async fn write_name(&self, name: Bytes, of: &TypedRecord) -> Result<(), Stop> {
        let Some(key) = keys::name_record(&of.key) else { return Ok(()) };
        let (r#type, expires_at_ms) = (ValueType::String.into(), of.expires_at_ms);
        let record = TypedRecord { key, value: name, r#type, expires_at_ms, ..TypedRecord::default() };
        let written = Box::pin(write_batch(self.sink, vec![record])).await;
        written.map_err(|error| Stop::Store { line: 0, source: Box::new(error) })
    }
}

fn spool(elements: &mut Option<Spool>, Element { name, value, score, expires_at_ms }: Element) -> std::io::Result<()> {
    let spool = match elements {
        Some(spool) => spool,
        None => elements.insert(Spool::new(TypedRecord::default())?),
    };
    spool.append(&[CollectionElement { name, value, score, expires_at_ms }])
}
