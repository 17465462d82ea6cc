//! Objects of the auxiliary kinds, as files `KIND.NAME.yaml`. They have their own directory, which earlier builds ignore.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

use jiff::Timestamp;
use serde_json::{Value, json};
use thermocline_crds::{Auxiliary, AuxiliaryKind, validate};

use super::layout::{Layout, write_in_one_step};
use super::object_store::StoreError;
use crate::home::Change;

/// The auxiliary objects of a local cluster.
#[derive(Debug)]
pub struct AuxiliaryStore {
    directory: PathBuf,
    clock: fn() -> Timestamp,
}

impl AuxiliaryStore {
    /// The objects in a state directory. `clock` gives their creation times.
    #[must_use]
    pub fn new(layout: &Layout, clock: fn() -> Timestamp) -> Self {
        Self { directory: layout.objects().join("auxiliary"), clock }
    }

    /// Every object, by kind and name.
    pub fn list(&self) -> Result<Vec<Auxiliary>, StoreError> {
        let mut objects = Vec::new();
        let entries = unless_missing(fs::read_dir(&self.directory)).map_err(failed("read", &self.directory))?;
        for entry in entries.into_iter().flatten() {
            let path = entry.map_err(failed("read", &self.directory))?.path();
            if path.extension().is_some_and(|extension| extension == "yaml") {
                objects.extend(read(&path).map_err(failed("read", &path))?);
            }
        }
        objects.sort_by_cached_key(|object| (object.kind(), object.name().to_owned()));
        Ok(objects)
    }

    /// Refuses objects that [`apply`](Self::apply) should not be given. `cluster` is the name of the StorageCluster.
    pub fn check(&self, objects: &[Auxiliary], cluster: Option<&str>) -> Result<(), StoreError> {
        let (existing, mut refusals) = (self.list()?, Vec::new());
        for (index, new) in objects.iter().enumerate() {
            let (kind, name) = (new.kind(), new.name());
            let is_same = |other: &&Auxiliary| (other.kind(), other.name()) == (kind, name);
            if objects[..index].iter().any(|other| is_same(&other)) {
                refusals.push(format!("{kind}/{name}: appears twice in the manifests; remove the duplicate"));
            } else if let Some(old) = existing.iter().find(is_same) {
                refusals.extend(validate::auxiliary_update(old, new).iter().map(ToString::to_string));
            } else if cluster != Some(new.cluster()) {
                refusals.push(format!("{kind}/{name}: spec.cluster: no StorageCluster {:?}", new.cluster()));
            }
        }
        if refusals.is_empty() { Ok(()) } else { Err(StoreError::Refused(refusals)) }
    }

    /// Creates an object, or changes its spec, labels and annotations.
    pub fn apply(&self, object: &Auxiliary) -> Result<Change, StoreError> {
        self.update(object, |old, new| {
            let now = (self.clock)();
            let uid = format!("{}-{:x}", object.name(), now.as_nanosecond());
            let metadata = json!({"name": object.name(), "uid": uid, "creationTimestamp": now});
            let mut merged = old.unwrap_or_else(|| json!({"kind": new["kind"], "metadata": metadata}));
            if merged["spec"] != new["spec"] {
                merged["metadata"]["generation"] = (merged["metadata"]["generation"].as_i64().unwrap_or(0) + 1).into();
                merged["spec"] = new["spec"].clone();
            }
            for field in ["labels", "annotations"] {
                merged["metadata"][field] = new["metadata"][field].clone();
            }
            Some(merged)
        })
    }

    /// Replaces the status, unless the object has been deleted or re-created.
    pub(super) fn write_status(&self, object: &Auxiliary) -> Result<(), StoreError> {
        let with_status = |old: Option<Value>, new: &Value| {
            let mut merged = old.filter(|old| old["metadata"]["uid"] == new["metadata"]["uid"])?;
            merged["status"] = new["status"].clone();
            Some(merged)
        };
        self.update(object, with_status).map(drop)
    }

    /// Deletes an object, and returns whether it existed.
    pub fn delete(&self, kind: AuxiliaryKind, name: &str) -> Result<bool, StoreError> {
        let path = self.path(kind, name);
        let removed = self.lock().and_then(|_lock| unless_missing(fs::remove_file(&path)));
        Ok(removed.map_err(failed("remove", &path))?.is_some())
    }

    /// `merge` gets the stored and the given object, and returns the one to store.
    fn update(
        &self,
        object: &Auxiliary,
        merge: impl FnOnce(Option<Value>, &Value) -> Option<Value>,
    ) -> Result<Change, StoreError> {
        let path = self.path(object.kind(), object.name());
        let write = || {
            let _lock = self.lock()?;
            let old = read(&path)?;
            let merged = merge(old.as_ref().map(serde_json::to_value).transpose()?, &serde_json::to_value(object)?);
            let merged: Option<Auxiliary> = merged.map(serde_json::from_value).transpose()?;
            let Some(merged) = merged.filter(|merged| Some(merged) != old.as_ref()) else {
                return Ok(Change::Unchanged);
            };
            write_in_one_step(&path, serde_yaml::to_string(&merged).map_err(io::Error::other)?.as_bytes())?;
            Ok(if old.is_some() { Change::Configured } else { Change::Created })
        };
        write().map_err(failed("write", &path))
    }

    fn path(&self, kind: AuxiliaryKind, name: &str) -> PathBuf {
        self.directory.join(format!("{}.{name}.yaml", kind.as_str().to_lowercase()))
    }

    fn lock(&self) -> io::Result<File> {
        fs::create_dir_all(&self.directory)?;
        let lock = File::open(&self.directory)?;
        lock.lock().map(|()| lock)
    }
}

fn read(path: &Path) -> io::Result<Option<Auxiliary>> {
    unless_missing(fs::read(path))?.map(|text| serde_yaml::from_slice(&text).map_err(io::Error::other)).transpose()
}

fn unless_missing<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        other => other.map(Some),
    }
}

fn failed(attempt: &'static str, path: &Path) -> impl FnOnce(io::Error) -> StoreError {
    move |source| StoreError::Io { attempt, path: path.to_owned(), source }
}
