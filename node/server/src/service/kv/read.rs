//! Builds the responses of Get and BatchGet.

use bytes::Bytes;
use thermocline_engine::Record;
use thermocline_kv::{KvError, PAGE_BYTES, Reader};
use thermocline_proto::v1;
use tokio::time::Instant;
use tonic::{Request, Status};

use super::{DataPlane, message_size};
use crate::byte_bound::HeldBytes;
use crate::service::Rejection;

/// Reserved for each key of a page while recent values were small.
const SMALL_RECORD_BYTES: usize = 16 << 10;

/// The encoded size of a BatchGet response as it grows, and its limit.
#[derive(Debug, Clone, Copy)]
pub(super) struct ResponseSize {
    bytes: usize,
    limit: usize,
    /// A request for one key cannot be split, so its record may exceed the limit.
    is_single: bool,
}

impl ResponseSize {
    pub(super) fn of(request: &Request<v1::BatchGetRequest>) -> Result<Self, Rejection> {
        let limit = message_size::requested_limit(request.metadata())?;
        Ok(Self { bytes: message_size::ENVELOPE_BYTES, limit, is_single: request.get_ref().keys.len() == 1 })
    }

    /// Adds results, and returns their size.
    pub(super) fn add(&mut self, results: &[v1::GetResponse]) -> Result<usize, Rejection> {
        let more: usize = results.iter().map(message_size::of_element).sum();
        self.bytes += more;
        if self.bytes > self.limit && !self.is_single {
            return Err(Rejection::AnswerTooLarge { limit: self.limit });
        }
        Ok(more)
    }
}

impl DataPlane {
    pub(super) fn reader(&self) -> Reader {
        Reader::new(self.engine.clone(), self.requests.clone())
    }

    /// Builds a response page by page, so that one which grows too large for its limit or for the node is refused before all of it
    /// is in memory. `read_page` answers the first keys, at least one.
    pub(super) async fn read_pages<'a, Page>(
        &self,
        keys: &'a [Bytes],
        mut size: ResponseSize,
        deadline: Option<Instant>,
        read_page: impl Fn(&'a [Bytes]) -> Page,
    ) -> Result<(v1::BatchGetResponse, HeldBytes), Status>
    where
        Page: Future<Output = Result<v1::BatchGetResponse, KvError>>,
    {
        let (requests, sizes) = (&self.requests, self.requests.value_sizes());
        let (mut response, mut held, mut page_keys) =
            (v1::BatchGetResponse::default(), requests.answer_bytes(), keys.len());
        while let rest @ [_, ..] = &keys[response.results.len()..] {
            // The reservation covers one large value.
            let wanted = &rest[..if sizes.expected() > 0 { 1 } else { page_keys.min(rest.len()) }];
            let reserved = PAGE_BYTES.min(wanted.len() * SMALL_RECORD_BYTES).max(sizes.expected());
            requests.grow_soon(&mut held, reserved, deadline).await.map_err(KvError::from)?;
            let page = Box::pin(read_page(wanted)).await?;
            for result in &page.results {
                sizes.read(result.record.as_ref().map_or(0, |record| record.key.len() + record.value.len()));
            }
            let bytes = size.add(&page.results)?;
            held.release(reserved.saturating_sub(bytes));
            requests.grow_soon(&mut held, bytes.saturating_sub(reserved), deadline).await.map_err(KvError::from)?;
            // Other shards may have read keys beyond the end of a short page, in vain.
            page_keys = if page.results.len() < wanted.len() { page.results.len() } else { 2 * wanted.len() };
            response.staleness_ms = response.staleness_ms.max(page.staleness_ms);
            response.results.extend(page.results);
        }
        Ok((response, held))
    }
}

pub(super) fn answer(key: Bytes, record: Option<Record>) -> v1::GetResponse {
    v1::GetResponse {
        record: record.map(|found| v1::Record { key, value: found.value.into(), version: found.version }),
        staleness_ms: 0,
    }
}
