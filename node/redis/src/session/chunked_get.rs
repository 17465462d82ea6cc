//! `GET` of a sparse or large string, whose record is only its head.
//!
//! The reply's memory is reserved before the value is read. A large one arrives in pages, so that its leader holds little of it.

use bytes::Bytes;
use thermocline_structures::string::{self, Head, MAX_READ_BYTES};
use thermocline_structures::{Entry, Kind, Reply, keys};

use super::Session;
use crate::error::Result;
use crate::table::Call;

/// Below the size from which reads take turns.
const PAGE_BYTES: usize = 512 << 10;

pub(super) fn is_string_head(entry: &Entry) -> bool {
    entry.kind == Kind::Collection && string::is_head(&entry.value)
}

impl Session {
    /// Returns the number of commands that it has answered.
    pub(super) async fn get_chunked(&mut self, call: &Call, stored: Entry) -> usize {
        // A program reports the errors.
        let Some(head) = Head::decode(&stored.value).filter(|head| head.length() <= MAX_READ_BYTES) else {
            return self.read(std::slice::from_ref(call)).await;
        };
        if !self.output.try_reserve(head.length()) {
            return self.wait_for_room(head.length()).await;
        }
        if self.output.is_muted {
            self.output.push(&Reply::Null);
        } else if let Some(value) = head.expand() {
            self.output.push(&Reply::Bulk(value));
        } else {
            let reply = match self.read_pages(&call.args()[0], head.length(), stored.version).await {
                Ok(reply) => reply,
                Err(error) => return self.fail(1, error),
            };
            if !reply.is_some_and(|reply| self.output.try_push_encoded(reply)) {
                return self.read(std::slice::from_ref(call)).await;
            }
        }
        self.frontend.statistics.hits.add(1);
        1
    }

    /// The encoded reply. `None` if the string does not keep its version, so that only one program can read all of it.
    async fn read_pages(&mut self, name: &Bytes, len: usize, version: u64) -> Result<Option<Bytes>> {
        let mut reply = format!("${len}\r\n").into_bytes();
        reply.reserve_exact(len + 2);
        for start in (0..len).step_by(PAGE_BYTES) {
            let end = len.min(start + PAGE_BYTES);
            let words = vec!["getrange".into(), name.clone(), start.to_string().into(), (end - 1).to_string().into()];
            let mut program = self.program(&[Call::new(words)?]);
            program.watch(keys::stored(self.database, name), Some(version));
            let page = self.frontend.execute(program).await?.take();
            let header = format!("${}\r\n", end - start);
            let Some(bytes) = page.strip_prefix(header.as_bytes()).and_then(|rest| rest.strip_suffix(b"\r\n")) else {
                return Ok(None);
            };
            reply.extend_from_slice(bytes);
        }
        reply.extend_from_slice(b"\r\n");
        Ok(Some(reply.into()))
    }
}
