//! The libFuzzer program that `scripts/fuzz` builds. `FUZZ_TARGET` names its target.

#![no_main]

use std::sync::LazyLock;

static TARGET: LazyLock<fn(&[u8])> =
    LazyLock::new(|| match std::env::var("FUZZ_TARGET").unwrap_or_default().as_str() {
        "cell-backup" => thermocline_backup::fuzz::cell_backup,
        "chain-file" => thermocline_fuzz::chain_file,
        "export-manifest" => thermocline_engine::fuzz::export_manifest,
        "heat-digest" => thermocline_fuzz::heat_digest,
        "import-input" => thermocline_transfer::fuzz::import_input,
        "import-records" => thermocline_transfer::fuzz::import_records,
        "log-entry" => thermocline_shard::raft::fuzz::log_entry,
        "log-store" => thermocline_engine::fuzz::log_store,
        "quantity" => thermocline_fuzz::quantity,
        "rdb" => thermocline_fuzz::redis::rdb,
        "record" => thermocline_engine::fuzz::record,
        "redis-program" => thermocline_fuzz::redis::program,
        "redis-request" => thermocline_redis::fuzz::request,
        "replication-stream" => thermocline_transfer::fuzz::replication_stream,
        other => {
            eprintln!("fuzz: unknown target {other:?}; set FUZZ_TARGET to the name of a directory in tests/fuzz/seeds");
            std::process::exit(2)
        }
    });

libfuzzer_sys::fuzz_target!(init: LazyLock::force(&TARGET), |input: &[u8]| TARGET(input));
