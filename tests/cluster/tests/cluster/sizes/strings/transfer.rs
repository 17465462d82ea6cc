//! Large strings between a cluster, its files and a Valkey.

use anyhow::{Context, Result, ensure};
use thermocline_harness::{NODES, Valkey};

use super::{MIB, connect, send, start, text, value};
use crate::structures::connection::Connection;

const KEYS: [&str; 3] = ["a:dense", "k:sparse", "n:bitmap"];

fn compare(ours: &mut Connection, valkey: &mut Connection, lines: &[&str]) -> Result<()> {
    for line in lines {
        let (found, expected) = (ours.call(line)?, valkey.call(line)?);
        ensure!(found == expected, "{line} has {} bytes instead of {}", found.text.len(), expected.text.len());
    }
    Ok(())
}

fn compare_keys(ours: &mut Connection, valkey: &mut Connection) -> Result<()> {
    KEYS.iter().try_for_each(|key| compare(ours, valkey, &[&format!("GET {key}"), &format!("PEXPIRETIME {key}")]))
}

#[suite::slow]
#[test]
fn large_strings_survive_dumps_exports_imports_and_backups() -> Result<()> {
    let (cluster, source) = (start(&["m"])?, Valkey::start()?);
    let (mut ours, mut valkey) = (connect(&cluster, NODES[1])?, Connection::open(source.address)?);
    let dense = value(1, 9 * MIB);
    for redis in [&mut ours, &mut valkey] {
        text(send(redis, "SET a:dense", &dense))?;
    }
    let writes = [
        "PEXPIREAT a:dense 8000000000000",
        "SETBIT k:sparse 100000000 1",
        "SETRANGE k:sparse 4094 text",
        "SETBIT k:sparse 100000100 0",
        "SETBIT n:bitmap 900000 1",
        "SETBIT far 4294967295 1",
        "SETRANGE far 300000000 text",
    ];
    compare(&mut ours, &mut valkey, &writes)?;

    for key in ["a:dense", "k:sparse", "far"] {
        let payloads = [text(ours.call(&format!("DUMP {key}")))?, text(valkey.call(&format!("DUMP {key}")))?];
        text(send(&mut valkey, "RESTORE copy 0", &payloads[0]))?;
        text(send(&mut ours, "RESTORE copy 0", &payloads[1]))?;
        let reads = ["STRLEN copy", "BITCOUNT copy", "BITPOS copy 1 5000", "GETRANGE copy 4000 9000", "DEL copy"];
        compare(&mut ours, &mut valkey, &reads).context(key)?;
    }
    compare(&mut ours, &mut valkey, &["DEL far"])?;

    let path = |name: &str| cluster.directory().join(name).display().to_string();
    let (lines, cut, rdb, repository) = (path("a.jsonl"), path("b.jsonl"), path("c.rdb"), cluster.repository());
    cluster.run(&["export", &lines])?;
    cluster.run(&["export", &cut, "--consistent"])?;
    cluster.run(&["export", &rdb])?;
    cluster.run(&["backup", &repository])?;
    let loaded = Valkey::load(rdb.as_ref())?;
    compare_keys(&mut Connection::open(loaded.address)?, &mut valkey).context("in the RDB file")?;
    ensure!(std::fs::metadata(&lines)?.len() == std::fs::metadata(&cut)?.len(), "the two exports differ");

    let url = format!("redis://{}", source.address);
    for arguments in [&["import", &cut][..], &["import", &rdb], &["import", "--from", &url], &["restore", &repository]]
    {
        text(ours.call("FLUSHALL"))?;
        cluster.run(arguments)?;
        // A copy from a server has the remaining time, not the deadline.
        if arguments[1] == "--from" {
            compare(&mut ours, &mut valkey, &["PEXPIREAT a:dense 8000000000000 XX"])?;
        }
        compare_keys(&mut ours, &mut valkey).with_context(|| format!("after {arguments:?}"))?;
    }
    cluster.finish()
}
