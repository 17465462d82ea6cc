//! What to do about a damaged replica. Pure.

/// What is known of a data replica.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Symptoms {
    pub(super) has_lost_records: bool,
    pub(super) is_halted: bool,
    /// It was reopened since it first halted, so the failed read was no passing one.
    pub(super) was_reopened: bool,
    pub(super) leads: bool,
    pub(super) has_intact_peer: bool,
    /// Another data replica can be read, even if it is damaged or does not vote.
    pub(super) has_current_peer: bool,
    /// Its node could not store a snapshot.
    pub(super) has_failed_disk: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Treatment {
    /// Request a snapshot from the leader.
    Rebuild,
    /// Fetch the lost ranges from the other replicas.
    Patch,
    /// Replay the log from the last applied entry.
    Reopen,
}

/// The result of a treatment.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Outcome {
    Repaired,
    /// It ran to its end, but has not brought back all records.
    Unrepaired,
    Failed,
}

/// A damaged leader with an intact follower needs nothing here: it is unfit, and transfers leadership.
pub(super) const fn treatment(symptoms: Symptoms) -> Option<Treatment> {
    let Symptoms {
        has_lost_records,
        is_halted,
        was_reopened,
        leads,
        has_intact_peer,
        has_current_peer,
        has_failed_disk,
    } = symptoms;
    let needs_snapshot = has_lost_records || (is_halted && was_reopened);
    if needs_snapshot && has_intact_peer && !leads && !has_failed_disk {
        Some(Treatment::Rebuild)
    } else if is_halted {
        Some(Treatment::Reopen)
    } else if has_lost_records && has_current_peer && !has_intact_peer && !has_failed_disk {
        Some(Treatment::Patch)
    } else {
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_follower_of_an_intact_leader_is_rebuilt() {
        let lost = Symptoms { has_lost_records: true, has_intact_peer: true, ..Symptoms::default() };
        assert_eq!(treatment(lost), Some(Treatment::Rebuild));
        assert_eq!(treatment(Symptoms { has_intact_peer: false, ..lost }), None);
        assert_eq!(treatment(Symptoms { leads: true, ..lost }), None);
        assert_eq!(treatment(Symptoms { has_failed_disk: true, ..lost }), None);
        assert_eq!(treatment(Symptoms { has_lost_records: false, ..lost }), None);
    }

    #[test]
    fn a_halt_that_lost_no_records_is_first_treated_as_a_passing_error() {
        let halted = Symptoms { is_halted: true, has_intact_peer: true, ..Symptoms::default() };
        assert_eq!(treatment(halted), Some(Treatment::Reopen));
        assert_eq!(treatment(Symptoms { was_reopened: true, ..halted }), Some(Treatment::Rebuild));
        assert_eq!(
            treatment(Symptoms { was_reopened: true, has_intact_peer: false, ..halted }),
            Some(Treatment::Reopen)
        );
    }
}
