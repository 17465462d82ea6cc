//! Logs refused connections. Each cause appears once a minute, so a frequent one neither floods the log nor hides another.

use std::collections::HashMap;
use std::net::IpAddr;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

const INTERVAL: Duration = Duration::from_mins(1);
/// The causes that are logged in one interval. A peer can vary the text, for example by the dates in its certificate.
const MAX_CAUSES: usize = 32;

/// The time at which each recent cause was logged.
#[derive(Default)]
pub(super) struct FailureLog(Mutex<HashMap<String, Instant>>);

impl FailureLog {
    pub(super) fn record(&self, cause: &str, source: Option<IpAddr>) {
        if self.is_due(cause, Instant::now()) {
            tracing::warn!(
                error = cause,
                source = source.map(tracing::field::display),
                "a connection failed or was refused"
            );
        }
    }

    fn is_due(&self, cause: &str, now: Instant) -> bool {
        let mut logged = self.0.lock();
        logged.retain(|_, at| now < *at + INTERVAL);
        let is_due = logged.len() < MAX_CAUSES && !logged.contains_key(cause);
        if is_due {
            logged.insert(cause.to_owned(), now);
        }
        is_due
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_frequent_cause_hides_no_other_and_varying_causes_are_limited() {
        let (log, now) = (FailureLog::default(), Instant::now());
        assert_eq!(["expired", "expired", "plaintext"].map(|cause| log.is_due(cause, now)), [true, false, true]);
        assert_eq!((0..100).filter(|cause| log.is_due(&cause.to_string(), now)).count(), MAX_CAUSES - 2);
        assert!(log.is_due("expired", now + INTERVAL));
    }
}
