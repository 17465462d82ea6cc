//! The gRPC contracts of Thermocline and their generated code.
//!
//! A leaf: it knows neither the engine nor the API types. The contracts themselves are documented in
//! `proto/thermocline/v1/*.proto`; this crate only names the generated modules.

use std::time::Duration;

#[doc(hidden)]
pub mod device_marker;
mod member_fault;
mod restores;

#[allow(missing_docs, clippy::all, clippy::pedantic, clippy::nursery)]
#[allow(clippy::unwrap_used, clippy::expect_used, clippy::use_self, clippy::or_fun_call)]
mod generated {
    // The generated code of one package names the other by its place in here.
    pub mod v1 {
        tonic::include_proto!("thermocline.v1");
    }
    pub mod authority {
        pub mod v1 {
            tonic::include_proto!("thermocline.authority.v1");
        }
    }
    pub mod watch {
        include!(concat!(env!("OUT_DIR"), "/watch/thermocline.v1.rs"));
    }
    pub mod replica {
        pub mod v1 {
            tonic::include_proto!("thermocline.replica.v1");
        }
    }
}

/// Version 1 of the contracts: `thermocline.v1.Kv` and `thermocline.v1.Admin`.
pub use generated::v1;

/// The client and server of `thermocline.v1.Kv/Watch`. Its messages are in [`v1`].
pub mod watch {
    pub use crate::generated::watch::kv_client::KvClient as WatchClient;
    pub use crate::generated::watch::kv_server::{Kv as Watch, KvServer as WatchServer};

    /// The path at which to route [`WatchServer`]. It shares its service name with [`crate::v1::kv_server::KvServer`].
    pub const PATH: &str = "/thermocline.v1.Kv/Watch";
}

/// The APIs of the Authority layer.
pub mod authority {
    /// Version 1: `thermocline.authority.v1`.
    pub use crate::generated::authority::v1;
}

/// What replicas of a shard write to their logs and tell each other.
pub mod replica {
    /// Version 1: `thermocline.replica.v1`.
    pub use crate::generated::replica::v1;
}

/// The encoded descriptor set, for gRPC reflection.
pub const DESCRIPTOR_SET: &[u8] = include_bytes!(concat!(env!("OUT_DIR"), "/thermocline_descriptor.bin"));

/// The longest key a node takes, in bytes.
pub const MAX_KEY_BYTES: usize = 4 * 1024;
/// The longest value a node takes, in bytes.
pub const MAX_VALUE_BYTES: usize = 8 * 1024 * 1024;
/// The largest message of the Backups service: a few MiB of records, a longest value and a heat digest.
pub const MAX_BACKUP_MESSAGE_BYTES: usize = 32 * 1024 * 1024;
/// The most keys in one [`v1::GetManyRequest`].
pub const MAX_GET_MANY_KEYS: usize = 128;
/// A write to a shard is over after so long, answered or not: its client does not send it again, and no node has it wait. Shards
/// remember writes for twice as long.
pub const LONGEST_WRITE: Duration = Duration::from_secs(5 * 60);
/// The metadata key of the [`v1::RangeMismatch`] detail.
pub const RANGE_MISMATCH_METADATA: &str = "thermocline-range-bin";
/// The metadata key with which a Status call selects the measure in [`v1::DeviceLoad::io_percent`].
pub const IO_MEASURE_METADATA: &str = "thermocline-io-measure";
/// The value of [`IO_MEASURE_METADATA`] that selects saturation instead of utilization.
pub const IO_SATURATION: &str = "saturation";
/// In [`v1::NodeStatus`]'s `health_reason`: writes are refused for want of space on a device, not for anything else.
pub const UNDER_RESERVE: &str = "is under its reserve";
/// In the message of a RESOURCE_EXHAUSTED status: a prefix rule refuses the write.
#[doc(hidden)]
pub const OVER_QUOTA: &str = "is over its quota";
/// In [`v1::NodeStatus`]'s `health_reason`: a validator refuses shipments because its tiers have reached their sizes.
#[doc(hidden)]
pub const TIERS_ARE_FULL: &str = "its tiers are full";
/// The metadata key of the cluster's id in calls between nodes.
pub const CLUSTER_METADATA: &str = "thermocline-cluster";
/// The metadata key of the number of the node that a call between nodes is for: another one may have its address by now.
pub const NODE_METADATA: &str = "thermocline-node";
/// The metadata key of the [`v1::Misrouted`] detail.
pub const MISROUTED_METADATA: &str = "thermocline-misrouted-bin";
/// The metadata key of the node's zone in the response to a Route call.
#[doc(hidden)]
pub const ZONE_METADATA: &str = "thermocline-zone-bin";
/// The metadata key with which a BatchGet call sets the size limit of its response, in bytes.
pub const MAX_RESPONSE_METADATA: &str = "thermocline-max-response-bytes";
/// The metadata key with which a BeginRestore call raises the versions of every shard above a decimal number.
pub const VERSION_FLOOR_METADATA: &str = "thermocline-version-floor";
/// The metadata key with which an Initialize call fences clients until a restore is done.
#[doc(hidden)]
pub const AWAIT_RESTORE_METADATA: &str = "thermocline-await-restore";
/// The metadata key that marks a Write or Import call as part of a bulk load, whose records may bypass the faster tiers.
#[doc(hidden)]
pub const BULK_METADATA: &str = "thermocline-bulk";

/// The type under which `thermoctl` imports a hash whose fields have TTLs. A node of 0.2.0 refuses it, but would store a hash
/// without them.
#[doc(hidden)]
pub const EXPIRING_HASH_TYPE: i32 = 100;
/// In a cluster with shards the keys from this one on are the cluster's own.
pub const FIRST_OWN_KEY: &[u8] = &[0xff, 0xff];
