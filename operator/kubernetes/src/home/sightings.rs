//! Since when pods are as they are, as this operator has seen it.
//!
//! The times that stand in a pod are those of other machines, whose clocks may be minutes off: by them a pod that has only begun to stop
//! would look as if its machine were lost. So nobody compares them with the clock here. An operator that has just begun counts anew.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt;
use parking_lot::Mutex;
use thermocline_fleet::home::GOOD_RUN;
use tokio::time::Instant;

/// What a pod does.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Condition {
    /// It runs or is to.
    There,
    /// It was asked to end.
    Stopping,
    /// It has ended, and runs nothing any more.
    Ended,
}

impl Condition {
    pub(super) fn of(pod: &Pod) -> Self {
        if pod.metadata.deletion_timestamp.is_some() {
            Self::Stopping
        } else if super::observe::has_ended(pod) {
            Self::Ended
        } else {
            Self::There
        }
    }
}

/// What was seen of pods, by their uids.
#[derive(Default)]
pub(super) struct Sightings {
    /// What they do, and since when.
    conditions: Mutex<BTreeMap<String, (Condition, Instant)>>,
    /// Since when they have been stranded.
    stranded: Mutex<BTreeMap<String, Instant>>,
    /// By their names, which outlive them: the last one that ended, and how many did in a row.
    ends: Mutex<BTreeMap<String, (String, u32)>>,
}

impl Sightings {
    /// For how long a pod has done what it does.
    pub(super) fn since(&self, pod: &Pod) -> Duration {
        let (now, condition) = (Instant::now(), Condition::of(pod));
        let mut all = self.conditions.lock();
        let seen = all.entry(pod.uid().unwrap_or_default()).or_insert((condition, now));
        if seen.0 != condition {
            *seen = (condition, now);
        }
        now - seen.1
    }

    /// How many pods of this one's name have ended in a row without a good run, this one too.
    pub(super) fn ended_in_a_row(&self, pod: &Pod) -> u32 {
        let (name, uid, mut all) = (pod.name_any(), pod.uid().unwrap_or_default(), self.ends.lock());
        if Condition::of(pod) == Condition::Ended {
            let (last, in_a_row) = all.entry(name).or_default();
            if *last != uid {
                (*last, *in_a_row) = (uid, in_a_row.saturating_add(1));
            }
            return *in_a_row;
        }
        if super::observe::is_ready(pod) && self.since(pod) >= GOOD_RUN {
            all.remove(&name);
        }
        all.get(&name).map_or(0, |(_, in_a_row)| *in_a_row)
    }

    /// For how long a pod has been stranded; zero where it is not.
    pub(super) fn stranded_for(&self, pod: &Pod, is_stranded: bool) -> Duration {
        let (uid, mut all) = (pod.uid().unwrap_or_default(), self.stranded.lock());
        if !is_stranded {
            all.remove(&uid);
            return Duration::ZERO;
        }
        all.entry(uid).or_insert_with(Instant::now).elapsed()
    }

    /// Forgets pods that are not there any more.
    pub(super) fn retain(&self, pods: &[Arc<Pod>]) {
        let is_there = |uid: &String| pods.iter().any(|pod| pod.metadata.uid.as_ref() == Some(uid));
        self.conditions.lock().retain(|uid, _| is_there(uid));
        self.stranded.lock().retain(|uid, _| is_there(uid));
        self.ends.lock().retain(|name, _| pods.iter().any(|pod| pod.metadata.name.as_ref() == Some(name)));
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn pods_of_one_name_that_end_are_counted_until_one_has_served_for_a_while() {
        let sightings = Sightings::default();
        let count = |uid: &str, status: &str| {
            let pod = serde_yaml::from_str(&format!("{{metadata: {{name: main-0, uid: {uid}}}, status: {status}}}"));
            sightings.ended_in_a_row(&pod.unwrap())
        };
        let (failed, ready) = ("{phase: Failed}", "{conditions: [{type: Ready, status: 'True'}]}");
        assert_eq!([count("a", failed), count("a", failed), count("b", ready), count("b", failed)], [1, 1, 1, 2]);
        assert_eq!(count("c", ready), 2);
        tokio::time::advance(GOOD_RUN).await;
        assert_eq!([count("c", ready), count("c", failed)], [0, 1]);
    }

    #[tokio::test(start_paused = true)]
    async fn it_counts_from_when_a_pod_was_first_seen_so_whatever_its_times_say() {
        let pod = |text: &str| -> Pod { serde_yaml::from_str(text).unwrap() };
        let there = pod("{metadata: {uid: a, creationTimestamp: 2001-01-01T00:00:00Z}}");
        let stopping = pod("{metadata: {uid: a, deletionTimestamp: 2001-01-01T00:00:00Z}}");
        let (sightings, second) = (Sightings::default(), Duration::from_secs(1));
        assert_eq!(sightings.since(&there), Duration::ZERO);
        tokio::time::advance(second).await;
        assert_eq!((sightings.since(&there), sightings.since(&stopping)), (second, Duration::ZERO));
        tokio::time::advance(second).await;
        assert_eq!(sightings.since(&stopping), second);
        let mut stranded = Vec::new();
        for is_so in [true, true, false, true] {
            stranded.push(sightings.stranded_for(&there, is_so));
            tokio::time::advance(second).await;
        }
        assert_eq!(stranded, [Duration::ZERO, second, Duration::ZERO, Duration::ZERO]);
        sightings.retain(&[]);
        assert_eq!(sightings.since(&stopping), Duration::ZERO);
    }
}
