//! Sums up the Migrations that wait for approval.

use thermocline_crds::Object;
use thermocline_crds::v1alpha1::{MigrationPriority, WaitingProposals};

use crate::capacity::awaits_approval;

/// `None` if no Migration waits.
pub(super) fn waiting(objects: &[Object]) -> Option<WaitingProposals> {
    let mut proposals = WaitingProposals::default();
    for object in objects {
        if let Object::Migration(migration) = object
            && awaits_approval(migration)
        {
            let is_urgent = matches!(migration.spec.priority, MigrationPriority::Critical | MigrationPriority::High);
            proposals.waiting += 1;
            proposals.urgent += i64::from(is_urgent);
        }
    }
    proposals.message = "set spec.approved on the proposed Migrations, or use a MigrationPolicy with mode Auto".into();
    (proposals.waiting > 0).then_some(proposals)
}
