//! Keys of a second Redis database. They are stored under mapped names in the last shard, and gRPC readers must not see them.

use anyhow::{Context, Result, bail};
use rand_chacha::ChaCha8Rng;
use thermocline_harness::Cluster;
use tokio::runtime::Handle;

use crate::contents::{Clients, Contents, Edit, Kind, Type, Value};

const DATABASE: u8 = 15;

pub(super) struct MappedKeys {
    clients: Clients,
    contents: Contents,
    /// Whether the trimmed collections have their bounds, which an import drops.
    has_bounds: bool,
}

impl MappedKeys {
    pub(super) fn connect(cluster: &Cluster, runtime: &Handle) -> Result<Self> {
        Ok(Self {
            clients: Clients::in_database(cluster, runtime, DATABASE)?,
            contents: Contents::new(),
            has_bounds: false,
        })
    }

    /// Creates or edits an empty key, one that database 0 has too, a large string, and two that are stored under their hashes.
    pub(super) fn mutate(&mut self, random: &mut ChaCha8Rng) -> Result<()> {
        for (key, kind) in [
            (String::new(), Kind::Large(Type::Stream)),
            ("a/String".to_owned(), Kind::String),
            ("large".to_owned(), Kind::LargeString),
            ("h".repeat(5000), Kind::Large(Type::Hash)),
            ("s".repeat(5000), Kind::ExpiringString),
        ] {
            if let Some(entry) = self.contents.get_mut(&key) {
                let edit = Edit::generate(entry, random);
                self.clients.edit(&key, entry, &edit)?;
            } else {
                let entry = kind.generate(0, random);
                self.clients.write(&key, &entry)?;
                self.contents.insert(key, entry);
            }
        }
        self.mutate_trimmed(random)
    }

    /// Creates or edits a list and a stream that are trimmed by their bounds.
    fn mutate_trimmed(&mut self, random: &mut ChaCha8Rng) -> Result<()> {
        for of in [Type::List, Type::Stream] {
            let key = format!("trimmed {}", of.name());
            if let Some(entry) = self.contents.get_mut(&key).filter(|_| self.has_bounds) {
                let edit = Edit::generate(entry, random);
                self.clients.edit(&key, entry, &edit)?;
            } else {
                let entry = Kind::Large(of).generate(0, random);
                let Value::Collection(_, items) = &entry.value else { bail!("{entry:?} is no collection") };
                self.clients.write_trimmed(&key, of, items)?;
                self.contents.insert(key, entry);
            }
        }
        self.has_bounds = true;
        Ok(())
    }

    /// The model keeps the keys, so the caller must restore them.
    pub(super) fn delete_from_cluster(&mut self) -> Result<()> {
        self.has_bounds = false;
        self.contents.keys().try_for_each(|key| self.clients.delete(key))
    }

    pub(super) fn check(&self) -> Result<()> {
        self.clients.check_redis(&self.contents).with_context(|| format!("in database {DATABASE}"))
    }
}
