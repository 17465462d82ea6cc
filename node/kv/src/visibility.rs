//! Which stored records clients see, and where the values of archived ones come from.

use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use thermocline_engine::{Attributes, RecordType};
use thermocline_proto::v1;
use thermocline_shard::operation::is_expired;

use crate::{ErrorKind, Result};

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
    pub(crate) async fn fill_some(&self, mut stubs: Vec<&mut v1::DetailedRecord>, heat: bool) -> Result<()> {
        stubs.retain(|record| is_stub(record));
        stubs.truncate(STUBS_PER_FETCH);
        let wanted =
            stubs.iter().map(|stub| v1::Record { key: stub.key.clone(), value: Bytes::new(), version: stub.version });
        let fetched = self.fetch_some(wanted.collect(), heat).await?;
        for (stub, fetched) in stubs.into_iter().zip(fetched) {
            stub.value = fetched.value;
            stub.set_type(v1::RecordType::Plain);
        }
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
