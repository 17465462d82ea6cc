//! Tests against local clusters, one module for each feature.

#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, clippy::unwrap_in_result)]

mod archive;
mod authority;
mod balance;
mod batch_get;
mod chain;
mod clocks;
mod contents;
mod counts;
mod credentials;
mod damage;
mod demo;
mod edge;
mod expiry;
mod failover;
mod full_tiers;
mod get_started;
mod hints;
mod isolation;
mod last_copy;
mod leases;
mod local_fleet;
mod lost_state;
mod memory;
mod mobile;
mod model;
mod moves;
mod node;
mod outages;
mod overload;
mod pools;
mod range_reads;
mod read_shares;
mod recovery;
mod redis_applications;
mod redis_port;
mod redis_shards;
mod released;
mod repairs;
mod sick_disk;
mod slow_log;
mod stripes;
mod structures;
mod transfer;
mod watch;
