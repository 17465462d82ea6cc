//! Keeps and looks up the receipts of the nodes' attempts.

use thermocline_engine::EngineError;
use thermocline_proto::replica::v1::AttemptId;

use super::Scope;
use crate::machine::{SESSION, ShardStore, key};
use crate::operation::Outcome;
use crate::session::nodes::reply_key;
use crate::session::receipt::{self, EXPIRED, FENCED, Receipt};

impl<S: ShardStore> Scope<'_, S> {
    /// `None` if the attempt may still be applied.
    pub(super) fn outcome_of_attempt(&self, id: AttemptId) -> Result<Option<Outcome>, EngineError> {
        let receipt = match self.node_sessions.receipt(id) {
            Some(Receipt::StoredBytes(_)) => {
                let mut found = self.store.records(&reply_key(&key(SESSION, self.replica), (id.session, id.slot)))?;
                Some(found.pop().map_or(EXPIRED, |(_, reply)| Receipt::Reply(reply)))
            }
            other => other,
        };
        Ok(receipt.map(receipt::outcome_of))
    }

    pub(super) fn keep_receipt(&mut self, id: AttemptId, receipt: Receipt) {
        self.node_sessions.record(id, receipt, self.sessions.time().millis);
    }

    /// Returns an attempt's outcome. If it has none yet, it is fenced, so that it cannot be applied later.
    pub(super) fn resolve(&mut self, id: AttemptId) -> Result<Outcome, EngineError> {
        Ok(self.outcome_of_attempt(id)?.unwrap_or_else(|| {
            self.keep_receipt(id, FENCED);
            receipt::outcome_of(FENCED)
        }))
    }
}
