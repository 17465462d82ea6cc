//! Sends a connection's invalidations, itself or through the connection that it redirects to.

use std::task::{Context, Poll};

use bytes::Bytes;
use thermocline_structures::{Protocol, Reply};

use super::{Caching, Mode};
use crate::memory::footprint;
use crate::session::{Session, bulks, count};
use crate::tracking::Invalidation;

const CHANNEL: &str = "__redis__:invalidate";

impl Caching {
    /// Empties the inbox, and leaves out the changes that the connection has made itself.
    fn take_invalidation(&mut self) -> Invalidation {
        let mut invalidation = self.inbox.take();
        match &mut invalidation {
            Invalidation::All => self.own_changes.clear(),
            Invalidation::Names(names) => names.retain(|name| match self.own_changes.remove(name) {
                Some(changes) if changes > 1 => {
                    self.own_changes.insert(name.clone(), changes - 1);
                    false
                }
                changes => changes.is_none(),
            }),
        }
        invalidation
    }
}

impl Session {
    pub(in crate::session) fn has_invalidations(&self) -> bool {
        self.caching.as_ref().is_some_and(|caching| caching.inbox.has_items())
            || (self.client.redirected.has_items() && self.takes_redirected())
    }

    pub(in crate::session) fn poll_invalidations(&self, context: &Context<'_>) -> Poll<()> {
        let has_own = self.caching.as_ref().is_some_and(|caching| caching.inbox.poll_ready(context).is_ready());
        let has_redirected = self.takes_redirected() && self.client.redirected.poll_ready(context).is_ready();
        if has_own || has_redirected { Poll::Ready(()) } else { Poll::Pending }
    }

    /// In RESP2 they are messages, and wait for a subscription.
    fn takes_redirected(&self) -> bool {
        self.output.protocol == Protocol::Resp3 || self.is_subscribed()
    }

    pub(in crate::session) fn deliver_invalidations(&mut self) {
        if !self.has_invalidations() || self.output.is_full() {
            return;
        }
        self.deliver_own();
        if self.client.redirected.has_items() && self.takes_redirected() {
            if self.client.accepts_redirects() {
                self.push_invalidation(self.client.redirected.take());
            } else {
                // The client notices this, but not a lost invalidation.
                self.client.closed.cancel();
            }
        }
    }

    fn deliver_own(&mut self) {
        let Some(caching) = self.caching.as_mut().filter(|caching| caching.inbox.has_items()) else { return };
        let (invalidation, is_broadcast) = (caching.take_invalidation(), caching.mode == Mode::Broadcast);
        let redirect = caching.redirect.as_ref().map(|(id, target)| (*id, target.upgrade()));
        match (redirect, invalidation) {
            (_, Invalidation::Names(names)) if names.is_empty() => {}
            (Some((_, Some(target))), Invalidation::All) => target.redirected.flush(),
            (Some((_, Some(target))), Invalidation::Names(names)) => {
                names.iter().for_each(|name| target.redirected.push(name));
            }
            // As in Redis, such a connection cannot be told.
            _ if self.output.protocol == Protocol::Resp2 => {}
            (Some((id, None)), _) => {
                self.output.push(&Reply::Push(vec![Reply::bulk("tracking-redir-broken"), count(id)]));
            }
            (None, Invalidation::Names(names)) if !is_broadcast => {
                names.into_iter().for_each(|name| self.push_invalidation(Invalidation::Names(vec![name])));
            }
            (None, invalidation) => self.push_invalidation(invalidation),
        }
    }

    fn push_invalidation(&mut self, invalidation: Invalidation) {
        let names = match invalidation {
            Invalidation::Names(names) if self.output.try_reserve(footprint(&names)) => bulks(names),
            _ => Reply::Null,
        };
        let header: &[&'static str] =
            if self.output.protocol == Protocol::Resp3 { &["invalidate"] } else { &["message", CHANNEL] };
        let header = header.iter().map(|word| Reply::Bulk(Bytes::from_static(word.as_bytes())));
        self.output.push(&Reply::Push(header.chain([names]).collect()));
    }
}
