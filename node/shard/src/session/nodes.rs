//! Node sessions: the receipts from which a node learns the outcome of a write whose leader has failed.
//!
//! A node gives each attempt of a write an [`AttemptId`], and the shard keeps a receipt if the attempt changes anything. Later ids
//! confirm receipts, in two ways. `confirmed` ends all attempts below it. A *slot* holds one attempt at a time, so a stalled attempt,
//! which keeps `confirmed` back, leaves no more receipts than the node has had concurrent writes.
//!
//! A session outlives its last receipt by [`FORGET_AFTER_MILLIS`], and a node asks sooner than that. So a missing session proves that
//! no attempt was applied, and a session needs no handshake.
//!
//! A session is one record, which the writes of a batch share. A long reply has its own record, and is not kept in memory. Their keys
//! are the sessions' prefix, 17 bytes 0xFE (no client has slot 254), the session, and for a reply its slot.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use prost::Message;
use thermocline_engine::CallerRecord;
use thermocline_proto::replica::v1::{self as wire, AttemptId};

use super::FORGET_AFTER_MILLIS;
use super::receipt::{EXPIRED, Receipt};

/// The length of the sessions' key prefix.
const PREFIX_BYTES: usize = 9;
const MARKER: [u8; 17] = [0xfe; 17];
/// A longer reply has its own record.
const INLINE_BYTES: usize = 96;
/// A shard's reply records. Beyond this size the oldest are dropped. Replicas must agree on both numbers.
const MAX_STORED_BYTES: usize = 16 << 20;

/// A session and one of its slots.
type Slot = (u64, u32);

#[derive(Debug, Default, PartialEq)]
struct Session {
    confirmed: u64,
    /// The shard's time at the last receipt.
    at_millis: u64,
    /// By sequence, each with its slot.
    receipts: BTreeMap<u64, (u32, Receipt)>,
    /// The sequence of each slot's receipt.
    slots: BTreeMap<u32, u64>,
}

/// The node sessions of a shard, and their changes since the last store write.
#[derive(Debug, Default, PartialEq)]
pub(crate) struct NodeSessions {
    sessions: BTreeMap<u64, Session>,
    changed: BTreeSet<u64>,
    replies: Replies,
}

/// The records of long replies.
#[derive(Debug, Default, PartialEq)]
struct Replies {
    bytes: usize,
    changed: BTreeMap<Slot, Option<Bytes>>,
}

impl Replies {
    /// The form of a receipt that stays in memory.
    fn keep(&mut self, slot: Slot, receipt: Receipt) -> Receipt {
        match receipt {
            // A slice would keep its whole log entry alive.
            Receipt::Reply(reply) if reply.len() <= INLINE_BYTES => Receipt::Reply(Bytes::copy_from_slice(&reply)),
            Receipt::Reply(reply) => {
                let length = reply.len();
                self.bytes += length;
                self.changed.insert(slot, Some(reply));
                Receipt::StoredBytes(length as u64)
            }
            other => other,
        }
    }

    fn release(&mut self, slot: Slot, receipt: &Receipt) {
        if let Receipt::StoredBytes(length) = receipt {
            self.bytes = self.bytes.saturating_sub(*length as usize);
            self.changed.insert(slot, None);
        }
    }

    /// Fills in a long reply, unless only the store has it.
    fn filled(&self, slot: Slot, receipt: &Receipt) -> Receipt {
        match (receipt, self.changed.get(&slot)) {
            (Receipt::StoredBytes(_), Some(Some(reply))) => Receipt::Reply(reply.clone()),
            _ => receipt.clone(),
        }
    }
}

impl NodeSessions {
    /// Reads the node sessions among a replica's session records. All of them count as changed.
    pub(crate) fn decode(records: &[(Bytes, Bytes)]) -> Result<Self, prost::DecodeError> {
        let mut all = Self::default();
        for (key, value) in records {
            let Some((id, slot)) = name_of(key) else { continue };
            if let Some(slot) = slot {
                all.replies.bytes += value.len();
                all.replies.changed.insert((id, slot), Some(value.clone()));
                continue;
            }
            let wire::NodeSession { confirmed, at_millis, receipts } = Message::decode(&value[..])?;
            let mut session = Session { confirmed, at_millis, ..Session::default() };
            for wire::KeptReceipt { sequence, slot, receipt } in receipts {
                session.slots.insert(slot, sequence);
                session.receipts.insert(sequence, (slot, receipt.and_then(|receipt| receipt.kind).unwrap_or(EXPIRED)));
            }
            all.sessions.insert(id, session);
            all.changed.insert(id);
        }
        Ok(all)
    }

    /// `None` if the attempt may still be applied. After [`Receipt::StoredBytes`], the store has the reply under [`reply_key`].
    pub(crate) fn receipt(&self, id: AttemptId) -> Option<Receipt> {
        let session = self.sessions.get(&id.session)?;
        match session.receipts.get(&id.sequence) {
            Some((slot, receipt)) => Some(self.replies.filled((id.session, *slot), receipt)),
            None if id.sequence < session.confirmed => Some(EXPIRED),
            None => session.slots.get(&id.slot).is_some_and(|later| *later > id.sequence).then_some(EXPIRED),
        }
    }

    /// Keeps a receipt, unless the attempt has one or is over.
    pub(crate) fn record(&mut self, id: AttemptId, receipt: Receipt, now_millis: u64) {
        if self.receipt(id).is_some() {
            return;
        }
        let (session, replies) = (self.sessions.entry(id.session).or_default(), &mut self.replies);
        (session.confirmed, session.at_millis) = (session.confirmed.max(id.confirmed), now_millis);
        while let Some(first) = session.receipts.first_entry().filter(|first| *first.key() < session.confirmed) {
            let (slot, confirmed) = first.remove();
            session.slots.remove(&slot);
            replies.release((id.session, slot), &confirmed);
        }
        if let Some(former) = session.slots.insert(id.slot, id.sequence)
            && let Some((slot, confirmed)) = session.receipts.remove(&former)
        {
            replies.release((id.session, slot), &confirmed);
        }
        session.receipts.insert(id.sequence, (id.slot, replies.keep((id.session, id.slot), receipt)));
        self.changed.insert(id.session);
        if self.replies.bytes > MAX_STORED_BYTES {
            self.drop_oldest_replies();
        }
    }

    /// Their attempts still cannot be applied again.
    fn drop_oldest_replies(&mut self) {
        let mut sessions: Vec<_> = self.sessions.iter_mut().collect();
        sessions.sort_by_key(|(_, session)| session.at_millis);
        for (id, session) in sessions {
            for (slot, receipt) in session.receipts.values_mut() {
                if self.replies.bytes > MAX_STORED_BYTES && matches!(receipt, Receipt::StoredBytes(_)) {
                    self.replies.release((*id, *slot), &std::mem::replace(receipt, EXPIRED));
                    self.changed.insert(*id);
                }
            }
        }
    }

    /// Drops the sessions whose attempts are all over.
    pub(crate) fn expire(&mut self, now_millis: u64) {
        self.sessions.retain(|id, session| {
            let is_live = now_millis.saturating_sub(session.at_millis) < FORGET_AFTER_MILLIS;
            if !is_live {
                session.receipts.values().for_each(|(slot, receipt)| self.replies.release((*id, *slot), receipt));
                self.changed.insert(*id);
            }
            is_live
        });
    }

    /// Takes over the freshly [decoded](Self::decode) sessions of a neighbour. Its time is not this shard's, so they count as new.
    pub(crate) fn absorb(&mut self, other: &Self, now_millis: u64) {
        for (&session, theirs) in &other.sessions {
            for (&sequence, (slot, receipt)) in &theirs.receipts {
                let id = AttemptId { session, sequence, slot: *slot, confirmed: theirs.confirmed };
                self.record(id, other.replies.filled((session, *slot), receipt), now_millis);
            }
            let ours = self.sessions.entry(session).or_default();
            (ours.confirmed, ours.at_millis) = (ours.confirmed.max(theirs.confirmed), now_millis);
            self.changed.insert(session);
        }
    }

    /// The records that have changed since the last call, under a replica's session prefix.
    pub(crate) fn take_changes(&mut self, prefix: &[u8]) -> Vec<CallerRecord> {
        let replies = std::mem::take(&mut self.replies.changed).into_iter();
        let sessions = std::mem::take(&mut self.changed).into_iter().map(|id| {
            let key = Bytes::from([prefix, &MARKER, &id.to_be_bytes()].concat());
            (key, self.sessions.get(&id).map(Session::encode))
        });
        sessions.chain(replies.map(|(slot, reply)| (reply_key(prefix, slot), reply))).collect()
    }
}

impl Session {
    fn encode(&self) -> Bytes {
        let receipts = self.receipts.iter().map(|(&sequence, (slot, receipt))| wire::KeptReceipt {
            sequence,
            slot: *slot,
            receipt: Some(wire::Receipt { kind: Some(receipt.clone()) }),
        });
        let Self { confirmed, at_millis, .. } = *self;
        wire::NodeSession { confirmed, at_millis, receipts: receipts.collect() }.encode_to_vec().into()
    }
}

pub(crate) fn reply_key(prefix: &[u8], (session, slot): Slot) -> Bytes {
    [prefix, &MARKER, &session.to_be_bytes(), &slot.to_be_bytes()].concat().into()
}

/// Whether a key under the sessions' prefix belongs to a node session.
pub(crate) fn is_node_record(key: &[u8]) -> bool {
    name_of(key).is_some()
}

/// The session of a record, and the slot if the record is a reply.
fn name_of(key: &[u8]) -> Option<(u64, Option<u32>)> {
    let (session, slot) = key.get(PREFIX_BYTES..)?.strip_prefix(&MARKER)?.split_first_chunk()?;
    Some((u64::from_be_bytes(*session), slot.try_into().ok().map(u32::from_be_bytes)))
}

#[cfg(test)]
#[path = "nodes_test.rs"]
mod tests;
