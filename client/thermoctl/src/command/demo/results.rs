//! The results of the demo: all of them in JSON, and one screen of them as text. Pure.

use serde::Serialize;

use super::{balance::Evening, disaster::Recovery, phases::Tiering, proof::Proof, shards::Spread, summary::Summary};
use crate::{
    output::{Printer, count, printable},
    workload::Report,
};

#[derive(Serialize)]
pub(super) struct Results {
    /// The origin of the data.
    #[serde(skip)]
    pub(super) source: String,
    pub(super) balance: Evening,
    pub(super) load: Report,
    pub(super) summary: Summary,
    pub(super) shards: Spread,
    pub(super) recovery: Recovery,
    pub(super) proof: Proof,
    pub(super) tiering: Tiering,
}

impl Results {
    pub(super) fn text(&self, printer: &Printer) -> String {
        let Recovery { node, replacement, whole_after_seconds, .. } = &self.recovery;
        let Evening { imbalance_percent_before: before, imbalance_percent: after, .. } = self.balance;
        let Proof { read, missing, different } = self.proof;
        let Report { operations, errors, seed, .. } = self.load;
        let lines = [
            self.tiering.text(printer),
            self.summary.text(printer),
            format!("Data       {}", printable(&self.source)),
            format!("Hot set    {}", self.tiering.sizes.text()),
            format!("Fast tier  {}", self.tiering.residency.text()),
            format!("Cost       {}", self.summary.cost_text()),
            format!("Balance    {} shards; the imbalance went from {before:.0} % to {after:.0} %", self.shards.shards),
            format!("Node loss  {node} destroyed under load; {replacement} replaced it in {whole_after_seconds:.0} s"),
            format!("Load       {} operations, {errors} failed (seed {seed})", count(operations)),
            format!("Verified   {} records, {missing} missing, {different} different", count(read)),
        ];
        lines.join("\n")
    }
}
