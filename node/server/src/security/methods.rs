//! The role that each gRPC method needs. Pure.

/// Who may call a method.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Role {
    /// Anyone, without credentials.
    Public,
    /// Any admitted client. The handler checks the keys.
    Client,
    Admin,
    Member,
    /// A connection with the cluster's certificate, even while the policy is not enforced.
    CertifiedMember,
}

/// A method that is not listed is for members, so that a new one is closed until it is classified.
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
        ("thermocline.v1.Admin", "Initialize") => Role::Member,
        (
            "thermocline.v1.Admin" | "thermocline.v1.Statistics" | "thermocline.v1.Backups" | "thermocline.v1.Archive",
            _,
        ) => Role::Admin,
        ("thermocline.v1.Scrub" | "thermocline.v1.Clocks", _) => Role::Admin,
        ("thermocline.v1.Security", _) => Role::CertifiedMember,
        _ => Role::Member,
    }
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
