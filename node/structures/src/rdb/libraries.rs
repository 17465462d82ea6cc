//! Adds imported function libraries to the record that holds all libraries, whose value is a payload of `FUNCTION DUMP`.

use std::collections::BTreeMap;

use bytes::Bytes;
use thermocline_lua::Function;

use super::{dump_libraries, parse_libraries};

/// Libraries that load, and whose function names are distinct.
#[derive(Debug, Default)]
pub struct Libraries(BTreeMap<String, (Bytes, Vec<Function>)>);

impl Libraries {
    /// The key of the record.
    pub fn key() -> Bytes {
        crate::keys::system(b"f")
    }

    /// `None` if the record is corrupt.
    pub fn decode(record: &[u8]) -> Option<Self> {
        let mut libraries = Self::default();
        parse_libraries(record)?.into_iter().try_for_each(|source| libraries.replace(source)).ok()?;
        Some(libraries)
    }

    /// Adds a library as `FUNCTION LOAD REPLACE` does, or returns that command's error text.
    pub fn replace(&mut self, source: Bytes) -> Result<(), String> {
        let added = thermocline_lua::library(&source)?;
        let mut others =
            self.0.iter().filter(|(name, _)| **name != added.name).flat_map(|(_, (_, functions))| functions);
        if let Some(twin) =
            others.find(|other| added.functions.iter().any(|own| own.name.eq_ignore_ascii_case(&other.name)))
        {
            return Err(format!("ERR Function {} already exists", twin.name));
        }
        self.0.insert(added.name, (source, added.functions));
        Ok(())
    }

    /// The value of the record.
    pub fn encode(self) -> Bytes {
        dump_libraries(&self.0.into_values().map(|(source, _)| source).collect::<Vec<_>>())
    }
}
