//! Writes typed records. Whole values and first parts are one update. A later part of a collection is a Redis program.
//!
//! Elements cannot be staged out of sight, because the sweeper deletes those without a head. An incomplete collection has a short TTL
//! instead, so an import that dies leaves none behind.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use thermocline_kv::range::COLLECTION_TYPES;
use thermocline_kv::{Isolation, incomplete};
use thermocline_proto::replica::v1 as wire;
use thermocline_proto::{EXPIRING_HASH_TYPE, FIRST_OWN_KEY, v1};
use thermocline_shard::operation::{Change, Update, plain};
use thermocline_shard::program::change_of;
use thermocline_structures::field_expiry::completed;
use thermocline_structures::portable::{self, Element, Head, Type};
use thermocline_structures::{Program, Protocol, keys, string};
use tonic::Status;

use crate::owned_range::printable;
use crate::service::kv::{ShardPlane, request_id, with_routes};
use crate::service::{Rejection, limits, status};
use crate::telemetry::chain;

/// The stored records of one request, each with [`CHANGE_OVERHEAD_BYTES`].
const MAX_CHANGE_BYTES: usize = 32 << 20;
const CHANGE_OVERHEAD_BYTES: usize = 96;

pub(super) struct Importer<'a> {
    pub(super) plane: &'a Arc<ShardPlane>,
    pub(super) random: fn() -> u64,
}

impl Importer<'_> {
    /// Returns the length of the last record's collection.
    pub(super) async fn import(&self, request: v1::ImportRequest, is_bulk: bool) -> Result<u64, Status> {
        let v1::ImportRequest { header, mut records } = request;
        unmark_hashes(&mut records)?;
        check(&records)?;
        if records.iter().any(|record| record.r#type() == v1::ValueType::Stream || record.key.starts_with(keys::PREFIX))
        {
            self.plane.store.require_v2_programs().await?;
        }
        if records.iter().any(|record| has_deadlines(record) || is_large_string(record)) {
            self.plane.store.require_v3_programs().await?;
        }
        if let Some(part) = records.pop_if(|record| record.offset > 0) {
            return if is_large_string(&part) { self.extend_string(part).await } else { self.extend(part).await };
        }
        // Later parts read what the first one wrote.
        let bulk = is_bulk && !records.iter().any(|record| record.more);
        let mut placed = Vec::with_capacity(records.len());
        for record in records {
            placed.push((self.shard_end(&record).await?, record));
        }
        let (random, provisional) = (self.random, self.provisional_expiry());
        let computed = self.plane.local.requests.run(0, None, move || changes_of(placed, provisional, random)).await;
        let (length, changes) = computed.map_err(|error| status::of_admission(&error))??;
        let changes = changes.into_iter().map(|change| Change { bulk, ..change }).collect();
        self.plane.store.update(Update { changes, ..Update::default() }, request_id(header.as_ref())?).await?;
        Ok(length)
    }

    /// The expiry of an incomplete collection. Only key eviction needs the mark, which depends on this node's clock.
    fn provisional_expiry(&self) -> v1::Expiry {
        let cluster = &self.plane.cluster;
        if cluster.book.prefixes.load().has_eviction() {
            v1::Expiry { ttl_ms: 0, at_ms: incomplete::marked_deadline(cluster.host.now_millis()) }
        } else {
            v1::Expiry { ttl_ms: incomplete::TTL_MS, at_ms: 0 }
        }
    }

    fn renewal(&self, key: &Bytes) -> Vec<Bytes> {
        let (command, ms) = match self.provisional_expiry() {
            v1::Expiry { ttl_ms: 0, at_ms } => ("PEXPIREAT", at_ms),
            v1::Expiry { ttl_ms, .. } => ("PEXPIRE", ttl_ms),
        };
        vec![command.into(), key.clone(), ms.to_string().into()]
    }

    /// A collection's elements must stay in the shard of its head.
    async fn shard_end(&self, record: &v1::TypedRecord) -> Result<Bytes, Status> {
        if record.r#type() == v1::ValueType::String {
            return Ok(Bytes::new());
        }
        let route = self.plane.cluster.router.owner(&record.key).await;
        route.map(|route| route.end).map_err(|error| with_routes(Status::unavailable(chain(&error)), Vec::new()))
    }

    /// Adds a later part. Programs are not deduplicated, so the collection's length shows whether an earlier attempt took effect.
    async fn extend(&self, part: v1::TypedRecord) -> Result<u64, Status> {
        let (key, (head, version)) = (&part.key, self.stored_head(&part).await?);
        let (of, stored) = (head.of(), head.element_count());
        let length = match progress(of, stored, part.offset, part.elements.len() as u64) {
            Progress::Conflict => return Err(changed(key)),
            Progress::Added => stored,
            Progress::Pending => {
                let elements = part.elements.iter().cloned().map(element);
                let add = if head.has_deadlines() || has_deadlines(&part) {
                    portable::load_command(key, elements)
                } else {
                    portable::add_command(key, of, elements)
                };
                let replies = self.run_at(key, version, &[add, self.renewal(key)]).await?;
                portable::length_after(of, stored, &replies).map_err(|cause| invalid(key, &cause))?
            }
        };
        if !part.more {
            self.finish(&part, length).await?;
        }
        Ok(length)
    }

    /// Adds a later part of a large string. Writing its elements twice is harmless.
    async fn extend_string(&self, part: v1::TypedRecord) -> Result<u64, Status> {
        let (key, (len, version)) = (&part.key, self.stored_string(&part).await?);
        let commands = string::portable::write_commands(key, len, part.elements.iter().cloned().map(element));
        let mut commands = commands.map_err(|cause| invalid(key, &cause))?;
        commands.push(self.renewal(key));
        let replies = self.run_at(key, version, &commands).await?;
        string::portable::check_replies(&replies).map_err(|cause| invalid(key, &cause))?;
        if !part.more {
            self.set_final_expiry(&part, self.stored_string(&part).await?.1, false).await?;
        }
        Ok(part.offset + part.elements.len() as u64)
    }

    /// The length and the version of a part's large string. It has a TTL until the first attempt of its last part.
    async fn stored_string(&self, part: &v1::TypedRecord) -> Result<(usize, u64), Status> {
        let stored = self.plane.store.get(part.key.clone()).await?;
        let stored = stored.filter(|stored| stored.r#type() == v1::RecordType::Collection);
        let stored = stored.filter(|stored| stored.expires_at_ms != 0 || !part.more);
        let found = stored.and_then(|stored| Some((string::Head::decode(&stored.value)?, stored.version)));
        let found = found.filter(|(head, _)| head.is_large()).map(|(head, version)| (head.length(), version));
        found.ok_or_else(|| changed(&part.key))
    }

    /// Sets the final expiry. It needs its own program, because the commands after a failed one still run.
    async fn finish(&self, part: &v1::TypedRecord, length: u64) -> Result<(), Status> {
        let (key, (head, version)) = (&part.key, self.stored_head(part).await?);
        if head.element_count() != length {
            return Err(changed(key));
        }
        self.set_final_expiry(part, version, head.has_deadlines()).await
    }

    async fn set_final_expiry(&self, part: &v1::TypedRecord, version: u64, has_deadlines: bool) -> Result<(), Status> {
        let key = &part.key;
        let command: Vec<Bytes> = match part.expires_at_ms {
            0 => vec!["PERSIST".into(), key.clone()],
            at_ms => vec!["PEXPIREAT".into(), key.clone(), at_ms.to_string().into()],
        };
        let end_of_load = has_deadlines.then(|| portable::load_command(key, []));
        let commands: Vec<_> = [command].into_iter().chain(end_of_load).collect();
        let reply = self.run_at(key, version, &commands).await?;
        match reply.strip_prefix(b"-") {
            Some(error) => Err(invalid(key, String::from_utf8_lossy(error).lines().next().unwrap_or_default())),
            None => Ok(()),
        }
    }

    /// The head of a part's collection, and its version.
    async fn stored_head(&self, part: &v1::TypedRecord) -> Result<(Head, u64), Status> {
        let stored = self.plane.store.get(part.key.clone()).await?;
        let stored = stored.filter(|stored| stored.r#type() == v1::RecordType::Collection);
        let found = stored.and_then(|stored| Some((Head::parse(stored.value)?, stored.version)));
        found.filter(|(head, _)| Some(head.of()) == collection_type(part)).ok_or_else(|| changed(&part.key))
    }

    /// Runs commands if the key still has this version, and returns their replies.
    async fn run_at(&self, key: &Bytes, version: u64, commands: &[Vec<Bytes>]) -> Result<Bytes, Status> {
        let mut program = Program::new(Protocol::Resp2, (self.random)());
        program.watch(key.clone(), Some(version));
        commands.iter().for_each(|command| program.push(command));
        let program = wire::Program { keys: vec![key.clone()], code: program.encode(), ..wire::Program::default() };
        let replies = self.plane.store.run(program, Isolation::Atomic).await?;
        let replies = replies.filter(|replies| !replies.is_empty());
        replies.ok_or_else(|| Status::unavailable("the collection changed during the write; try again"))
    }
}

#[derive(Debug, PartialEq, Eq)]
enum Progress {
    Pending,
    Added,
    Conflict,
}

/// Judges a part of `elements` at `offset` by the stored length. Adding a member twice is harmless, except in a list.
fn progress(of: Type, stored: u64, offset: u64, elements: u64) -> Progress {
    match stored.checked_sub(offset) {
        Some(0) => Progress::Pending,
        Some(added) if of == Type::List && added == elements => Progress::Added,
        Some(added) if of != Type::List && added <= elements => Progress::Pending,
        _ => Progress::Conflict,
    }
}

/// Gives the records of [`EXPIRING_HASH_TYPE`] their real type.
fn unmark_hashes(records: &mut [v1::TypedRecord]) -> Result<(), Status> {
    for record in records.iter_mut().filter(|record| record.r#type == EXPIRING_HASH_TYPE) {
        if !has_deadlines(record) {
            return Err(invalid(&record.key, "an edge has dropped the TTLs of its fields; upgrade the edges"));
        }
        record.r#type = v1::ValueType::Hash.into();
    }
    Ok(())
}

fn check(records: &[v1::TypedRecord]) -> Result<(), Status> {
    if records.is_empty() {
        return Err(Status::invalid_argument("records must not be empty"));
    }
    for record in records {
        limits::key("records.key", &record.key)?;
        limits::value("records.value", &record.value)?;
        if record.key >= FIRST_OWN_KEY {
            return Err(Rejection::OwnKey { field: "records.key".to_owned() }.into());
        }
        let is_part = record.more || record.offset > 0;
        let latest_ms =
            record.elements.iter().map(|element| element.expires_at_ms).fold(record.expires_at_ms, u64::max);
        let cause = match record.r#type() {
            _ if i64::try_from(latest_ms).is_err() => "expires_at_ms must be under 2^63",
            of if of != v1::ValueType::Hash && has_deadlines(record) => "only the elements of a hash can expire",
            v1::ValueType::Unspecified => "its type is missing or unknown",
            v1::ValueType::String if is_part || !record.elements.is_empty() => "a string has no elements or parts",
            v1::ValueType::String => continue,
            _ if record.elements.is_empty() || !record.value.is_empty() => "a collection has elements, and no value",
            _ if is_part && records.len() > 1 => "a part of a collection must be alone in its request",
            _ => continue,
        };
        return Err(invalid(&record.key, cause));
    }
    Ok(())
}

/// The length of the last collection, and the changes that replace the keys. Each record comes with the end of its shard.
fn changes_of(
    records: Vec<(Bytes, v1::TypedRecord)>,
    provisional: v1::Expiry,
    random: fn() -> u64,
) -> Result<(u64, Vec<Change>), Status> {
    let (mut changes, mut length, mut bytes) = (BTreeMap::new(), 0, 0);
    for (shard_end, record) in records {
        let mut at_ms = record.expires_at_ms;
        let (of, is_large_string, key) = (collection_type(&record), is_large_string(&record), record.key);
        let stored: Vec<Change> = if let Some(of) = of {
            let created = portable::create(&key, of, record.elements.into_iter().map(element), random(), &shard_end);
            let (count, mut entries) = created.map_err(|cause| invalid(&key, &cause))?;
            length = count;
            if let Some((_, head)) = entries.iter_mut().find(|(stored, _)| *stored == key && !record.more) {
                *head = completed(head.clone(), at_ms);
                at_ms = head.expires_at_ms;
            }
            entries.into_iter().map(|(key, entry)| change_of((key, Some(entry)))).collect()
        } else if is_large_string {
            length = record.elements.len() as u64;
            let elements = record.elements.into_iter().map(element).collect();
            let created = string::portable::create(&key, elements, random(), &shard_end);
            let entries = created.map_err(|cause| invalid(&key, &cause))?;
            entries.into_iter().map(|(key, entry)| change_of((key, Some(entry)))).collect()
        } else {
            length = 0;
            vec![plain(key.clone(), Some(record.value))]
        };
        let expiry = Some(if record.more { provisional } else { v1::Expiry { ttl_ms: 0, at_ms } });
        for mut change in stored {
            bytes += change.key.len() + change.value.as_ref().map_or(0, Bytes::len) + CHANGE_OVERHEAD_BYTES;
            // Elements do not expire by themselves.
            change.expiry = expiry.filter(|_| change.key == key);
            changes.insert(change.key.clone(), change);
        }
        limits::at_most("records", "bytes as stored records", bytes, MAX_CHANGE_BYTES)?;
    }
    Ok((length, changes.into_values().collect()))
}

fn is_large_string(record: &v1::TypedRecord) -> bool {
    record.r#type() == v1::ValueType::LargeString
}

fn collection_type(record: &v1::TypedRecord) -> Option<Type> {
    COLLECTION_TYPES.into_iter().find(|(_, value_type)| *value_type == record.r#type()).map(|(of, _)| of)
}

fn has_deadlines(record: &v1::TypedRecord) -> bool {
    record.elements.iter().any(|element| element.expires_at_ms != 0)
}

fn element(v1::CollectionElement { name, value, score, expires_at_ms }: v1::CollectionElement) -> Element {
    Element { name, value, score, expires_at_ms }
}

fn changed(key: &[u8]) -> Status {
    let key = printable(key);
    Status::failed_precondition(format!("the collection {key} was changed or has expired during its import"))
}

fn invalid(key: &[u8], cause: &str) -> Status {
    Status::invalid_argument(format!("cannot import the key {}: {cause}", printable(key)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_repeated_part_is_added_to_a_list_only_once() {
        use Progress::{Added, Conflict, Pending};
        for (stored, list, set) in [
            (9, Conflict, Conflict),
            (10, Pending, Pending),
            (12, Conflict, Pending),
            (15, Added, Pending),
            (16, Conflict, Conflict),
        ] {
            assert_eq!([Type::List, Type::Set].map(|of| progress(of, stored, 10, 5)), [list, set], "{stored}");
        }
    }

    #[test]
    fn a_marked_hash_is_accepted_only_when_unmarked_and_with_its_ttls() {
        let marked = |expires_at_ms| {
            let elements = vec![v1::CollectionElement { expires_at_ms, ..Default::default() }];
            [v1::TypedRecord { key: "h".into(), r#type: EXPIRING_HASH_TYPE, elements, ..Default::default() }]
        };
        // As a node of 0.2.0 decodes it.
        assert!(check(&marked(0)).unwrap_err().message().ends_with("its type is missing or unknown"));
        assert!(unmark_hashes(&mut marked(0)).is_err());
        let mut records = marked(9);
        unmark_hashes(&mut records).unwrap();
        check(&records).unwrap();
    }
}
