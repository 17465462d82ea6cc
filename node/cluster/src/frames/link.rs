//! The state that a connection's callers share with its driver: the send buffer and the open requests.

use std::collections::BTreeMap;
use std::future::poll_fn;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, Waker};

use bytes::Bytes;
use parking_lot::{Mutex, MutexGuard};
use prost::Message;
use thermocline_kv::byte_bound::HeldBytes;
use thermocline_shard::offload;
use tokio::sync::Notify;

use super::codec::{HEADER_BYTES, Kind, MAX_PAYLOAD_BYTES, Method, put_header};
use super::outbox::{Batch, LargeResponse, Outbox, PART_BYTES};

/// The open requests in one direction. It exceeds the default `--max-waiting` of all tiers together, so calls that wait for a slow
/// device cannot fill a connection.
pub(crate) const MAX_REQUESTS: usize = 20_000;
/// Callers wait while the send buffer has this many bytes of requests.
const MAX_QUEUED_BYTES: usize = 256 << 10;

/// One end of a connection.
#[derive(Default)]
pub(crate) struct Link {
    state: Mutex<State>,
    /// Notified when a full send buffer is taken, or the link retires.
    room: Notify,
    /// Set only under the lock of `state`, so that no request follows the `GoAway`.
    is_retired: AtomicBool,
    is_silent: AtomicBool,
}

#[derive(Default)]
struct State {
    outbox: Outbox,
    open: BTreeMap<u64, Slot>,
    next_id: u64,
    is_closed: bool,
    /// Set only while the driver waits for something to send.
    driver: Option<Waker>,
}

#[derive(Default)]
struct Slot {
    response: Option<Bytes>,
    is_delayed: bool,
    caller: Option<Waker>,
}

fn wake_driver(mut state: MutexGuard<'_, State>) {
    let driver = state.driver.take();
    drop(state);
    driver.into_iter().for_each(Waker::wake);
}

impl Link {
    /// Whether the link takes requests, and has heard from its peer lately.
    pub(crate) fn is_usable(&self) -> bool {
        !self.is_retired() && !self.is_silent.load(Ordering::Relaxed)
    }

    /// Queues a request, of which `encode` appends exactly `bytes`. `None` if the link does not take it: nothing is sent then.
    pub(crate) async fn request(
        &self,
        method: Method,
        bytes: usize,
        encode: impl FnOnce(&mut Vec<u8>),
    ) -> Option<Pending<'_>> {
        loop {
            let room = {
                let mut state = self.state.lock();
                if self.is_retired() || bytes > MAX_PAYLOAD_BYTES || state.open.len() >= MAX_REQUESTS {
                    return None;
                }
                if state.outbox.request_bytes < MAX_QUEUED_BYTES {
                    let id = state.next_id;
                    state.next_id += 1;
                    state.open.insert(id, Slot::default());
                    state.outbox.request_bytes += HEADER_BYTES + bytes;
                    put_header(&mut state.outbox.batch.bytes, Kind::Request(method), id, bytes);
                    encode(&mut state.outbox.batch.bytes);
                    wake_driver(state);
                    return Some(Pending { link: self, id, is_answered: false });
                }
                self.room.notified()
            };
            room.await;
        }
    }

    /// Takes no more requests. The connection closes once those of both ends are answered.
    pub(crate) fn retire(&self) {
        let mut state = self.state.lock();
        if !self.is_retired.swap(true, Ordering::Relaxed) {
            state.outbox.signal(Kind::GoAway, 0);
            wake_driver(state);
            self.room.notify_waiters();
        }
    }

    /// Fails the requests that have no response yet.
    pub(super) fn close(&self) {
        self.retire();
        let mut state = self.state.lock();
        state.is_closed = true;
        state.outbox = Outbox::default();
        let callers: Vec<_> = state.open.values_mut().filter_map(|slot| slot.caller.take()).collect();
        drop(state);
        callers.into_iter().for_each(Waker::wake);
    }

    pub(super) fn is_retired(&self) -> bool {
        self.is_retired.load(Ordering::Relaxed)
    }

    pub(super) fn set_silent(&self, is_silent: bool) {
        self.is_silent.store(is_silent, Ordering::Relaxed);
    }

    pub(super) fn awaits_responses(&self) -> bool {
        self.state.lock().open.values().any(|slot| slot.response.is_none())
    }

    pub(super) fn signal(&self, kind: Kind, id: u64) {
        self.queue(|outbox| outbox.signal(kind, id));
    }

    fn queue(&self, add: impl FnOnce(&mut Outbox)) {
        let mut state = self.state.lock();
        if !state.is_closed {
            add(&mut state.outbox);
            wake_driver(state);
        }
    }

    /// Hands a caller its response, or with `None` a notice of delay.
    pub(super) fn deliver(&self, id: u64, response: Option<Bytes>) {
        let caller = self.state.lock().open.get_mut(&id).and_then(|slot| {
            match response {
                Some(response) => slot.response = Some(response),
                None => slot.is_delayed = true,
            }
            slot.caller.take()
        });
        caller.into_iter().for_each(Waker::wake);
    }

    /// Spares the running driver a wake-up for the frames that it will find anyway.
    pub(super) fn unregister_driver(&self) {
        self.state.lock().driver = None;
    }

    /// About the size of the next write, once there is one.
    pub(super) fn poll_ready_bytes(&self, context: &Context<'_>) -> Poll<usize> {
        let mut state = self.state.lock();
        let bytes = state.outbox.ready_bytes();
        if bytes > 0 {
            return Poll::Ready(bytes);
        }
        state.driver = Some(context.waker().clone());
        Poll::Pending
    }

    /// Exchanges an empty batch for the next one.
    pub(super) fn take(&self, next: &mut Batch) {
        let mut state = self.state.lock();
        let was_full = state.outbox.request_bytes >= MAX_QUEUED_BYTES;
        state.outbox.take(next);
        drop(state);
        if was_full {
            self.room.notify_waiters();
        }
    }
}

/// What a caller learns of its request.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Event {
    /// Another event follows.
    Delayed,
    Response(Bytes),
    /// The outcome is unknown.
    Disconnected,
}

/// An open request. Dropping it cancels the request at the peer.
pub(crate) struct Pending<'a> {
    link: &'a Link,
    id: u64,
    is_answered: bool,
}

impl Pending<'_> {
    pub(crate) async fn event(&mut self) -> Event {
        poll_fn(|context| self.poll_event(context)).await
    }

    fn poll_event(&mut self, context: &Context<'_>) -> Poll<Event> {
        let mut state = self.link.state.lock();
        let is_closed = state.is_closed;
        let Some(slot) = state.open.get_mut(&self.id) else { return Poll::Ready(Event::Disconnected) };
        if std::mem::take(&mut slot.is_delayed) {
            Poll::Ready(Event::Delayed)
        } else if let Some(response) = slot.response.take() {
            state.open.remove(&self.id);
            self.is_answered = true;
            Poll::Ready(Event::Response(response))
        } else if is_closed {
            Poll::Ready(Event::Disconnected)
        } else {
            slot.caller = Some(context.waker().clone());
            Poll::Pending
        }
    }
}

impl Drop for Pending<'_> {
    fn drop(&mut self) {
        if self.is_answered {
            return;
        }
        let mut state = self.link.state.lock();
        if state.open.remove(&self.id).is_some_and(|slot| slot.response.is_none()) && !state.is_closed {
            state.outbox.signal(Kind::Cancel, self.id);
            wake_driver(state);
        }
    }
}

/// Answers one request of the peer.
pub struct Responder {
    pub(super) link: Arc<Link>,
    pub(super) id: u64,
}

impl Responder {
    pub(crate) fn report_delay(&self) {
        self.link.signal(Kind::Delayed, self.id);
    }

    /// Queues the response, and keeps `held` until it is written.
    pub(crate) fn respond(self, response: &impl Message, held: Option<HeldBytes>) {
        let (id, bytes) = (self.id, response.encoded_len());
        if bytes > PART_BYTES {
            let unsent = offload::if_large(bytes, || response.encode_to_vec()).into();
            return self.link.queue(|outbox| outbox.large.push_back(LargeResponse { id, unsent, held }));
        }
        self.link.queue(|outbox| {
            put_header(&mut outbox.batch.bytes, Kind::Response, id, bytes);
            response.encode_raw(&mut outbox.batch.bytes);
            outbox.batch.held.extend(held);
        });
    }
}
