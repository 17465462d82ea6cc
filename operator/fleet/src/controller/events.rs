//! Records events.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use jiff::Timestamp;
use thermocline_crds::{Kind, Object};
use tokio::time::Instant;

use crate::{chain, desired, event::Event, home::Home};

/// The same failure is told at most so often.
const SAME_FAILURE: Duration = Duration::from_secs(30);

pub(super) struct Events<H> {
    home: Arc<H>,
    clock: fn() -> Timestamp,
    failures: BTreeMap<String, (String, Instant)>,
    /// The warning about an ignored field that was recorded last, while it applies.
    ignored: Option<String>,
}

impl<H: Home> Events<H> {
    pub(super) fn new(home: &Arc<H>, clock: fn() -> Timestamp) -> Self {
        Self { home: Arc::clone(home), clock, failures: BTreeMap::new(), ignored: None }
    }

    pub(super) async fn note(&self, kind: Kind, name: &str, reason: &str, message: &str) {
        tracing::info!(%kind, name, reason, message);
        self.keep(Event::normal((self.clock)(), kind, name, reason, message)).await;
    }

    pub(super) async fn warn(&self, kind: Kind, name: &str, reason: &str, message: &str) {
        self.keep(Event::warning((self.clock)(), kind, name, reason, message)).await;
    }

    /// Warns about an ignored field when its value is first seen.
    pub(super) async fn warn_of_ignored_field(&mut self, objects: &[Object]) {
        let found = objects.iter().find_map(|object| Some((object, desired::durability_warning(object)?)));
        if let Some((object, warning)) = &found
            && self.ignored.as_ref() != Some(warning)
        {
            self.warn(object.kind(), object.name(), "FieldIgnored", warning).await;
        }
        self.ignored = found.map(|(_, warning)| warning);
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
