//! Records events.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use jiff::Timestamp;
use thermocline_crds::Kind;
use tokio::time::Instant;

use crate::{chain, event::Event, home::Home};

/// The same failure is told at most so often.
const SAME_FAILURE: Duration = Duration::from_secs(30);

pub(super) struct Events<H> {
    home: Arc<H>,
    clock: fn() -> Timestamp,
    failures: BTreeMap<String, (String, Instant)>,
}

impl<H: Home> Events<H> {
    pub(super) fn new(home: &Arc<H>, clock: fn() -> Timestamp) -> Self {
        Self { home: Arc::clone(home), clock, failures: BTreeMap::new() }
    }

    pub(super) async fn note(&self, kind: Kind, name: &str, reason: &str, message: &str) {
        tracing::info!(%kind, name, reason, message);
        self.keep(Event::normal((self.clock)(), kind, name, reason, message)).await;
    }

    pub(super) async fn warn(&self, kind: Kind, name: &str, reason: &str, message: &str) {
        self.keep(Event::warning((self.clock)(), kind, name, reason, message)).await;
    }

    /// An event that cannot be kept, such as on a full device, keeps nothing from being done.
    async fn keep(&self, event: Event) {
        if let Err(error) = self.home.event(event).await {
            tracing::error!(error = %chain(&error), "cannot record an event");
        }
    }

    /// A failure that comes again in every round is told once in a while.
    pub(super) async fn failed(&mut self, kind: Kind, name: &str, reason: &str, message: &str) {
        let place = format!("{kind}/{name}/{reason}");
        self.failures.retain(|_, (_, at)| at.elapsed() < SAME_FAILURE);
        if self.failures.get(&place).is_some_and(|(told, _)| told == message) {
            return;
        }
        self.failures.insert(place, (message.to_owned(), Instant::now()));
        tracing::warn!(%kind, name, reason, message);
        self.warn(kind, name, reason, message).await;
    }
}
