//! The records that a cluster must hold, and their comparison with what it serves.

use std::collections::BTreeMap;
use std::fmt;

use anyhow::{Context, Result, bail, ensure};
use base64::prelude::{BASE64_STANDARD, Engine};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use thermocline_harness::{Cluster, stdout_of, until};

/// The exit code of `thermoctl` for a key without a record.
const NOT_FOUND: i32 = 3;
/// Its exit code for a write with an unknown outcome. A leader change during a client's first write causes it.
pub(crate) const OUTCOME_UNKNOWN: i32 = 7;

/// A key or a value. It is Base64 in JSON.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(into = "String", try_from = "String")]
pub(crate) struct Bytes(pub(crate) Vec<u8>);

impl Bytes {
    pub(crate) fn base64(&self) -> String {
        BASE64_STANDARD.encode(&self.0)
    }

    /// The field `name` or `nameBase64` of a record that `thermoctl` printed.
    fn field(record: &Value, name: &str) -> Result<Self> {
        match (&record[name], &record[format!("{name}Base64")]) {
            (Value::String(text), _) => Ok(Self(text.clone().into_bytes())),
            (_, Value::String(encoded)) => Ok(encoded.clone().try_into()?),
            _ => bail!("a record has no {name}: {record}"),
        }
    }
}

impl From<Bytes> for String {
    fn from(bytes: Bytes) -> Self {
        bytes.base64()
    }
}

impl TryFrom<String> for Bytes {
    type Error = base64::DecodeError;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        BASE64_STANDARD.decode(text).map(Self)
    }
}

impl fmt::Debug for Bytes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "\"{}\" ({} bytes)", self.0[..self.0.len().min(80)].escape_ascii(), self.0.len())
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Record {
    pub(crate) value: Bytes,
    pub(crate) version: u64,
}

impl Record {
    fn parse(record: &Value) -> Result<Self> {
        let version = record["version"].as_u64().context("a record has no version")?;
        Ok(Self { value: Bytes::field(record, "value")?, version })
    }
}

/// A key that stands for a group of keys with the same history.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Probe {
    pub(crate) key: Bytes,
    /// `TIER KIND` of each of its entries, fastest tier first, as the release stored them.
    pub(crate) entries: Vec<String>,
}

/// The records that a cluster must hold.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct Expected {
    /// `None` for a deleted key.
    pub(crate) records: BTreeMap<Bytes, Option<Record>>,
    pub(crate) probes: Vec<Probe>,
}

impl Expected {
    /// Compares a scan with the expected keys, values and versions, and does the same for point reads of the probes. The scan leaves
    /// out the keys of a [`Load`](crate::Load).
    pub fn check_records(&self, cluster: &Cluster) -> Result<()> {
        let mut found = scan(cluster)?;
        found.retain(|key, _| !crate::load::owns(&key.0));
        for (key, record) in &self.records {
            let found = found.remove(key);
            ensure!(found == *record, "a scan finds {found:?} under {key:?}, not {record:?}");
        }
        ensure!(found.is_empty(), "a scan returned unexpected records: {found:?}");
        for Probe { key, .. } in &self.probes {
            let (found, record) = (read(cluster, "get", key)?, self.records.get(key).cloned().flatten());
            let found = if found.is_null() { None } else { Some(Record::parse(&found)?) };
            ensure!(found == record, "a get finds {found:?} under {key:?}, not {record:?}");
        }
        Ok(())
    }

    /// Checks that the newest entry of each live probe is in the tier where the release put it. Older entries and tombstones may
    /// have been reclaimed.
    pub fn check_tiers(&self, cluster: &Cluster) -> Result<()> {
        for probe in self.probes.iter().filter(|probe| self.records.get(&probe.key).is_some_and(Option::is_some)) {
            let found = entries(cluster, &probe.key)?;
            ensure!(found.first() == probe.entries.first(), "{probe:?} now has the entries {found:?}");
        }
        Ok(())
    }

    /// Overwrites or re-creates every second probe, and deletes the others. Every version must be above the key's last one.
    pub fn rewrite_probes(&mut self, cluster: &Cluster) -> Result<()> {
        for (index, Probe { key, .. }) in self.probes.iter().enumerate() {
            let old = self.records.get(key).cloned().flatten().map(|record| record.version);
            let (encoded, value) = (key.base64(), Bytes(format!("rewritten {index}").into_bytes()));
            let new = if index % 2 == 0 {
                let written = write(cluster, &["put", "--base64", &encoded, &value.base64()])?;
                let version = written["version"].as_u64().context("a put has no version")?;
                ensure!(Some(version) > old, "the version of {key:?} went from {old:?} to {version}");
                Some(Record { value, version })
            } else {
                write(cluster, &["del", "--base64", &encoded])?;
                None
            };
            self.records.insert(key.clone(), new);
        }
        Ok(())
    }
}

/// All records of a cluster.
pub(crate) fn scan(cluster: &Cluster) -> Result<BTreeMap<Bytes, Record>> {
    let mut records = BTreeMap::new();
    for line in stdout_of(&mut cluster.thermoctl(&["scan"]))?.lines() {
        let record: Value = serde_json::from_str(line)?;
        let key = Bytes::field(&record, "key")?;
        ensure!(records.last_key_value().is_none_or(|(last, _)| *last < key), "a scan has {key:?} out of order");
        records.insert(key, Record::parse(&record)?);
    }
    Ok(records)
}

/// `TIER KIND` of each entry of a key on its leader, fastest tier first.
pub(crate) fn entries(cluster: &Cluster, key: &Bytes) -> Result<Vec<String>> {
    let explained = read(cluster, "explain", key)?;
    let copies = explained["copies"].as_array().context("`thermoctl explain` printed no copies")?;
    let entry = |copy: &Value| Some(format!("{} {}", copy["tier"].as_str()?, copy["kind"].as_str()?));
    copies.iter().map(entry).collect::<Option<_>>().context("a copy has no tier or no kind")
}

/// Runs a write, and repeats it while its outcome is unknown.
fn write(cluster: &Cluster, arguments: &[&str]) -> Result<Value> {
    let output = until("the outcome of a write is known", || {
        let output = cluster.thermoctl(arguments).output()?;
        ensure!(output.status.code() != Some(OUTCOME_UNKNOWN), "{output:?}");
        Ok(output)
    })?;
    ensure!(output.status.success(), "{arguments:?}: {output:?}");
    Ok(serde_json::from_slice(&output.stdout)?)
}

/// Runs a command on a key that may have no record. `Null` if it printed nothing.
fn read(cluster: &Cluster, command: &str, key: &Bytes) -> Result<Value> {
    let output = cluster.thermoctl(&[command, "--base64", &key.base64()]).output()?;
    let stderr = String::from_utf8_lossy(&output.stderr);
    ensure!(matches!(output.status.code(), Some(0 | NOT_FOUND)), "{command} {key:?}: {}: {stderr}", output.status);
    Ok(if output.stdout.is_empty() { Value::Null } else { serde_json::from_slice(&output.stdout)? })
}
