//! Decides the membership of an Authority cell from its validators' reports. Pure.
//!
//! One validator may lie, so a statement about the cell counts only if two make it.

use thermocline_proto::authority::v1::{Member, Membership, ValidatorPhase, ValidatorStatus};

/// Of this many validators, at least one is honest.
const CREDIBLE: usize = 2;

/// A validator as it is declared, and its report.
#[derive(Debug, Clone)]
pub(crate) struct Validator {
    pub(crate) name: String,
    /// `host:port` of its admin port.
    pub(crate) address: String,
    pub(crate) witness: bool,
    /// `None` if it is unreachable.
    pub(crate) report: Option<ValidatorStatus>,
}

impl Validator {
    fn membership(&self) -> Option<&Membership> {
        self.report.as_ref()?.membership.as_ref()
    }

    fn is_in(&self, phase: ValidatorPhase) -> bool {
        self.report.as_ref().is_some_and(|report| report.phase() == phase)
    }

    /// Its entry under the key that it has now.
    fn member(&self) -> Option<Member> {
        let public_key = self.report.as_ref()?.public_key.clone();
        Some(Member { name: self.name.clone(), public_key, address: self.address.clone(), witness: self.witness })
    }

    /// Whether it is reachable and has not reached the epoch of `membership`.
    pub(crate) fn lacks(&self, membership: &Membership) -> bool {
        self.report.is_some() && self.membership().is_none_or(|own| own.epoch < membership.epoch)
    }
}

/// The validators of one pool, in the order of the membership.
#[derive(Debug, Clone, Default)]
pub(crate) struct Cell {
    pub(crate) id: String,
    pub(crate) validators: Vec<Validator>,
}

impl Cell {
    fn memberships(&self) -> impl Iterator<Item = &Membership> {
        self.validators.iter().filter_map(Validator::membership)
    }

    /// The latest membership that two validators report.
    pub(crate) fn current(&self) -> Option<&Membership> {
        let is_credible = |one: &&Membership| self.memberships().filter(|other| other == one).count() >= CREDIBLE;
        self.memberships().filter(is_credible).max_by_key(|membership| membership.epoch)
    }

    /// The membership that all validators should have: the first one, the current one, or the next one with one key replaced.
    pub(crate) fn wanted(&self) -> Option<Membership> {
        let Some(mut wanted) = self.current().cloned() else { return self.first() };
        let changed = wanted.members.iter_mut().zip(&self.validators).filter_map(|(member, validator)| {
            let key = &validator.report.as_ref()?.public_key;
            (member.public_key != *key).then_some((member, key))
        });
        match Vec::from_iter(changed).as_mut_slice() {
            [] => {}
            [(member, key)] => {
                member.public_key.clone_from(key);
                wanted.epoch += 1;
            }
            // No quorum is left that could end the epoch.
            _ => return None,
        }
        Some(wanted)
    }

    /// A cell is bootstrapped only if every validator responds and none belongs to an earlier membership.
    fn first(&self) -> Option<Membership> {
        let members = self.validators.iter().map(Validator::member).collect::<Option<_>>()?;
        let first = Membership { cell: self.id.clone(), epoch: 1, members };
        self.memberships().all(|reported| *reported == first).then_some(first)
    }

    /// Whether a validator's state has diverged, by its own report or by those of two others.
    pub(crate) fn is_quarantined(&self, name: &str) -> bool {
        let reports = self.validators.iter().filter_map(|validator| validator.report.as_ref());
        reports.filter(|report| report.quarantined.iter().any(|accused| accused == name)).count() >= CREDIBLE
            || self.validators.iter().any(|own| own.name == name && own.is_in(ValidatorPhase::Quarantined))
    }

    /// Whether a validator's disks may be deleted, because the other three are healthy.
    pub(crate) fn can_spare(&self, name: &str) -> bool {
        let mut others = self.validators.iter().filter(|other| other.name != name);
        others.all(|other| other.is_in(ValidatorPhase::Active) && !self.is_quarantined(&other.name))
    }

    /// Whether the other three respond and wait for the bootstrap.
    pub(crate) fn awaits(&self, name: &str) -> bool {
        let mut others = self.validators.iter().filter(|other| other.name != name);
        self.memberships().next().is_none() && others.all(|other| other.report.is_some())
    }

    /// The validator whose key differs between the current membership and `next`.
    pub(crate) fn rekeyed<'a>(&self, next: &'a Membership) -> Option<&'a str> {
        let current = self.current()?;
        next.members.iter().find(|member| !current.members.contains(member)).map(|member| member.name.as_str())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn unjoined(key: String) -> Option<ValidatorStatus> {
        Some(ValidatorStatus { public_key: key.into(), ..ValidatorStatus::default() })
    }

    fn new_cell() -> Cell {
        let validator = |number| {
            let (name, address) = (format!("v{number}"), format!("v{number}:7401"));
            Validator { report: unjoined(name.clone()), name, address, witness: number == 3 }
        };
        Cell { id: "cell".to_owned(), validators: (0..4).map(validator).collect() }
    }

    fn report(cell: &mut Cell, number: usize) -> &mut ValidatorStatus {
        cell.validators[number].report.as_mut().unwrap()
    }

    /// A bootstrapped cell, some of whose validators have returned with empty disks.
    fn running(wiped: &[usize]) -> Cell {
        let mut cell = new_cell();
        for number in 0..4 {
            report(&mut cell, number).membership = Some(cell.wanted().unwrap());
            report(&mut cell, number).set_phase(ValidatorPhase::Active);
        }
        for number in wiped {
            cell.validators[*number].report = unjoined(format!("new{number}"));
        }
        cell
    }

    #[test]
    fn a_cell_is_bootstrapped_only_when_all_four_respond() {
        let mut cell = new_cell();
        assert_eq!(cell.wanted().unwrap().epoch, 1);
        cell.validators[2].report = None;
        assert_eq!(cell.wanted(), None);
    }

    #[test]
    fn one_new_key_starts_an_epoch_and_more_never_start_another_cell() {
        let next = running(&[1]).wanted().unwrap();
        assert_eq!((next.epoch, running(&[1]).rekeyed(&next)), (2, Some("v1")));
        assert_eq!(
            Vec::from_iter(next.members.into_iter().map(|member| member.public_key)),
            ["v0", "new1", "v2", "v3"]
        );
        assert_eq!([running(&[0, 1]).wanted(), running(&[0, 1, 2]).wanted()], [None, None]);
    }

    #[test]
    fn one_validator_can_neither_invent_an_epoch_nor_quarantine_another() {
        let mut cell = running(&[]);
        report(&mut cell, 0).membership.as_mut().unwrap().epoch = 9;
        report(&mut cell, 0).quarantined = vec!["v1".to_owned(); 2];
        assert_eq!((cell.wanted().unwrap().epoch, cell.is_quarantined("v1")), (1, false));
        report(&mut cell, 2).quarantined = vec!["v1".to_owned()];
        assert!(cell.is_quarantined("v1") && cell.can_spare("v1") && !cell.can_spare("v0"));
    }

    #[test]
    fn disks_are_kept_while_another_validator_is_rebuilding_or_down() {
        let mut cell = running(&[1]);
        assert!(cell.can_spare("v1") && !cell.can_spare("v0"));
        cell.validators[3].report = None;
        assert!(!cell.can_spare("v1"));
        let mut cell = running(&[1, 2, 3]);
        cell.validators[0].report = None;
        assert!(!cell.can_spare("v0"), "it has the last copy");
    }
}
