//! Presents the lanes of the [`Network`] as commonware's p2p channels.

use std::io;
use std::num::NonZeroUsize;
use std::sync::Arc;
use std::time::SystemTime;

use commonware_actor::{Feedback, Unreliable};
use commonware_cryptography::ed25519::PublicKey;
use commonware_p2p::{CheckedSender, LimitedSender, Message, Receiver, Recipients};
use commonware_runtime::IoBufs;
use thermocline_proto::authority::v1::Lane;
use tokio::sync::mpsc;

use super::network::Network;

#[derive(Debug)]
pub(super) struct Inbox {
    pub(super) lane: Lane,
    pub(super) messages: mpsc::Receiver<Message<PublicKey>>,
}

impl Receiver for Inbox {
    type Error = io::Error;
    type PublicKey = PublicKey;

    async fn recv(&mut self) -> io::Result<Message<PublicKey>> {
        self.messages.recv().await.ok_or_else(|| io::ErrorKind::BrokenPipe.into())
    }

    fn capacity(&self) -> NonZeroUsize {
        NonZeroUsize::new(self.messages.max_capacity()).unwrap_or(NonZeroUsize::MIN)
    }
}

#[derive(Clone)]
pub(super) struct Outbox {
    pub(super) network: Arc<Network>,
    pub(super) lane: Lane,
}

pub(super) struct Addressed<'a> {
    outbox: &'a Outbox,
    recipients: Vec<PublicKey>,
}

impl LimitedSender for Outbox {
    type PublicKey = PublicKey;
    type Checked<'a> = Addressed<'a>;

    fn check(&mut self, recipients: Recipients<PublicKey>) -> Result<Addressed<'_>, SystemTime> {
        let recipients = match recipients {
            Recipients::All => self.network.peer_keys(),
            Recipients::Some(keys) => keys,
            Recipients::One(key) => vec![key],
        };
        Ok(Addressed { outbox: self, recipients })
    }
}

impl CheckedSender for Addressed<'_> {
    type PublicKey = PublicKey;

    fn recipients(&self) -> Vec<PublicKey> {
        self.recipients.clone()
    }

    fn send(self, message: impl Into<IoBufs> + Send, _priority: bool) -> Unreliable<Feedback> {
        self.outbox.network.send(&self.recipients, self.outbox.lane, &message.into().coalesce().into());
        Unreliable::new(Feedback::Ok)
    }
}
