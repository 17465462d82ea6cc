//! Checks passwords. The slow hash runs once for each right password, and never on more than one CPU.

use std::collections::{HashMap, VecDeque};
use std::net::IpAddr;
use std::sync::Arc;

use parking_lot::Mutex;
use subtle::ConstantTimeEq;
use thermocline_security::{AccessPolicy, Login, PasswordHash, PasswordMemo};
use tokio::time::Instant;

use super::throttle::Throttle;

/// A proxy can send the requests of several users over one connection.
const LOGINS_PER_CONNECTION: usize = 8;

/// The outcome of a login.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Verdict {
    Accepted,
    Wrong,
    /// The password was not checked, because of earlier failures.
    Throttled,
}

/// The recent logins of one connection, each with the hash that it was checked against.
///
/// A connection that has logged in is never throttled, and one that repeats an outdated password fails only once.
#[derive(Default)]
pub(super) struct ConnectionLogins(Mutex<VecDeque<(Login, PasswordHash, Verdict)>>);

impl ConnectionLogins {
    fn verdict(&self, login: &Login, hash: &PasswordHash) -> Option<Verdict> {
        let is_same = |known: &Login| known.user == login.user && bool::from(known.password.ct_eq(&login.password));
        self.0.lock().iter().find(|(known, against, _)| against == hash && is_same(known)).map(|(.., verdict)| *verdict)
    }

    /// Another password discards the user's accepted login. Otherwise a guess through a shared connection could bypass the throttle.
    fn forget_accepted(&self, user: &str) {
        self.0.lock().retain(|(known, _, verdict)| known.user != user || *verdict != Verdict::Accepted);
    }

    fn record(&self, login: &Login, hash: &PasswordHash, verdict: Verdict) {
        let mut recent = self.0.lock();
        recent.truncate(LOGINS_PER_CONNECTION - 1);
        recent.push_front((login.clone(), hash.clone(), verdict));
    }
}

#[derive(Default)]
struct State {
    throttle: Throttle,
    verified: HashMap<String, PasswordMemo>,
}

/// The logins of a node. They take turns, so that no guess is answered before the failure of the one before it is counted.
#[derive(Default)]
pub(super) struct Logins(Arc<tokio::sync::Mutex<State>>);

impl Logins {
    pub(super) async fn check(
        &self,
        policy: &AccessPolicy,
        login: &Login,
        source: Option<IpAddr>,
        connection: &ConnectionLogins,
    ) -> Verdict {
        let hash = policy.users.get(&login.user).map_or(&PasswordHash::DECOY, |user| &user.password_hash);
        if let Some(verdict) = connection.verdict(login, hash) {
            return verdict;
        }
        connection.forget_accepted(&login.user);
        let mut state = Arc::clone(&self.0).lock_owned().await;
        if let Some(verdict) = connection.verdict(login, hash) {
            return verdict;
        }
        if !state.throttle.allows(source, &login.user, Instant::now()) {
            return Verdict::Throttled;
        }
        state.verified.retain(|user, _| policy.users.contains_key(user));
        // The thread keeps the lock and counts a failure, even if the caller cancels its request.
        let (owned_login, owned_hash) = (login.clone(), hash.clone());
        let verify = move || (state.verify(&owned_login, &owned_hash, source), state);
        let Ok((verdict, _state)) = tokio::task::spawn_blocking(verify).await else { return Verdict::Throttled };
        connection.record(login, hash, verdict);
        verdict
    }
}

impl State {
    fn verify(&mut self, login: &Login, hash: &PasswordHash, source: Option<IpAddr>) -> Verdict {
        if self.verified.get(&login.user).is_some_and(|memo| hash.recalls(memo, &login.password)) {
            return Verdict::Accepted;
        }
        if let Some(memo) = hash.verify(&login.password) {
            self.verified.insert(login.user.clone(), memo);
            return Verdict::Accepted;
        }
        self.throttle.record_failure(source, &login.user, Instant::now());
        // An unknown name may be a password in the wrong field.
        let user = if *hash == PasswordHash::DECOY { "(unknown)" } else { &login.user };
        tracing::warn!(user, source = source.map(tracing::field::display), "a login failed");
        Verdict::Wrong
    }
}
