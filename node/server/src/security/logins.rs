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
/// A repeated login bypasses the throttle, and a repeated outdated password is not counted again.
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
    verified: HashMap<String, (PasswordHash, PasswordMemo)>,
}

/// The logins of a node.
#[derive(Default)]
pub(super) struct Logins {
    state: Arc<Mutex<State>>,
    /// Held during a slow hash.
    turn: Arc<tokio::sync::Mutex<()>>,
}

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
        let recalled = self.state.lock().recall(login, hash, source);
        let (verdict, _turn) = match recalled {
            Some(verdict @ (Verdict::Accepted | Verdict::Throttled)) => (verdict, None),
            // A password that is known to be wrong takes the slow path too, so that its timing does not reveal the user.
            Some(Verdict::Wrong) | None => {
                let turn = Arc::clone(&self.turn).lock_owned().await;
                if let Some(verdict) = connection.verdict(login, hash) {
                    return verdict;
                }
                self.state.lock().verified.retain(|user, _| policy.users.contains_key(user));
                // The thread keeps the turn and counts a failure, even if the caller cancels its request.
                let (state, login, hash) = (Arc::clone(&self.state), login.clone(), hash.clone());
                let slow = move || (verify(&state, &login, &hash, source, recalled), Some(turn));
                tokio::task::spawn_blocking(slow).await.unwrap_or((Verdict::Throttled, None))
            }
        };
        if verdict != Verdict::Throttled {
            connection.record(login, hash, verdict);
        }
        verdict
    }
}

/// `recalled` is the verdict from before the wait for the turn, whose failure has been counted.
fn verify(
    state: &Mutex<State>,
    login: &Login,
    hash: &PasswordHash,
    source: Option<IpAddr>,
    recalled: Option<Verdict>,
) -> Verdict {
    let recalled = recalled.or_else(|| state.lock().recall(login, hash, source));
    if let Some(verdict @ (Verdict::Accepted | Verdict::Throttled)) = recalled {
        return verdict;
    }
    if let Some(memo) = hash.verify(&login.password) {
        state.lock().verified.insert(login.user.clone(), (hash.clone(), memo));
        return Verdict::Accepted;
    }
    if recalled.is_none() {
        state.lock().throttle.record_failure(source, &login.user, Instant::now());
    }
    // An unknown name may be a password in the wrong field.
    let user = if *hash == PasswordHash::DECOY { "(unknown)" } else { &login.user };
    tracing::warn!(user, source = source.map(tracing::field::display), "a login failed");
    Verdict::Wrong
}

impl State {
    /// The verdict, if it needs no slow hash. A failure is counted at once, so that parallel guesses cannot outrun the throttle.
    fn recall(&mut self, login: &Login, hash: &PasswordHash, source: Option<IpAddr>) -> Option<Verdict> {
        if !self.throttle.allows(source, &login.user, Instant::now()) {
            return Some(Verdict::Throttled);
        }
        let (_, memo) = self.verified.get(&login.user).filter(|(verified, _)| verified == hash)?;
        if hash.recalls(memo, &login.password) {
            return Some(Verdict::Accepted);
        }
        self.throttle.record_failure(source, &login.user, Instant::now());
        Some(Verdict::Wrong)
    }
}
