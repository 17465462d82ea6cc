use futures::future::{BoxFuture, join_all};
use thermocline_lua::sha1_hex;
use thermocline_structures::{Grant, rdb};
use tokio_util::sync::CancellationToken;

use super::support::{Client, node, start_v2};
use crate::{Denied, Failure, Gate, Permission};

const INCREMENT: &str = "return(redis.call('incr',ARGV[1]))";

fn library(name: &str, function: &str, result: usize) -> String {
    format!("#!lua name={name}\nredis.register_function('{function}', function() return {result} end)")
}

/// A user with one permission.
impl Gate for Grant {
    fn log_in<'a>(&'a mut self, _: &'a [u8], _: &'a [u8]) -> BoxFuture<'a, Result<(), Denied>> {
        Box::pin(async { Ok(()) })
    }

    fn log_out(&mut self) -> Result<(), Denied> {
        Ok(())
    }

    fn allows(&self, permission: Permission<'_>) -> bool {
        match permission {
            Permission::Read(name) => name.starts_with(&self.prefix),
            Permission::Write(name) => name.starts_with(&self.prefix) && self.writes,
            Permission::Admin => false,
        }
    }

    fn revoked(&self) -> Option<&CancellationToken> {
        None
    }

    fn grants(&self) -> Vec<Grant> {
        vec![self.clone()]
    }
}

#[tokio::test(start_paused = true)]
async fn a_loaded_or_evaluated_script_is_known_on_every_node_until_it_is_flushed() {
    let digest = sha1_hex(INCREMENT.as_bytes()).to_uppercase();
    for (command, expires) in [(format!("SCRIPT LOAD {INCREMENT}"), false), (format!("EVAL {INCREMENT} 0 a"), true)] {
        let (frontend, fake) = start_v2();
        Client::of(&frontend).call(&format!("{command}; EVAL ( 0; SCRIPT LOAD (; FLUSHALL")).await;
        let expiring: Vec<_> = fake.0.lock().records.entries.values().map(|entry| entry.expires_at_ms != 0).collect();
        assert_eq!(expiring, [expires]);
        let (mut other, check) =
            (Client::of(&node(&fake, 2)), format!("SCRIPT EXISTS x {digest}; EVALSHA {digest} 0 a"));
        assert_eq!(other.call(&format!("{check}; DBSIZE; SCRIPT FLUSH")).await, "*2 :0 :1; :1; :1; +OK");
        let replies = other.call(&format!("{check}; INCR a")).await;
        assert_eq!(replies, "*2 :0 :0; -NOSCRIPT No matching script. Please use EVAL.; :2");
    }
}

#[tokio::test(start_paused = true)]
async fn a_transaction_can_call_the_script_that_it_loads() {
    let (mut client, digest) = (Client::of(&start_v2().0), sha1_hex(INCREMENT.as_bytes()));
    client.call(&format!("MULTI; SCRIPT LOAD {INCREMENT}; EVALSHA {digest} 0 a; EVALSHA {digest} 0 a")).await;
    assert_eq!(client.call("EXEC").await, format!("*3 {digest} :1 :2"));
}

#[tokio::test(start_paused = true)]
async fn a_transaction_does_not_commit_without_a_script_that_cannot_be_read() {
    let (frontend, fake) = start_v2();
    let digest = Client::of(&node(&fake, 2)).call(&format!("SCRIPT LOAD {INCREMENT}")).await;
    let mut client = Client::of(&frontend);
    client.call(&format!("DBSIZE; MULTI; INCR a; EVALSHA {digest} 0 b")).await;
    fake.0.lock().failure = Some(Failure::Unavailable("no leader".to_owned()));
    assert_eq!(client.call("EXEC; DBSIZE").await, "-TRYAGAIN no leader; :0");
}

#[tokio::test(start_paused = true)]
async fn the_unknown_outcome_of_a_script_closes_the_connection_after_the_earlier_replies() {
    let (frontend, fake) = start_v2();
    fake.0.lock().broken = Some(("a".into(), Failure::Final("unknown".to_owned())));
    for (commands, replies) in [("@", 1), ("@; @", 1), ("MULTI; @; EXEC", 3)] {
        let mut client = Client::of(&frontend);
        client.send(&format!("PING; {}; PING", commands.replace('@', "EVAL return 1 a"))).await;
        for _ in 0..replies {
            assert!(client.receive().await.unwrap().starts_with('+'));
        }
        assert_eq!(client.receive().await, None);
    }
}

#[tokio::test(start_paused = true)]
async fn a_script_lists_the_keys_of_all_shards_and_commits_once() {
    let mut client = Client::of(&start_v2().0);
    let script = "return{redis.call('incr','n'),redis.call('keys','?1'),redis.call('dbsize')}";
    let replies = client.call(&format!("SET c1 1; SELECT 3; MSET a1 1 b1 1; EVAL {script} 0; INCR n")).await;
    assert_eq!(replies, "+OK; +OK; +OK; *3 :1 *2 a1 b1 :3; :2");
    let endless = "for i = 1, 1000 do redis.call('keys', redis.call('incr', 'n')) end";
    assert!(client.call_words(&["EVAL", endless, "0"]).await.starts_with("-ERR the request exceeds the limit"));
    assert_eq!(client.call("GET n").await, "2");
}

#[tokio::test(start_paused = true)]
async fn a_script_has_the_permissions_of_its_caller() {
    let (frontend, _) = start_v2();
    let user = |writes| Client::behind(&frontend, Some(Box::new(Grant { prefix: "app/".into(), writes })));
    let (mut writer, mut reader) = (user(true), user(false));
    assert_eq!(writer.call(&format!("EVAL {INCREMENT} 0 app/a")).await, ":1");
    writer.refused(&format!("EVAL {INCREMENT} 0 b"), "-").await;
    reader.refused(&format!("EVAL {INCREMENT} 1 app/a app/a"), "-").await;
    assert_eq!(reader.call("EVAL return(redis.call('get',KEYS[1])) 1 app/a; INFO keyspace").await, "1; # Keyspace ");
    let forbidden = "EVAL return(redis.call('keys','*')) 0; SCRIPT FLUSH; FUNCTION FLUSH; FUNCTION LOAD x; \
                     CONFIG SET notify-keyspace-events KA; CLIENT UNBLOCK 1";
    for command in forbidden.split("; ") {
        writer.refused(command, "-NOPERM").await;
    }
    assert_eq!(Client::of(&frontend).call("KEYS *").await, "*1 app/a");
}

#[tokio::test(start_paused = true)]
async fn every_node_calls_the_current_version_of_a_function() {
    let (frontend, fake) = start_v2();
    let (mut admin, mut caller) = (Client::of(&frontend), Client::of(&node(&fake, 2)));
    for version in 1..3 {
        assert_eq!(admin.call_words(&["FUNCTION", "LOAD", "REPLACE", &library("lib", "f", version)]).await, "lib");
        assert_eq!(caller.call("FCALL F 0").await, format!(":{version}"));
    }
    assert_eq!(
        admin.call_words(&["FUNCTION", "LOAD", &library("lib", "g", 3)]).await,
        "-ERR Library 'lib' already exists"
    );
    assert_eq!(
        admin.call_words(&["FUNCTION", "LOAD", &library("other", "f", 3)]).await,
        "-ERR Function f already exists"
    );
    caller.refused("FCALL_RO f 0", "-ERR Can not execute a script with write flag").await;
    let dump = rdb::dump_libraries(&[library("lib", "f", 4).into()]);
    assert_eq!(admin.call_words(&[b"FUNCTION", &b"RESTORE"[..], &dump]).await, "-ERR Library lib already exists");
    admin.call_words(&[b"FUNCTION", &b"RESTORE"[..], &dump, b"REPLACE"]).await;
    assert_eq!(caller.call("FCALL f 0").await, ":4");
    admin.call("FUNCTION DELETE lib").await;
    caller.refused("FCALL f 0", "-ERR Function not found").await;
}

#[tokio::test(start_paused = true)]
async fn concurrent_loads_lose_no_library() {
    let (frontend, fake) = start_v2();
    let load = async |index| {
        let name = format!("f{index}");
        Client::of(&node(&fake, index)).call_words(&["FUNCTION", "LOAD", &library(&name, &name, 0)]).await
    };
    join_all((0..8).map(load)).await;
    assert!(Client::of(&frontend).call("FUNCTION STATS").await.ends_with("libraries_count :8 functions_count :8"));
}

#[tokio::test(start_paused = true)]
async fn full_tiers_do_not_refuse_a_script_for_its_neighbour_in_a_pipeline() {
    let (frontend, fake) = start_v2();
    fake.0.lock().broken = Some(("a".into(), Failure::Full("full".to_owned())));
    let replies = Client::of(&frontend).call("SET a 1; EVAL return(redis.call('del','ab')) 1 ab").await;
    assert_eq!(replies, "-OOM command not allowed: full; :0");
}
