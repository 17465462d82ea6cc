//! The function libraries. Function names are unique across them, so all are one record, which changes by compare-and-set. Its value is
//! the payload of `FUNCTION DUMP`.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;
use thermocline_lua::Function;
use thermocline_structures::{Entry, Kind, keys, rdb};

use crate::Frontend;
use crate::error::{Error, Result};
use crate::parser::MAX_ARGUMENT_BYTES;

const RECORD: &[u8] = b"f";
const MAX_ATTEMPTS: usize = 32;

pub(crate) struct Library {
    pub(crate) name: String,
    pub(crate) source: Bytes,
    pub(crate) functions: Vec<Function>,
}

/// Libraries by name.
#[derive(Clone, Default)]
pub(crate) struct Libraries(pub(crate) BTreeMap<String, Arc<Library>>);

impl Libraries {
    pub(crate) fn functions(&self) -> impl Iterator<Item = (&Library, &Function)> {
        self.0.values().flat_map(|library| library.functions.iter().map(move |function| (&**library, function)))
    }

    pub(crate) fn dump(&self) -> Bytes {
        rdb::dump_libraries(&self.0.values().map(|library| library.source.clone()).collect::<Vec<_>>())
    }

    /// The record, if the libraries can be stored together. `None` if there are none.
    fn to_record(&self) -> Result<Option<Entry>> {
        let (mut names, value) = (BTreeSet::new(), self.dump());
        if let Some((_, twin)) = self.functions().find(|(_, function)| !names.insert(function.name.to_lowercase())) {
            return Err(format!("ERR Function {} already exists", twin.name).into());
        }
        if value.len() > MAX_ARGUMENT_BYTES {
            return Err(Error::fixed("ERR the libraries together exceed the limit of 8 MiB"));
        }
        Ok((!self.0.is_empty()).then_some(Entry { value, version: 0, expires_at_ms: 0, kind: Kind::Plain }))
    }
}

/// The libraries at a version of their record.
#[derive(Default)]
pub(crate) struct Snapshot {
    version: Option<u64>,
    pub(crate) libraries: Libraries,
}

#[derive(Default)]
pub(crate) struct LibraryCache(Mutex<Arc<Snapshot>>);

impl Frontend {
    /// The current libraries. It checks the record's version each time, so that a replaced function stops running on all nodes at once.
    pub(crate) async fn libraries(&self) -> Result<Arc<Snapshot>> {
        let versions = self.storage.versions(vec![keys::system(RECORD)]).await?;
        let cached = Arc::clone(&self.libraries.0.lock());
        if versions.first().is_some_and(|(_, version)| *version == cached.version) {
            return Ok(cached);
        }
        let snapshot = Arc::new(match self.storage.peek(keys::system(RECORD)).await? {
            Some(Entry { value, version, .. }) => {
                Snapshot { version: Some(version), libraries: self.parse_libraries(&value).await? }
            }
            None => Snapshot::default(),
        });
        *self.libraries.0.lock() = Arc::clone(&snapshot);
        Ok(snapshot)
    }

    pub(crate) async fn parse_libraries(&self, payload: &[u8]) -> Result<Libraries> {
        const MALFORMED: Error = Error::fixed("ERR DUMP payload version or checksum are wrong");
        let mut libraries = Libraries::default();
        for source in rdb::parse_libraries(payload).ok_or(MALFORMED)? {
            let library = self.parse_library(source).await?;
            if let Some(twin) = libraries.0.insert(library.name.clone(), library) {
                return Err(format!("ERR Library '{}' already exists", twin.name).into());
            }
        }
        Ok(libraries)
    }

    pub(crate) async fn parse_library(&self, source: Bytes) -> Result<Arc<Library>> {
        let cached = Arc::clone(&self.libraries.0.lock());
        if let Some(known) = cached.libraries.0.values().find(|library| library.source == source) {
            return Ok(Arc::clone(known));
        }
        let thermocline_lua::Library { name, functions, .. } = self.compile(&source, thermocline_lua::library).await?;
        Ok(Arc::new(Library { name, source, functions }))
    }

    /// Applies a change atomically. It calls `change` again after a conflict.
    pub(crate) async fn update_libraries(&self, change: impl Fn(&mut Libraries) -> Result<()>) -> Result<()> {
        for _ in 0..MAX_ATTEMPTS {
            let (current, key) = (self.libraries().await?, keys::system(RECORD));
            let mut libraries = current.libraries.clone();
            change(&mut libraries)?;
            if self.storage.commit(vec![(key.clone(), current.version)], vec![(key, libraries.to_record()?)]).await? {
                return Ok(());
            }
        }
        Err(Error::fixed("TRYAGAIN other clients kept changing the libraries; nothing was written"))
    }

    /// Does not read the record, so it also replaces a damaged one.
    pub(crate) async fn replace_libraries(&self, libraries: &Libraries) -> Result<()> {
        self.storage.commit(Vec::new(), vec![(keys::system(RECORD), libraries.to_record()?)]).await?;
        Ok(())
    }
}
