//! The fleet: brings the nodes of a home to what its objects declare. First home: this machine.
//!
//! # Shape
//!
//! - [`home`]: what a home must offer. The Kubernetes home will offer the same; nothing outside [`local`] knows of processes
//!   or folders.
//! - Pure, from values to values: [`parts`] (the objects, parsed), [`desired`] (objects -> what every node should run), [`render`] (a node's configuration),
//!   [`policy_message`] (what a node is told of a policy), [`revision`] (generations that only grow), [`roster`] (which nodes a pool
//!   has), [`reconcile`] (desired and observed -> actions), [`restart`] (whether a node can be spared), [`migration`] (how far a move
//!   is and what to do next), [`held_tiers`] (which tiers may not be taken away), [`status`] (what is told in the objects).
//! - `last_copy`: whether the shards can do without a node, and which nodes the unavailable ones need. Pure.
//! - `capacity`: whether a filling node is being relieved, and what else would give it room. Pure.
//! - `autoscaling`: when a pool grows, and how far it has. Pure.
//! - `prefixes`: the rules by key prefix, their usage and their quotas. Pure.
//! - `evacuation`: which nodes leave a host that is being drained, and which may be evicted meanwhile. Pure.
//! - [`watch`]: the nodes' Status streams, the only source of figures.
//! - [`moves`]: the moves that nodes carry out for Migrations.
//! - [`rebalance`], [`migrations`]: moves between nodes, as the planner sees them and as objects.
//! - [`security`]: certificates and users, and their rollout to the nodes.
//! - `backups`: Backups, their schedules, and the restore of a new cluster.
//! - `layers`: Edge and Authority pools, and the archive.
//! - [`controller`]: the loop that reads, decides, executes and tells.
//! - [`local`]: the local home: objects as files, nodes as processes on 127.0.0.N.

mod autoscaling;
mod backups;
mod begin;
mod capacity;
pub mod controller;
mod copies;
pub mod desired;
mod evacuation;
pub mod event;
mod followed;
#[doc(hidden)]
pub mod forecast;
pub mod held_tiers;
pub mod home;
mod last_copy;
mod layers;
pub mod local;
pub mod migration;
pub mod migrations;
pub mod moves;
mod news;
pub mod parts;
pub mod policy_message;
mod pools;
#[doc(hidden)]
pub mod prefixes;
mod read_window;
pub mod rebalance;
pub mod reconcile;
pub mod render;
pub mod restart;
pub mod revision;
pub mod roster;
pub mod security;
pub mod status;
mod status_codec;
mod tier_settings;
pub mod watch;

pub use thermocline_backup::chain;
