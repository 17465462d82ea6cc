//! The stages of a move, as its leader's status shows them: which of them those who write notice.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use thermocline_proto::v1;

/// What a move does. In the order in which it does so.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Stage {
    /// The shard is exported and sent.
    Sending,
    /// The receiver looks through the files and installs them.
    Checking,
    /// It applies what was written meanwhile, and both hash what they hold.
    Comparing,
    /// The lead and the members change, and the old copy is wiped.
    CuttingOver,
}

impl Stage {
    fn of(shard: &v1::ShardStatus, job: &v1::ShardJob) -> Self {
        let learns = shard.members.iter().any(|member| member.node == job.to && member.lag.is_some());
        match () {
            () if job.cut_over => Self::CuttingOver,
            () if job.copy_bytes > 0 && job.copied_bytes >= job.copy_bytes => Self::Checking,
            () if job.copy_bytes == 0 && learns => Self::Comparing,
            () => Self::Sending,
        }
    }
}

/// When each stage of one move was first seen.
#[derive(Debug, Default)]
pub struct Stages(BTreeMap<Stage, Instant>);

impl Stages {
    /// Takes in what the leader says now.
    pub fn see(&mut self, shard: &v1::ShardStatus) {
        if let Some(job) = &shard.job {
            self.0.entry(Stage::of(shard, job)).or_insert_with(Instant::now);
        }
    }

    /// Each stage that was seen with its beginning and length; the last one lasts until `end`.
    pub fn spans(&self, end: Instant) -> impl Iterator<Item = (Stage, Instant, Duration)> {
        let ends = self.0.values().skip(1).copied().chain([end]);
        self.0.iter().zip(ends).map(|((stage, begun), end)| (*stage, *begun, end.duration_since(*begun)))
    }
}
