//! The reasons that conditions carry: one list, documented, for people and for alerts.
//!
//! Contract: a reason is never reused with another meaning; an unknown state is a reason of its own.

use crate::documented::documented;

documented! {
    /// Why a condition is as it is. The text form is the variant's name.
    pub enum Reason {
        /// The observed state matches the spec.
        AsDeclared,
        /// Nodes are being started or reconfigured.
        Reconciling,
        /// Some nodes are unreachable or not ready. The message names them.
        NodesNotReady,
        /// The nodes serve, but their version, volume size or spread differs from the spec. The message says which.
        NotAsDeclared,
        /// No node responds.
        NoNodeReady,
        /// A node's process exits repeatedly. The message gives the exit status and the location of the log.
        CrashLooping,
        /// A node's process rejects its startup configuration, so a restart does not help. The message is the node's
        /// own error and says what to correct.
        Refused,
        /// A node's process cannot be started. The message gives the cause.
        CannotStart,
        /// A device has less free space than its reserve, or a node's tiers are full. Reads continue, and writes are
        /// rejected until space is freed. The message names the remedy.
        OutOfSpace,
        /// The fastest tier is full because corrupt files block its compaction. Reads continue, and writes are
        /// rejected. The message is the node's own error and names the tier.
        TierDamaged,
        /// A node's process was stopped on request.
        Stopped,
        /// A node is being drained. The message gives the number of remaining replicas.
        Draining,
        /// Reconciliation is suspended by `spec.pause`.
        Paused,
        /// A referenced object does not exist. The message names it.
        ReferenceNotFound,
        /// The spec passed schema validation but cannot be applied. The message gives the cause and the allowed values.
        InvalidSpec,
        /// Another object governs the same pools or resources. The message names it.
        Conflict,
        /// The nodes apply this policy.
        InForce,
        /// A tier is over its high watermark, and its data is being evicted.
        OverWatermark,
        /// A device reports errors or is under its reserve. The message names the node and the tier.
        MediaErrors,
        /// The migration is waiting to start, or no pool references the tier.
        Waiting,
        /// The migration is running.
        Moving,
        /// The migration is paused by `desired: Pause`.
        PausedByRequest,
        /// The migration was proposed and waits for `approved: true`. The message gives the deadline.
        NeedsApproval,
        /// The copied data is being compared with its source.
        Verifying,
        /// The migration never started, because it was not approved in time or its reason no longer applies. The
        /// message says which.
        Expired,
        /// The migration finished successfully.
        Completed,
        /// The migration was cancelled by `desired: Cancel`.
        Cancelled,
        /// The migration failed. The message gives the cause.
        Failed,
        /// The state could not be determined.
        Unknown,
        /// A node cannot reach another running node directly. The message names both, and the node that relays their
        /// traffic.
        LinkBroken,
    }
}
