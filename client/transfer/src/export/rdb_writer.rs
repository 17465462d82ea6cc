//! Writes exported records as the keys and function libraries of an RDB file.

use std::{
    fs::File,
    io::{self, BufWriter, Seek, Write},
};

use bytes::Bytes;
use tempfile::SpooledTempFile;
use thermocline_client::DisplayKey;
use thermocline_proto::v1::{CollectionElement, TypedRecord, ValueType};
use thermocline_structures::{
    keys::{self, Listed},
    portable::{Element, Type},
    rdb::{self, Encoding, FileWriter, KeyHeader, Libraries, Version},
};

use super::{large_string::StringReader, live_source::Exported};
use crate::{
    error::TransferError,
    import::key_label,
    spool::{Spool, value_type},
    tally::Tally,
};

const BUFFER_BYTES: usize = 256 << 10;
/// The size from which the encoding of a stream goes to a temporary file.
const SCRATCH_BYTES: usize = 4 << 20;
const TEMPORARY: &str = "the temporary file in $TMPDIR, which --rdb-for avoids,";

/// How the file gets a header whose version depends on all of its keys.
enum Header {
    /// The target determines it.
    Fixed,
    Overwritten,
    /// It is overwritten in a temporary file, which is then copied to this output that cannot seek.
    Deferred(File),
}

enum Value {
    String(TypedRecord),
    Collection(Box<Spool>),
}

impl Value {
    fn head(&self) -> &TypedRecord {
        match self {
            Self::String(record) => record,
            Self::Collection(spool) => spool.head(),
        }
    }
}

pub(super) struct RdbWriter {
    file: FileWriter<BufWriter<File>>,
    header: Header,
    /// The output in messages.
    what: String,
    /// A key that is stored under the hash of its name, with its database. The next record holds the name.
    unnamed: Option<(u8, Value)>,
    tally: Tally,
}

impl RdbWriter {
    /// Without a `target`, the file gets the oldest version that holds its keys.
    pub(super) fn new(
        output: File,
        can_seek: bool,
        target: Option<Version>,
        what: String,
        tally: Tally,
    ) -> Result<Self, TransferError> {
        let (file, header) = match target {
            Some(_) => (Ok(output), Header::Fixed),
            None if can_seek => (Ok(output), Header::Overwritten),
            None => (tempfile::tempfile(), Header::Deferred(output)),
        };
        match file.and_then(|file| FileWriter::new(BufWriter::with_capacity(BUFFER_BYTES, file), target)) {
            Ok(file) => Ok(Self { file, header, what, unnamed: None, tally }),
            Err(source) => Err(failed(header.file_name(&what), &tally, source)),
        }
    }

    /// Writes a record, or reports that it is skipped. Records must come in key order.
    pub(super) fn write(&mut self, exported: Exported) -> Result<(), TransferError> {
        let written = match exported {
            Exported::Record(record) => self.write_stored(Value::String(record)),
            Exported::Collection(spool) => self.write_stored(Value::Collection(spool)),
            Exported::Unreadable { key, reason } => {
                self.tally.skip(DisplayKey(&key), reason);
                Ok(())
            }
        };
        written.map_err(|source| failed(self.header.file_name(&self.what), &self.tally, source))
    }

    /// Ends the file, and returns its version.
    pub(super) fn finish(self) -> Result<Version, TransferError> {
        let Self { file, header, what, unnamed, tally } = self;
        if let Some((_, value)) = unnamed {
            skip_unnamed(&value, &tally);
        }
        let (mut file, version) =
            end_file(file, &header).map_err(|source| failed(header.file_name(&what), &tally, source))?;
        if let Header::Deferred(mut output) = header {
            let copied = file.rewind().and_then(|()| io::copy(&mut file, &mut output));
            copied.map_err(|source| failed(&what, &tally, source))?;
        }
        Ok(version)
    }

    fn write_stored(&mut self, value: Value) -> io::Result<()> {
        let TypedRecord { key, value: stored, .. } = value.head().clone();
        if let Some((database, unnamed)) = self.unnamed.take() {
            if keys::name_record(&unnamed.head().key).is_some_and(|name_record| name_record == key) {
                return self.write_named(database, &stored, unnamed);
            }
            skip_unnamed(&unnamed, &self.tally);
        }
        match keys::listed(&key) {
            Listed::Name(database, name) => return self.write_named(database, &name, value),
            Listed::Hashed(database) => self.unnamed = Some((database, value)),
            Listed::Internal if key == Libraries::key() => return self.write_libraries(&stored),
            // An RDB file holds neither cached scripts nor settings. The name of a missing key is no data.
            Listed::Internal if key.starts_with(&keys::system(b"")) || keys::is_hashed(&key) => {}
            Listed::Internal => skip_reserved(&key, &self.tally),
        }
        Ok(())
    }

    fn write_named(&mut self, database: u8, name: &Bytes, value: Value) -> io::Result<()> {
        // A gRPC client can store a second key with this name, and a server refuses a file in which a name repeats.
        if keys::stored(database, name) != value.head().key {
            skip_reserved(&value.head().key, &self.tally);
            return Ok(());
        }
        let key = KeyHeader { database, name, expires_at_ms: value.head().expires_at_ms };
        let refusal = match value {
            Value::String(record) => self.file.string(key, record.value.len() as u64, &record.value[..]).map(|()| None),
            Value::Collection(spool) => self.write_collection(key, *spool),
        };
        match refusal? {
            Some(reason) => self.tally.skip(key_label(database.into(), name), reason),
            None => self.tally.copied(1),
        }
        Ok(())
    }

    /// Returns the reason if it writes nothing.
    fn write_collection(&mut self, key: KeyHeader<'_>, spool: Spool) -> io::Result<Option<&'static str>> {
        let (of, length) = (spool.head().r#type(), spool.head().length);
        if of == ValueType::LargeString {
            let (bytes, length) = StringReader::new(spool.into_elements()?)?;
            return self.file.string(key, length, bytes).map(|()| None);
        }
        let types = [Type::Hash, Type::Set, Type::SortedSet, Type::List];
        let encoding = types.into_iter().find(|listed| value_type(*listed) == of).and_then(Encoding::of);
        let encoding = if spool.has_field_ttls() { Some(self.file.field_ttl_encoding()) } else { encoding };
        let elements = spool.into_elements()?.map(|element| element.map(portable));
        if let Some(encoding) = encoding {
            return self.file.collection(key, encoding, length, elements).map(|()| None);
        }
        match rdb::encode_stream(elements, || SpooledTempFile::new(SCRATCH_BYTES)) {
            Ok(stream) if self.file.can_hold(stream.version) => self.file.stream(key, stream).map(|()| None),
            Ok(_) => Ok(Some("versions of Redis disagree on the encoding of a value of 16,378 or 2,097,146 bytes")),
            Err(rdb::Error::Io(error)) => Err(error),
            Err(_) => Ok(Some("its records are corrupt or incomplete")),
        }
    }

    fn write_libraries(&mut self, record: &[u8]) -> io::Result<()> {
        let Some(sources) = rdb::parse_libraries(record) else {
            self.tally.skip("the function libraries", "their record is corrupt");
            return Ok(());
        };
        sources.iter().try_for_each(|source| self.file.library(source))
    }
}

impl Header {
    /// The file that receives the keys, in messages.
    const fn file_name<'a>(&self, output: &'a str) -> &'a str {
        if matches!(self, Self::Deferred(_)) { TEMPORARY } else { output }
    }
}

fn end_file(writer: FileWriter<BufWriter<File>>, header: &Header) -> io::Result<(File, Version)> {
    let (buffered, version) = writer.finish()?;
    let mut file = buffered.into_inner().map_err(io::IntoInnerError::into_error)?;
    if !matches!(header, Header::Fixed) {
        file.rewind()?;
        file.write_all(version.header())?;
    }
    Ok((file, version))
}

fn portable(CollectionElement { name, value, score, expires_at_ms }: CollectionElement) -> Element {
    Element { name, value, score, expires_at_ms }
}

fn skip_unnamed(value: &Value, tally: &Tally) {
    let reason = "the record with its name is missing, probably because the key was deleted during the export";
    tally.skip(DisplayKey(&value.head().key), reason);
}

fn skip_reserved(key: &[u8], tally: &Tally) {
    tally.skip(DisplayKey(key), "no Redis key is stored under this reserved key; JSON Lines keeps it");
}

fn failed(what: &str, tally: &Tally, source: io::Error) -> TransferError {
    TransferError::Output { what: what.to_owned(), records: tally.counts().records, source }
}

#[cfg(test)]
#[path = "rdb_writer_test.rs"]
mod tests;
