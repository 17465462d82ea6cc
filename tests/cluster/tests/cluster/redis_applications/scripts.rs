use anyhow::Result;
use thermocline_harness::Spec;

use super::{Client, concurrently, start};

/// Takes a ticket from a counter in one shard, and records it under keys that depend on it. Returns both counts.
const TAKE_TICKET: &str = "
    local ticket = (redis.call('GET', 'a:next') or 0) + 1
    redis.call('SET', 'a:next', ticket)
    assert(redis.call('SETNX', ARGV[1] .. ticket, 'taken') == 1)
    return {ticket, redis.call('RPUSH', ARGV[1] .. 'all', ticket)}";

#[suite::slow]
#[test]
fn scripts_with_undeclared_keys_are_atomic_within_and_across_shards() -> Result<()> {
    let cluster = start(Spec::default())?;
    let mut client = Client::connect(&cluster, 0)?;
    let digest: String = client.query(("SCRIPT", "LOAD", TAKE_TICKET))?;
    for prefix in ["a:", "n:"] {
        concurrently(&cluster, 12, |number, mut client| {
            let declared: &[&str] = [&[][..], &["a:next"], &["a:other"], &["l:other"]][number % 4];
            for _ in 0..15 {
                let (ticket, recorded): (u32, u32) =
                    client.query(("EVALSHA", &digest, declared.len(), declared, prefix))?;
                assert_eq!(ticket, recorded);
            }
            Ok(())
        })?;
        assert_eq!(client.query::<u32>(("GETDEL", "a:next"))?, 12 * 15);
    }
    cluster.finish()
}

#[suite::slow]
#[test]
fn a_script_that_exceeds_a_limit_writes_nothing() -> Result<()> {
    let cluster = start(Spec::default())?;
    let runaways = ["while true do end", "local t = {} while true do t[#t + 1] = string.rep('x', 2^20) .. #t end"];
    concurrently(&cluster, runaways.len(), |number, mut client| {
        let key = format!("a:{number}");
        let error = client.error(("EVAL", format!("redis.call('SET', KEYS[1], 1) {}", runaways[number]), 1, &key));
        assert!(error.contains("limit"), "{error}");
        assert_eq!(client.query::<u32>(("INCR", &key))?, 1);
        Ok(())
    })?;
    cluster.finish()
}
