//! The clients of one node that wait in blocking commands, and the order in which they are woken.
//!
//! A wake-up is a hint: the waiter runs its command again, and may find nothing. A waiter that leaves without having found its keys
//! empty passes the wake-up on, so one wake-up serves as many waiters as there are elements.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::sync::oneshot;

use crate::Versions;

/// Waiters with the same interest in a key compete for the same elements, so they form a FIFO queue.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Interest {
    List,
    SortedSet,
    /// The undelivered entries of this consumer group.
    Group(Bytes),
    /// A stream's entries, for the client with this id. Readers do not compete.
    Entries(u64),
}

/// The reply that `CLIENT UNBLOCK` asks for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Unblock {
    Timeout,
    Error,
}

#[derive(Default)]
pub(crate) struct Waiters(Arc<Mutex<State>>);

/// Numbers the waiters in the order of their arrival.
type Ticket = u64;

#[derive(Default)]
struct State {
    last_ticket: Ticket,
    slots: BTreeMap<Ticket, Slot>,
    /// By stored key.
    keys: BTreeMap<Bytes, Awaited>,
}

#[derive(Default)]
struct Awaited {
    queues: BTreeMap<Interest, BTreeSet<Ticket>>,
    /// The key's version at the last poll.
    version: Option<u64>,
}

#[derive(Default)]
struct Slot {
    client: u64,
    phase: Phase,
    /// A wake-up has arrived since the last attempt began.
    is_woken: bool,
    unblock: Option<Unblock>,
    waker: Option<Waker>,
    /// Dropped at the end of the next attempt.
    attempt: Option<oneshot::Sender<()>>,
}

#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum Phase {
    #[default]
    FirstAttempt,
    Parked,
    Retrying,
}

impl Slot {
    fn wake(&mut self) {
        self.is_woken = true;
        if let Some(waker) = self.waker.take() {
            waker.wake();
        }
    }

    fn is_blocked(&self) -> bool {
        self.phase != Phase::FirstAttempt && self.unblock.is_none()
    }
}

fn wake_first<'a>(queue: &BTreeSet<Ticket>, slots: &'a mut BTreeMap<Ticket, Slot>) -> Option<&'a mut Slot> {
    let slot = slots.get_mut(queue.first()?)?;
    slot.wake();
    Some(slot)
}

impl Waiters {
    /// Must precede the first attempt, so that no write after that attempt goes unnoticed.
    pub(crate) fn register(&self, client: u64, interest: Interest, keys: Vec<Bytes>) -> Waiter {
        let mut state = self.0.lock();
        state.last_ticket += 1;
        let ticket = state.last_ticket;
        state.slots.insert(ticket, Slot { client, ..Slot::default() });
        for key in &keys {
            state.keys.entry(key.clone()).or_default().queues.entry(interest.clone()).or_default().insert(ticket);
        }
        Waiter { state: Arc::clone(&self.0), ticket, interest, keys }
    }

    /// Wakes the first waiter of each queue of the keys. Each receiver closes when a woken pop has run.
    pub(crate) fn wake(&self, ready: &[Bytes]) -> Vec<oneshot::Receiver<()>> {
        let (State { slots, keys, .. }, mut pops) = (&mut *self.0.lock(), Vec::new());
        for (interest, queue) in ready.iter().filter_map(|key| keys.get(key)).flat_map(|awaited| &awaited.queues) {
            // A running attempt gets no receiver: in a cycle of `BLMOVE`s it waits for the caller.
            if let Some(slot @ Slot { phase: Phase::Parked, attempt: None, .. }) = wake_first(queue, slots)
                && matches!(interest, Interest::List | Interest::SortedSet)
            {
                let (sender, receiver) = oneshot::channel();
                slot.attempt = Some(sender);
                pops.push(receiver);
            }
        }
        pops
    }

    /// Wakes the waiters of keys that were written since the last poll, and the consumers of deleted streams.
    pub(crate) fn observe(&self, versions: Versions) {
        let State { slots, keys, .. } = &mut *self.0.lock();
        for (key, version) in versions {
            let Some(awaited) = keys.get_mut(&key) else { continue };
            let has_changed = std::mem::replace(&mut awaited.version, version) != version;
            for (interest, queue) in &awaited.queues {
                let is_due = if version.is_some() { has_changed } else { matches!(interest, Interest::Group(_)) };
                if is_due {
                    wake_first(queue, slots);
                }
            }
        }
    }

    /// The awaited keys, in order.
    pub(crate) fn keys(&self) -> Vec<Bytes> {
        self.0.lock().keys.keys().cloned().collect()
    }

    /// The number of keys that are awaited with a matching interest.
    pub(crate) fn count_keys(&self, matches: fn(&Interest) -> bool) -> usize {
        self.0.lock().keys.values().filter(|awaited| awaited.queues.keys().any(matches)).count()
    }

    /// The number of blocked clients.
    pub(crate) fn clients(&self) -> usize {
        self.0.lock().slots.values().filter(|slot| slot.is_blocked()).count()
    }

    /// The ids of the blocked clients.
    pub(crate) fn client_ids(&self) -> BTreeSet<u64> {
        self.0.lock().slots.values().filter(|slot| slot.is_blocked()).map(|slot| slot.client).collect()
    }

    /// Ends a client's wait, and returns whether it was blocked. An attempt that is running still delivers its result.
    pub(crate) fn unblock(&self, client: u64, with_error: bool) -> bool {
        let slots = &mut self.0.lock().slots;
        let Some(slot) = slots.values_mut().find(|slot| slot.client == client && slot.is_blocked()) else {
            return false;
        };
        slot.unblock = Some(if with_error { Unblock::Error } else { Unblock::Timeout });
        slot.wake();
        true
    }
}

/// A client's place in the queues of its keys, which it leaves on drop.
pub(crate) struct Waiter {
    state: Arc<Mutex<State>>,
    ticket: Ticket,
    pub(crate) interest: Interest,
    keys: Vec<Bytes>,
}

impl Waiter {
    fn with_slot<T>(&self, access: impl FnOnce(&mut Slot) -> T) -> T {
        access(self.state.lock().slots.entry(self.ticket).or_default())
    }

    pub(crate) fn poll_woken(&self, context: &Context<'_>) -> Poll<()> {
        self.with_slot(|slot| {
            slot.waker = Some(context.waker().clone());
            if slot.is_woken { Poll::Ready(()) } else { Poll::Pending }
        })
    }

    /// Consumes the wake-up and returns `true` if another attempt is due. Fails if the client was unblocked.
    pub(crate) fn begin_attempt(&self) -> Result<bool, Unblock> {
        self.with_slot(|slot| {
            if slot.is_woken {
                slot.phase = Phase::Retrying;
            }
            slot.unblock.map_or_else(|| Ok(std::mem::take(&mut slot.is_woken)), Err)
        })
    }

    /// Ends an attempt that has found nothing.
    pub(crate) fn park(&self) {
        self.with_slot(|slot| (slot.phase, slot.attempt) = (Phase::Parked, None));
    }

    /// Ends an attempt that could not run, and keeps its wake-up.
    pub(crate) fn postpone(&self) {
        self.with_slot(|slot| (slot.is_woken, slot.attempt) = (true, None));
    }
}

impl Drop for Waiter {
    fn drop(&mut self) {
        let State { slots, keys, .. } = &mut *self.state.lock();
        let passes_on = slots.remove(&self.ticket).is_some_and(|slot| slot.is_woken || slot.phase == Phase::Retrying);
        for key in &self.keys {
            let Some(Awaited { queues, .. }) = keys.get_mut(key) else { continue };
            let Some(queue) = queues.get_mut(&self.interest) else { continue };
            queue.remove(&self.ticket);
            if queue.is_empty() {
                queues.remove(&self.interest);
            } else if passes_on {
                wake_first(queue, slots);
            }
            if queues.is_empty() {
                keys.remove(key);
            }
        }
    }
}
