//! Backups, restores and the recovery from accidents. `make test-recovery` also runs the long forms.

mod audit;
mod clouds;
mod cuts;
mod export;
mod latency;
mod manual;
pub(crate) mod point_in_time;
mod quorum;
mod range_deletes;
mod restore_fence;
mod restore_plans;
mod restores;
mod stale;
mod unchanged;
