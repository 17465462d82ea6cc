//! The metrics that only a validator has.

use super::{Definition, Kind};

definitions! {
    PHASE = Gauge "thermocline_authority_phase" ["phase"] "1 for a validator's current phase: unjoined, catching_up, active, quarantined or halted.";
    EPOCH = Gauge "thermocline_authority_epoch" [] "Epoch of a validator's membership. 0 until it has joined.";
    HEIGHT = Gauge "thermocline_authority_height" [] "Height of the last block that a validator applied. It grows by about one per second in an idle cell.";
    ATTESTED_HEIGHT = Gauge "thermocline_authority_attested_height" [] "Highest block whose state hash two data validators have signed.";
    OLDEST_HEIGHT = Gauge "thermocline_authority_oldest_height" [] "First height that a data validator can scan. Retention raises it.";
    QUARANTINED = Gauge "thermocline_authority_quarantined_validators" [] "Validators whose state hash differs from the attested one.";
    MEMPOOL = Gauge "thermocline_authority_mempool_bytes" [] "Size of the writes that wait for a block.";
    BLOCK_STORE = Gauge "thermocline_authority_block_store_bytes" [] "Size of the recent blocks that a validator keeps.";
    CHANGES = Counter "thermocline_authority_changes_total" [] "Puts, deletes and range deletes that a data validator applied.";
    NULLIFIED_VIEWS = Counter "thermocline_authority_nullified_views_total" [] "Consensus views that ended without a block, because the leader was down, slow or faulty.";
    FAULTS = Counter "thermocline_authority_faults_total" [] "Invalid blocks and invalid or conflicting votes that a validator received.";
    REBUILDS = Counter "thermocline_authority_rebuilds_total" [] "Times that a validator discarded its diverged state.";
    TRANSFERRED = Counter "thermocline_authority_transferred_bytes_total" [] "Bytes that a validator received in state transfers.";
}
