//! The role that each gRPC method needs. Pure.

use thermocline_security::MemberRole;

/// The services whose client methods an edge forwards to the Active nodes.
const FORWARDED_BY_EDGES: [&str; 3] = ["thermocline.v1.Kv", "thermocline.v1.Records", "thermocline.v1.Transfer"];

/// Who may call a method.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Role {
    /// Anyone, without credentials.
    Public,
    /// Any admitted client. The handler checks the keys.
    Client,
    Admin,
    /// An Active node or the operator.
    Member,
    /// One role, or the shared certificate.
    Only(MemberRole),
    /// A connection with the operator's or the shared certificate, even while the policy is not enforced.
    CertifiedMember,
}

/// A method that is not listed is for Active nodes and the operator, so that a new one is closed until it is classified.
pub(super) fn role(path: &str) -> Role {
    match path.strip_prefix('/').and_then(|path| path.split_once('/')).unwrap_or_default() {
        ("grpc.health.v1.Health" | "grpc.reflection.v1.ServerReflection", _) => Role::Public,
        ("thermocline.v1.Kv", "Get" | "BatchGet" | "Put" | "Delete" | "Write" | "WriteMany" | "Scan" | "Route")
        | ("thermocline.v1.Kv", "Watch")
        | ("thermocline.v1.Reads", "GetMany")
        | ("thermocline.authority.v1.Authority", "Describe" | "Read")
        | ("thermocline.v1.Records", "Inspect" | "WriteExpiring" | "SetExpiry" | "DeleteRange")
        | ("thermocline.v1.Transfer", "Export" | "Import")
        | ("thermocline.v1.Admin", "Status" | "Heat" | "Explain") => Role::Client,
        ("thermocline.v1.Admin", "Initialize") | ("thermocline.v1.Capacity", _) => Role::Member,
        (
            "thermocline.v1.Admin" | "thermocline.v1.Statistics" | "thermocline.v1.Backups" | "thermocline.v1.Archive",
            _,
        ) => Role::Admin,
        ("thermocline.v1.Scrub" | "thermocline.v1.Clocks" | "thermocline.v1.Cuts" | "thermocline.v1.Restores", _) => {
            Role::Admin
        }
        ("thermocline.v1.Recovery" | "thermocline.v1.SlowLog", _) | ("thermocline.v1.Prefixes", "GetReport") => {
            Role::Admin
        }
        ("thermocline.authority.v1.AuthorityRestore", _) => Role::Admin,
        ("thermocline.v1.RedisSessions", _) => Role::Only(MemberRole::Edge),
        ("thermocline.v1.Security", _) => Role::CertifiedMember,
        ("thermocline.authority.v1.ValidatorAdmin", "SetMembership") => Role::Only(MemberRole::Operator),
        ("thermocline.authority.v1.ValidatorPeer", _) => Role::Only(MemberRole::Validator),
        ("thermocline.authority.v1.Authority", "Enroll" | "Submit") => Role::Only(MemberRole::Active),
        (service, _) if service.starts_with("thermocline.replica.") => Role::Only(MemberRole::Active),
        _ => Role::Member,
    }
}

/// Whether a certificate with this role may call a method.
pub(super) fn is_open_to(member: MemberRole, path: &str) -> bool {
    match (role(path), member) {
        (Role::Public, _) => true,
        (Role::Only(only), _) => member == only,
        (Role::CertifiedMember, _) => member == MemberRole::Operator,
        (_, MemberRole::Operator | MemberRole::Active) => true,
        (Role::Client, MemberRole::Edge) => {
            path.split('/').nth(1).is_some_and(|service| FORWARDED_BY_EDGES.contains(&service))
        }
        (_, MemberRole::Edge | MemberRole::Validator) => false,
    }
}

/// Whether a method is closed to a user that is denied range deletes. `Records/DeleteRange` is checked with its keys.
pub(super) fn replaces_keys(path: &str) -> bool {
    path == "/thermocline.v1.Restores/DeleteKeys"
}

/// Whether a call may finish after its caller has lost access. These are short, and cutting a write would hide its outcome.
pub(super) fn outlasts_revocation(path: &str) -> bool {
    matches!(
        path.strip_prefix("/thermocline.v1."),
        Some(
            "Kv/Get"
                | "Kv/BatchGet"
                | "Kv/Put"
                | "Kv/Delete"
                | "Kv/Write"
                | "Kv/WriteMany"
                | "Kv/Route"
                | "Reads/GetMany"
                | "Records/Inspect"
                | "Records/WriteExpiring"
                | "Records/SetExpiry"
                | "Transfer/Import"
        )
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_role_may_call_only_the_methods_that_it_needs() {
        for (method, roles) in [
            ("v1.Kv/Put", "operator active edge"),
            ("v1.Kv/Watch", "operator active edge"),
            ("v1.Records/DeleteRange", "operator active edge"),
            ("v1.Transfer/Import", "operator active edge"),
            ("v1.Admin/Status", "operator active"),
            ("v1.Backups/ExportShard", "operator active"),
            ("v1.Cuts/ReadChanges", "operator active"),
            ("v1.Restores/DeleteKeys", "operator active"),
            ("v1.Restores/DrainLoads", "operator active"),
            ("v1.Recovery/ForceQuorum", "operator active"),
            ("replica.v1.CutPeers/Collect", "active"),
            ("v1.Capacity/Advise", "operator active"),
            ("v1.Prefixes/SetRules", "operator active"),
            ("v1.Edge/Preload", "operator active"),
            ("v1.RedisSessions/RelaySession", "edge"),
            ("v1.Unlisted/Method", "operator active"),
            ("v1.Security/SetBundle", "operator"),
            ("replica.v1.Replicas/Append", "active"),
            ("authority.v1.Authority/Read", "operator active"),
            ("authority.v1.AuthorityRestore/Restore", "operator active"),
            ("authority.v1.Authority/Enroll", "active"),
            ("authority.v1.Authority/Submit", "active"),
            ("authority.v1.ValidatorAdmin/SetMembership", "operator"),
            ("authority.v1.ValidatorPeer/GetPage", "validator"),
        ] {
            let allowed =
                MemberRole::ALL.into_iter().filter(|role| is_open_to(*role, &format!("/thermocline.{method}")));
            assert_eq!(Vec::from_iter(allowed.map(|role| role.to_string())).join(" "), roles, "{method}");
        }
    }
}
