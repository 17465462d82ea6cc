//! Which gRPC methods are audited, and what is logged of their requests. Pure.

use std::fmt::Debug;

use prost::Message;
use thermocline_proto::v1;

use super::limiter::Class;

/// Describes an encoded request.
pub(super) type Describe = fn(&[u8]) -> Option<String>;

/// The action, such as `Admin/SetPolicy`, and its class. An unlisted method counts as a change, so that a new one is audited.
pub(super) fn classify(path: &str) -> Option<(&str, Class)> {
    let action = path.strip_prefix("/thermocline.v1.").or_else(|| path.strip_prefix("/thermocline.authority.v1."))?;
    let class = match action.split_once('/')? {
        ("Records", "DeleteRange")
        | ("Restores", "DeleteKeys")
        | ("Recovery", "FenceNodes" | "ForceQuorum" | "DiscardReplica" | "RecreateShard") => Class::Destructive,
        ("Kv" | "Reads" | "Records" | "RedisSessions" | "Authority" | "ValidatorPeer", _) => return None,
        ("Transfer" | "Cuts" | "AuthorityRestore", _)
        | ("Backups", "ExportShard" | "LoadRecords" | "AdvanceRestore")
        | ("Archive", "SetArchivePolicy")
        | ("Restores", "AnnounceRestores" | "CountKeys" | "DrainLoads" | "SetRestoreState") => Class::Repeated,
        ("Admin", "Status" | "Heat" | "Explain" | "PrintStats") | ("Capacity" | "Edge" | "Prefixes", _) => Class::Poll,
        (_, method) if ["Get", "List", "Describe"].into_iter().any(|verb| method.starts_with(verb)) => Class::Poll,
        _ => Class::Change,
    };
    Some((action, class))
}

/// Only for requests that hold neither values nor secrets.
pub(super) fn describer(action: &str) -> Option<Describe> {
    let describe: Describe = match action {
        "Admin/CancelMove" => fields::<v1::CancelMoveRequest>,
        "Admin/ChangeShard" => fields::<v1::ChangeShardRequest>,
        "Admin/Checkpoint" => fields::<v1::CheckpointRequest>,
        "Admin/MoveRange" => fields::<v1::MoveRangeRequest>,
        "Admin/SetPolicy" => fields::<v1::SetPolicyRequest>,
        "Admin/SetTiers" => fields::<v1::SetTiersRequest>,
        "Archive/ArchiveRange" => fields::<v1::ArchiveRangeRequest>,
        "Backups/BeginRestore" => fields::<v1::RestoreRequest>,
        "Recovery/FenceNodes" => fields::<v1::RecoveryFence>,
        "Recovery/ForceQuorum" => fields::<v1::ForceQuorumRequest>,
        "Recovery/DiscardReplica" => fields::<v1::DiscardReplicaRequest>,
        "Recovery/RecreateShard" => fields::<v1::RecreateShardRequest>,
        "Clocks/ResetShardClock" => fields::<v1::ResetShardClockRequest>,
        "Records/DeleteRange" => deleted_range,
        "Restores/DeleteKeys" => deleted_keys,
        "Restores/RelayShardChange" => fields::<v1::RelayShardChangeRequest>,
        "Scrub/StartScrub" => fields::<v1::StartScrubRequest>,
        "SlowLog/UpdateSlowLog" => fields::<v1::UpdateSlowLogRequest>,
        _ => return None,
    };
    Some(describe)
}

fn fields<M: Message + Default + Debug>(encoded: &[u8]) -> Option<String> {
    M::decode(encoded).ok().map(|message| format!("{message:?}"))
}

fn deleted_keys(encoded: &[u8]) -> Option<String> {
    let v1::DeleteKeysRequest { prefix, ranges, .. } = v1::DeleteKeysRequest::decode(encoded).ok()?;
    Some(if let Some((first, last)) = ranges.first().zip(ranges.last()) {
        format!("keys from '{}' to '{}'", first.start.escape_ascii(), last.end.escape_ascii())
    } else if prefix.is_empty() {
        "all keys".to_owned()
    } else {
        format!("keys with the prefix '{}'", prefix.escape_debug())
    })
}

fn deleted_range(encoded: &[u8]) -> Option<String> {
    let v1::DeleteRangeRequest { start, end, .. } = v1::DeleteRangeRequest::decode(encoded).ok()?;
    Some(match (start.is_empty(), end.is_empty()) {
        (true, true) => "all keys".to_owned(),
        (false, true) => format!("keys from '{}'", start.escape_ascii()),
        (_, false) => format!("keys from '{}' to '{}'", start.escape_ascii(), end.escape_ascii()),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn admin_and_unlisted_methods_are_audited_but_not_data_or_replication() {
        for (method, expected) in [
            ("v1.Kv/Put", None),
            ("replica.v1.Replicas/Append", None),
            ("v1.Records/DeleteRange", Some(Class::Destructive)),
            ("v1.Restores/DeleteKeys", Some(Class::Destructive)),
            ("v1.Restores/DrainLoads", Some(Class::Repeated)),
            ("v1.Recovery/ForceQuorum", Some(Class::Destructive)),
            ("v1.Cuts/ReadChanges", Some(Class::Repeated)),
            ("v1.Unlisted/Method", Some(Class::Change)),
            ("authority.v1.ValidatorAdmin/SetMembership", Some(Class::Change)),
            ("v1.Backups/LoadRecords", Some(Class::Repeated)),
            ("v1.Scrub/GetScrubStatus", Some(Class::Poll)),
        ] {
            assert_eq!(classify(&format!("/thermocline.{method}")).map(|(_, class)| class), expected, "{method}");
        }
    }

    #[test]
    fn keys_are_escaped_and_secrets_are_not_described() {
        let request = v1::DeleteRangeRequest { start: "a\n'".into(), end: "b".into(), all: false };
        assert_eq!(deleted_range(&request.encode_to_vec()).unwrap(), r"keys from 'a\n\'' to 'b'");
        assert!(describer("Security/SetBundle").is_none() && describer("Backups/LoadRecords").is_none());
    }
}
