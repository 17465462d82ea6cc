//! What every change must keep, on a real Kubernetes: `make e2e`.
//!
//! The operator is installed; each test has a namespace of its own, so they run side by side. `KUBECONFIG` names the cluster,
//! `THERMOCLINE_IMAGE` the image of our programs.
#![allow(clippy::expect_used, clippy::panic)] // test helpers

mod admission;
mod approval;
mod autoscaling;
mod backup;
mod chart;
mod documentation;
mod layers;
mod legacy;
mod load;
mod manifests;
mod migrations;
mod monitoring;
mod nodes;
mod page;
mod place;
mod quickstart;
mod recording;
mod recovery;
mod rollout;
mod security;
mod tiering;
mod unattended;
mod volumes;
