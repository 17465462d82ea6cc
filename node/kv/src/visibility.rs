//! Which stored records clients see, and where the values of archived ones come from.

use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use thermocline_engine::{Attributes, RecordType, TieredRecord};
use thermocline_proto::replica::v1::FeedChange;
use thermocline_proto::v1;
use thermocline_shard::operation::{is_expired, is_string_head};
use thermocline_shard::waits::{self, Stage, Wait};
use thermocline_structures::string;

use crate::{ErrorKind, Result, printable};

/// The stubs whose values are fetched together.
pub const STUBS_PER_FETCH: usize = 64;

/// What a read does with a record.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Visibility {
    Visible,
    Hidden,
    /// Expired by this node's clock, but not yet by the shard's.
    Due,
    Stub,
}

/// The times by which one read judges expiry.
#[derive(Debug, Clone, Copy, Default)]
pub struct Filter {
    /// The shard's clock.
    pub clock_ms: u64,
    /// This node's.
    pub wall_ms: u64,
}

impl Filter {
    /// Judges by the shard's clock alone.
    #[must_use]
    pub const fn without_wall_clock(self) -> Self {
        Self { wall_ms: 0, ..self }
    }

    /// Whether any record can be [`Due`](Visibility::Due).
    pub const fn is_lagging(self) -> bool {
        self.clock_ms < self.wall_ms
    }

    pub const fn judge(self, attributes: Attributes) -> Visibility {
        match attributes.record_type {
            RecordType::Element => Visibility::Hidden,
            _ if is_expired(attributes.expires_at_ms, self.clock_ms) => Visibility::Hidden,
            _ if is_expired(attributes.expires_at_ms, self.wall_ms) => Visibility::Due,
            RecordType::Archived => Visibility::Stub,
            RecordType::Plain | RecordType::Collection => Visibility::Visible,
        }
    }
}

/// The value that clients see in place of the head of a string. One over 8 MiB is an error.
pub fn string_value(key: &[u8], head: &Bytes) -> Result<Bytes> {
    let (key, head) = (printable(key), string::Head::decode(head));
    if let Some(length) = head.as_ref().filter(|head| head.is_large()).map(string::Head::length) {
        return Err(ErrorKind::Precondition.error(format!(
            "the key \"{key}\" holds a Redis string of {length} bytes, which exceeds the limit of 8 MiB of this API; \
             read it through the Redis port, or leave it out with another range or keys_only"
        )));
    }
    let corrupt = || ErrorKind::DataLoss.error(format!("the Redis string at the key \"{key}\" is corrupt"));
    head.and_then(|head| head.expand()).ok_or_else(corrupt)
}

/// A record as clients of the gRPC API see it: an element is hidden, and a string is plain.
pub fn client_record(record: Option<v1::DetailedRecord>) -> Result<Option<v1::DetailedRecord>> {
    match record {
        Some(record) if is_string_head(record.r#type(), &record.value) => {
            let value = string_value(&record.key, &record.value)?;
            Ok(Some(v1::DetailedRecord { value, r#type: v1::RecordType::Plain.into(), ..record }))
        }
        record => Ok(record.filter(|record| record.r#type() != v1::RecordType::Element)),
    }
}

/// Reads values from the Authority layer.
#[tonic::async_trait]
pub trait ArchiveReader: Send + Sync + 'static {
    /// The values of the first stubs: at least one, and no more after a few MiB. Only reads that `heat` may lead to a promotion.
    async fn fetch_some(&self, stubs: Vec<(Bytes, u64)>, heat: bool) -> Result<Vec<Bytes>>;
}

/// The node's archive, if it has one. Cheap to clone.
#[derive(Clone, Default)]
pub struct Archive(Arc<OnceLock<Arc<dyn ArchiveReader>>>);

impl Archive {
    pub(crate) fn set(&self, reader: Arc<dyn ArchiveReader>) {
        self.0.get_or_init(|| reader);
    }

    /// The first records with their values: at least one, and no more after a few MiB.
    pub async fn fetch_some(&self, stubs: Vec<v1::Record>, heat: bool) -> Result<Vec<v1::Record>> {
        let reader = self.0.get().ok_or_else(|| {
            ErrorKind::Precondition.error("the value is archived, but this node has no archive; set spec.archive.pool")
        })?;
        waits::note_tier(waits::ARCHIVE);
        let _reading = Wait::start(Stage::Device);
        let values = reader.fetch_some(stubs.iter().map(|stub| (stub.key.clone(), stub.version)).collect(), heat).await;
        let values = values.map_err(|error| match error.kind() {
            ErrorKind::Unavailable => ErrorKind::ArchiveUnavailable.error(error.message()).with_source(error),
            _ => error,
        })?;
        if !(1..=stubs.len()).contains(&values.len()) {
            return Err(ErrorKind::Internal.error(format!(
                "the archive returned {} values for {} keys",
                values.len(),
                stubs.len()
            )));
        }
        Ok(stubs.into_iter().zip(values).map(|(stub, value)| v1::Record { value, ..stub }).collect())
    }

    /// Turns the first stubs among some records into plain records: at least one, and no more after a few MiB.
    pub async fn fill_some<R: Stub>(&self, mut stubs: Vec<&mut R>, heat: bool) -> Result<()> {
        stubs.retain(|record| record.is_stub());
        stubs.truncate(STUBS_PER_FETCH);
        let wanted = stubs.iter().filter_map(|stub| stub.archived()).collect();
        let fetched = self.fetch_some(wanted, heat).await?;
        stubs.into_iter().zip(fetched).for_each(|(stub, fetched)| stub.fill(fetched.value));
        Ok(())
    }

    /// Turns the stubs among `records` into plain records.
    pub async fn fill(&self, records: &mut [v1::DetailedRecord], heat: bool) -> Result<()> {
        while let Some(first) = records.iter().position(is_stub) {
            Box::pin(self.fill_some(records[first..].iter_mut().collect(), heat)).await?;
        }
        Ok(())
    }
}

/// Whether a record's value is in the archive.
pub(crate) fn is_stub(record: &v1::DetailedRecord) -> bool {
    record.r#type() == v1::RecordType::Archived
}

/// A record whose value may be in the archive.
pub trait Stub {
    /// Its key and version, if it is a stub.
    fn archived(&self) -> Option<v1::Record>;

    /// Makes it a plain record.
    fn fill(&mut self, value: Bytes);

    fn is_stub(&self) -> bool {
        self.archived().is_some()
    }
}

fn wanted(key: &Bytes, version: u64) -> v1::Record {
    v1::Record { key: key.clone(), value: Bytes::new(), version }
}

impl Stub for v1::DetailedRecord {
    fn archived(&self) -> Option<v1::Record> {
        is_stub(self).then(|| wanted(&self.key, self.version))
    }

    fn fill(&mut self, value: Bytes) {
        (self.value, self.r#type) = (value, v1::RecordType::Plain.into());
    }
}

impl Stub for FeedChange {
    fn archived(&self) -> Option<v1::Record> {
        (self.record_type == i32::from(v1::RecordType::Archived)).then(|| wanted(&self.key, self.version))
    }

    fn fill(&mut self, value: Bytes) {
        (self.value, self.record_type) = (value, v1::RecordType::Plain.into());
    }
}

impl Stub for TieredRecord {
    fn archived(&self) -> Option<v1::Record> {
        (self.attributes.record_type == RecordType::Archived).then(|| wanted(&self.key, self.version))
    }

    /// A restore puts it into the slowest tier.
    fn fill(&mut self, value: Bytes) {
        (self.value, self.rank, self.reads) = (value, u32::MAX, 0);
        self.attributes.record_type = RecordType::Plain;
    }
}
