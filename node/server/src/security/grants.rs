//! The callers that a policy admits, and which of them lose access when it changes.

use std::collections::BTreeMap;
use std::sync::Arc;

use thermocline_security::{Access, AccessPolicy, PasswordHash, Rights, Stage};

use super::Caller;

/// Whom a grant is for.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Subject {
    /// A connection with the cluster's certificate.
    Member,
    /// Any connection, while the policy is not enforced yet.
    Unchecked,
    Anonymous,
    User(String),
}

struct Grant {
    caller: Arc<Caller>,
    password: Option<PasswordHash>,
}

impl Grant {
    /// Whether the streams that were opened under this grant may go on.
    fn survives(&self, rights: &Rights, password: Option<&PasswordHash>) -> bool {
        rights.includes(&self.caller.rights) && self.password.as_ref() == password
    }
}

/// Grants by subject, and by whether the connection uses TLS.
pub(super) struct Grants(BTreeMap<(Subject, bool), Grant>);

impl Grants {
    /// A grant that survives keeps its revocation token, so that a later revocation reaches its open streams.
    pub(super) fn new(policy: &AccessPolicy, previous: Option<&Self>) -> Self {
        let is_enforced = policy.stage == Stage::Enforce;
        let mut subjects = vec![(Subject::Member, Rights::new(true), None)];
        subjects.extend((!is_enforced).then(|| (Subject::Unchecked, Rights::new(true), None)));
        let all_keys = Rights::new(false).with("", Access::ReadWrite);
        subjects.extend(policy.allow_anonymous.then_some((Subject::Anonymous, all_keys, None)));
        for (name, user) in &policy.users {
            subjects.push((Subject::User(name.clone()), user.rights.clone(), Some(&user.password_hash)));
        }
        let transports: &[bool] = if policy.allow_plaintext || !is_enforced { &[true, false] } else { &[true] };
        let mut grants = BTreeMap::new();
        for (subject, rights, password) in subjects {
            for uses_tls in transports {
                let key = (subject.clone(), *uses_tls);
                let kept = previous.and_then(|all| all.0.get(&key)).filter(|old| old.survives(&rights, password));
                let caller = Caller {
                    description: match &subject {
                        Subject::User(name) => format!("user {name}"),
                        _ => "an anonymous client".to_owned(),
                    },
                    is_member: matches!(subject, Subject::Member | Subject::Unchecked),
                    rights: rights.clone(),
                    revoked: kept.map(|old| old.caller.revoked.clone()).unwrap_or_default(),
                };
                grants.insert(key, Grant { caller: Arc::new(caller), password: password.cloned() });
            }
        }
        Self(grants)
    }

    pub(super) fn get(&self, subject: Subject, uses_tls: bool) -> Option<Arc<Caller>> {
        self.0.get(&(subject, uses_tls)).map(|grant| Arc::clone(&grant.caller))
    }

    /// Ends the streams of the callers that have less access under `next`.
    pub(super) fn revoke_for(&self, next: &Self) {
        for (key, old) in &self.0 {
            if !next.0.get(key).is_some_and(|new| old.survives(&new.caller.rights, new.password.as_ref())) {
                old.caller.revoked.cancel();
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use thermocline_security::User;

    use super::*;

    fn policy(prefix: &str) -> AccessPolicy {
        let mut policy = AccessPolicy::default();
        let user = User::new(PasswordHash::DECOY, Rights::new(false).with(prefix, Access::Read));
        policy.users.insert("app".to_owned(), user);
        policy
    }

    /// Whether a stream that is opened under the first policy has been ended after the last one.
    fn is_revoked(uses_tls: bool, policies: &[AccessPolicy]) -> bool {
        let mut grants = Grants::new(&policies[0], None);
        let caller = grants.get(Subject::User("app".to_owned()), uses_tls).unwrap();
        for policy in &policies[1..] {
            let next = Grants::new(policy, Some(&grants));
            grants.revoke_for(&next);
            grants = next;
        }
        caller.revoked.is_cancelled()
    }

    #[test]
    fn only_a_loss_of_access_ends_streams() {
        assert!(!is_revoked(true, &[policy("a/b"), policy("a/b"), policy("a/")]));
        assert!(is_revoked(true, &[policy("a/"), policy("a/b")]));
        assert!(is_revoked(true, &[policy("a/b"), policy("a/"), AccessPolicy::default()]));
    }

    #[test]
    fn a_new_password_ends_streams() {
        let mut changed = policy("a/");
        changed.users.get_mut("app").unwrap().password_hash = PasswordHash::new(b"new", [1; 16]);
        assert!(is_revoked(true, &[policy("a/"), changed]));
    }

    #[test]
    fn forbidding_plaintext_ends_only_plaintext_streams() {
        let mut policies = [policy("a/"), policy("a/")];
        policies[0].allow_plaintext = true;
        assert_eq!([true, false].map(|uses_tls| is_revoked(uses_tls, &policies)), [false, true]);
    }
}
