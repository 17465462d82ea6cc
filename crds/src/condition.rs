//! Conditions of objects: what is so, since when, and why.
//!
//! Contract: every condition carries the generation it was judged at, so that a reader can tell a stale verdict; the time of
//! transition moves only when the status does, so that writing the same verdict twice changes nothing. The clock is given.

use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, Time};

use crate::documented::documented;
use crate::reasons::Reason;

documented! {
    /// What a condition is about.
    pub enum ConditionType {
        /// The object is working as specified.
        Ready,
        /// At least one node serves, and no shard is unavailable because of a node that is down.
        Available,
        /// The controller is working toward the desired state.
        Progressing,
        /// Something needs attention, although requests may still be served.
        Degraded,
        /// A device of the tier reports errors or is under its reserve.
        MediaDegraded,
        /// The policy governs its pools.
        InForce,
        /// The migration or backup has finished successfully.
        Complete,
    }
}

documented! {
    /// The conditions that describe a cluster's security.
    #[non_exhaustive]
    pub enum SecurityCondition {
        /// All nodes refuse requests without TLS.
        Encrypted,
        /// All nodes refuse anonymous clients.
        Authenticated,
        /// Each certificate has only the rights of its role: operator, Active node, edge or validator. Only a secured cluster has it.
        RolesSeparated,
    }
}

documented! {
    /// The reasons of a [`SecurityCondition`], and of a StorageUser's Ready.
    #[non_exhaustive]
    pub enum SecurityReason {
        /// The nodes enforce the security settings.
        Enforced,
        /// The cluster's spec does not ask for this protection.
        NotConfigured,
        /// The nodes enforce the security settings, which still allow clients without TLS.
        PlaintextAllowed,
        /// The security settings have not reached all nodes yet.
        RollingOut,
        /// A Secret is missing, or its certificate or password is unusable.
        SecretUnusable,
        /// All nodes and the operator share one certificate, which has the rights of all roles.
        SharedCertificate,
    }
}

documented! {
    /// The conditions that describe a cluster's restore and its continuous backups.
    #[non_exhaustive]
    pub enum BackupCondition {
        /// The cluster has all records of `spec.restoreFrom`.
        Restored,
        /// The newest window of a continuous BackupSchedule is growing.
        Shipping,
    }
}

documented! {
    /// The reasons in conditions about backups and restores.
    #[non_exhaustive]
    pub enum BackupReason {
        /// The backup waits for the cluster or for another backup.
        BackupPending,
        /// The backup is being taken.
        BackupRunning,
        /// The backup can be restored.
        BackupCompleted,
        /// The backup has failed. A schedule tries again with a new Backup.
        BackupFailed,
        /// The restore is running, or waits for the nodes.
        Restoring,
        /// The restore is done.
        RestoreCompleted,
        /// The restore has failed. It is retried after 30 seconds.
        RestoreFailed,
        /// A continuous backup cannot ship changes, or is over a minute behind.
        ShippingStalled,
        /// Changes were dropped before a continuous backup shipped them. A new base backup follows.
        ChangeGap,
        /// A restore that `spec.restoreFrom` does not drive is running or was interrupted. Clients cannot use its keys.
        RestoreUnfinished,
    }
}

documented! {
    /// The conditions that describe the room for more data.
    #[non_exhaustive]
    pub enum CapacityCondition {
        /// The pool cannot grow any further, or an expansion has stalled. Only a pool with `spec.autoscaling` has it.
        ScalingLimited,
        /// No node reports that its filters and indexes have outgrown its memory. Absent from a cluster or pool until one does.
        FiltersFit,
        /// All nodes keep the tier bounds of the policy's `spec.prefixes`. Absent without rules.
        PrefixesPlaced,
        /// No prefix rule of the policy is over its `maxSize`. Absent without rules.
        WithinQuota,
    }
}

documented! {
    /// The reasons of a [`CapacityCondition`].
    #[non_exhaustive]
    pub enum CapacityReason {
        /// The limit that the condition watches is not reached.
        WithinLimits,
        /// The pool has reached the limits of `spec.autoscaling`.
        MaximumReached,
        /// An expansion of the slowest tier has stalled, or its StorageClass allows none and the pool may add no node.
        CannotExpand,
        /// Cold reads also read filters and indexes from the device. The message gives the memory that avoids this.
        FiltersExceedMemory,
        /// All nodes have applied the prefix rules.
        RulesApplied,
        /// A node has not confirmed the prefix rules, or is still promoting pinned records.
        RulesPending,
        /// A prefix rule is ignored, for example because an earlier one has its prefix.
        RuleConflict,
        /// A node lacks a rule's tier, or `fastestTier` is slower than `slowestTier`. The quota still applies.
        InvalidTier,
        /// Pinned records exceed half of a node's tier, so a rule's records are placed by heat.
        DoesNotFit,
        /// Writes that add data under a prefix are refused.
        QuotaExceeded,
    }
}

/// The verdict of a condition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Verdict {
    /// It is so.
    True,
    /// It is not so.
    False,
    /// It could not be found out.
    Unknown,
}

impl Verdict {
    /// As it stands in an object.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::True => "True",
            Self::False => "False",
            Self::Unknown => "Unknown",
        }
    }
}

impl From<bool> for Verdict {
    fn from(so: bool) -> Self {
        if so { Self::True } else { Self::False }
    }
}

/// Writes a verdict into a list of conditions, in place of an older one of the same type.
///
/// Returns whether anything a reader would care about changed (all but the time).
pub fn set(
    conditions: &mut Vec<Condition>,
    about: ConditionType,
    verdict: Verdict,
    reason: Reason,
    message: impl Into<String>,
    observed_generation: Option<i64>,
    now: Timestamp,
) -> bool {
    set_named(conditions, about.as_str(), verdict, reason.as_str(), message, observed_generation, now)
}

/// As [`set`], for any type and reason.
pub fn set_named(
    conditions: &mut Vec<Condition>,
    about: &str,
    verdict: Verdict,
    reason: &str,
    message: impl Into<String>,
    observed_generation: Option<i64>,
    now: Timestamp,
) -> bool {
    let mut new = Condition {
        type_: about.to_owned(),
        status: verdict.as_str().to_owned(),
        reason: reason.to_owned(),
        message: message.into(),
        observed_generation,
        last_transition_time: Time(now),
    };
    let Some(old) = conditions.iter_mut().find(|condition| condition.type_ == new.type_) else {
        conditions.push(new);
        return true;
    };
    if old.status == new.status {
        new.last_transition_time = old.last_transition_time.clone();
    }
    let changed = *old != new;
    *old = new;
    changed
}

/// The condition of a type, if it was ever judged.
#[must_use]
pub fn get(conditions: &[Condition], about: ConditionType) -> Option<&Condition> {
    conditions.iter().find(|condition| condition.type_ == about.as_str())
}

/// Whether a condition is True for this generation; a verdict over an older one does not count.
#[must_use]
pub fn is_true(conditions: &[Condition], about: ConditionType, generation: Option<i64>) -> bool {
    get(conditions, about).is_some_and(|condition| {
        condition.status == Verdict::True.as_str() && condition.observed_generation >= generation
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(second: i64) -> Timestamp {
        Timestamp::from_second(second).unwrap_or_default()
    }

    fn ready(conditions: &mut Vec<Condition>, verdict: bool, message: &str, generation: i64, second: i64) -> bool {
        let reason = if verdict { Reason::AsDeclared } else { Reason::NodesNotReady };
        set(conditions, ConditionType::Ready, verdict.into(), reason, message, Some(generation), at(second))
    }

    #[test]
    fn the_time_moves_only_when_the_status_does() {
        let mut conditions = Vec::new();
        assert!(ready(&mut conditions, false, "1 of 3", 1, 10));
        assert!(!ready(&mut conditions, false, "1 of 3", 1, 20), "the same verdict is no change");
        assert!(ready(&mut conditions, false, "2 of 3", 1, 30));
        assert_eq!(conditions[0].last_transition_time, Time(at(10)));
        assert!(ready(&mut conditions, true, "3 of 3", 1, 40));
        assert_eq!(conditions[0].last_transition_time, Time(at(40)));
        assert_eq!(conditions.len(), 1);
    }

    #[test]
    fn a_verdict_over_an_older_generation_does_not_count() {
        let mut conditions = Vec::new();
        ready(&mut conditions, true, "3 of 3", 1, 10);
        assert!(is_true(&conditions, ConditionType::Ready, Some(1)));
        assert!(!is_true(&conditions, ConditionType::Ready, Some(2)));
        assert!(!is_true(&conditions, ConditionType::Available, Some(1)));
    }
}
