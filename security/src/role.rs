//! The roles of a cluster's members, and how a certificate states one. Pure.
//!
//! Every member's certificate has the policy's member name. A further DNS name, `ROLE.role.MEMBER_NAME`, limits it to one role. A
//! release without roles ignores that name, so old and new nodes accept each other.

use std::fmt;

use tokio_rustls::rustls::pki_types::CertificateDer;

use crate::has_name;

/// The job of a member, which decides the methods that it may call.
#[doc(hidden)]
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum MemberRole {
    /// The operator, or the supervisor of a local cluster.
    Operator,
    /// A node that hosts Raft shards.
    Active,
    /// An edge cache.
    Edge,
    /// A validator of the Authority layer.
    Validator,
}

impl MemberRole {
    /// Every role.
    pub const ALL: [Self; 4] = [Self::Operator, Self::Active, Self::Edge, Self::Validator];

    /// The list of only this role, for [`Dialer::expecting`](crate::Dialer::expecting).
    #[must_use]
    pub const fn alone(self) -> &'static [Self] {
        match self {
            Self::Operator => &[Self::Operator],
            Self::Active => &[Self::Active],
            Self::Edge => &[Self::Edge],
            Self::Validator => &[Self::Validator],
        }
    }

    /// The DNS name that gives a certificate this role.
    #[must_use]
    pub fn dns_name(self, member_name: &str) -> String {
        format!("{self}.role.{member_name}")
    }
}

impl fmt::Display for MemberRole {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(match self {
            Self::Operator => "operator",
            Self::Active => "active",
            Self::Edge => "edge",
            Self::Validator => "validator",
        })
    }
}

/// The member that a certificate identifies.
#[doc(hidden)]
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Identity {
    /// A certificate without a role. It has the rights of all roles, unless the policy requires roles.
    Shared,
    /// A certificate with one role.
    Role(MemberRole),
}

impl Identity {
    /// `None` if the certificate lacks the member name, or names several roles. The handshake must have verified the chain.
    #[must_use]
    pub fn of(certificate: &CertificateDer<'_>, member_name: &str) -> Option<Self> {
        if !has_name(certificate, member_name) {
            return None;
        }
        let mut roles = MemberRole::ALL.into_iter().filter(|role| has_name(certificate, &role.dns_name(member_name)));
        match (roles.next(), roles.next()) {
            (None, _) => Some(Self::Shared),
            (Some(role), None) => Some(Self::Role(role)),
            (Some(_), Some(_)) => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::authority::Authority;

    #[test]
    fn a_member_has_the_member_name_and_at_most_one_exact_role_name() {
        let now = Duration::from_secs(1_800_000_000);
        let authority = Authority::generate(now).unwrap();
        for (names, identity) in [
            ("demo", Some(Identity::Shared)),
            ("demo *.role.demo edge.demo edge.role.other", Some(Identity::Shared)),
            ("demo Edge.Role.demo", Some(Identity::Role(MemberRole::Edge))),
            ("demo edge.role.demo active.role.demo", None),
            ("active.role.demo", None),
        ] {
            let names = Vec::from_iter(names.split(' ').map(String::from));
            assert_eq!(authority.issue(&names, now, now).unwrap().identity("demo"), identity, "{names:?}");
        }
    }
}
