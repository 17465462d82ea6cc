//! The replies by which clients find a primary.

use std::io::Write;
use std::net::TcpStream;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use thermocline_harness::{CLUSTER, Cluster, NODES, Spec, until};

use crate::redis_port::{Connection, plaintext};

const CACHING_SLOTS: &str = "CLIENT TRACKING ON OPTIN; CLUSTER SLOTS";

/// Connects to the nodes at once as a library does, and returns their replies to the last command.
fn handshake(cluster: &Cluster, nodes: &[&str], library: &str, commands: &str) -> Result<Vec<String>> {
    let connections = nodes.iter().map(|node| plaintext(cluster, node)).collect::<Result<Vec<_>>>()?;
    let ask = &|mut connection: Connection<TcpStream>| -> Result<_> {
        let reply = connection
            .pipeline(&format!("CLIENT SETINFO LIB-NAME {library}; {commands}"))?
            .pop()
            .context("no reply")?;
        Ok((reply, connection))
    };
    let replies = std::thread::scope(|scope| {
        let threads: Vec<_> = connections.into_iter().map(|connection| scope.spawn(move || ask(connection))).collect();
        threads.into_iter().map(|thread| thread.join().unwrap()).collect::<Result<Vec<_>>>()
    })?;
    Ok(replies.into_iter().map(|(reply, _)| reply).collect())
}

/// The node on which these nodes agree as the master.
fn until_master(cluster: &Cluster, nodes: &[&str]) -> Result<&'static str> {
    until("the nodes agree on a master among them", || {
        let ask = |node: &&str| plaintext(cluster, node)?.call("SENTINEL GET-MASTER-ADDR-BY-NAME jobs");
        let replies = nodes.iter().map(ask).collect::<Result<Vec<_>>>()?;
        let is_named = |node: &&str| replies.iter().all(|reply| address(cluster, node).is_ok_and(|own| own == *reply));
        NODES.into_iter().filter(|node| nodes.contains(node)).find(is_named).with_context(|| format!("{replies:?}"))
    })
}

fn address(cluster: &Cluster, node: &str) -> Result<String> {
    Ok(cluster.redis(node)?.to_string().replace(':', " "))
}

#[test]
fn clients_with_one_address_or_several_find_one_primary() -> Result<()> {
    let cluster = Cluster::start(Spec::default().paused().redis())?;
    let primary = address(&cluster, until_master(&cluster, &NODES)?)?;
    let masters = |nodes: &[&str]| -> Result<usize> {
        let replies = handshake(&cluster, nodes, "GlidePy", "HELLO 3; INFO REPLICATION")?;
        Ok(replies.iter().filter(|reply| reply.contains("role:master")).count())
    };
    // On a busy host, connections that are opened together can arrive far apart.
    until("several addresses have one primary", || {
        for nodes in [&NODES[..], &NODES[..2], &NODES[1..]] {
            ensure!(masters(nodes)? == 1, "{nodes:?}");
        }
        for (library, commands) in [("GlidePy", "CLUSTER SLOTS"), ("rueidis", CACHING_SLOTS)] {
            let slots = handshake(&cluster, &NODES, library, commands)?;
            ensure!(slots.iter().all(|reply| *reply == slots[0]), "{slots:?}");
            ensure!(slots[0].starts_with(&format!("0 16383 {primary} ")), "{slots:?}");
            for node in NODES {
                ensure!(slots[0].contains(&address(&cluster, node)?), "{slots:?}");
            }
        }
        Ok(())
    })?;
    for node in NODES {
        assert_eq!(masters(&[node])?, 1);
        assert!(handshake(&cluster, &[node], "rueidis", CACHING_SLOTS)?[0].contains("cluster support disabled"));
    }
    until("rueidis need not ask all of its addresses", || {
        let mut unasked = plaintext(&cluster, NODES[0])?;
        unasked.call("CLIENT SETINFO LIB-NAME rueidis")?;
        let slots = handshake(&cluster, &[NODES[1]], "rueidis", CACHING_SLOTS)?;
        ensure!(slots[0].starts_with("0 16383 "), "{slots:?}");
        Ok(())
    })?;
    let uncached = handshake(&cluster, &NODES, "rueidis", "CLUSTER SLOTS")?;
    assert!(uncached.iter().all(|reply| reply.contains("cluster support disabled")), "{uncached:?}");
    until("separate idle clients that connect at once each find a primary", || {
        let connections = NODES.iter().map(|node| plaintext(&cluster, node)).collect::<Result<Vec<_>>>()?;
        let work = &|mut connection: Connection<TcpStream>| -> Result<_> {
            let role = connection.pipeline("HELLO 3; CLIENT SETINFO LIB-NAME GlideJS; INFO REPLICATION")?.remove(2);
            ensure!(role.contains("role:master"), "{role}");
            connection.0.set_read_timeout(Some(Duration::from_secs(1)))?;
            if connection.receive().is_ok_and(|push| push.contains("Subscribe")) {
                connection.call("UNSUBSCRIBE")?;
            }
            Ok(connection)
        };
        std::thread::scope(|scope| {
            let threads: Vec<_> =
                connections.into_iter().map(|connection| scope.spawn(move || work(connection))).collect();
            threads.into_iter().map(|thread| thread.join().unwrap()).collect::<Result<Vec<_>>>().map(drop)
        })
    })?;
    // valkey-glide gets no probe in RESP2, or once it sends further commands.
    for (library, commands) in [
        ("redis-py", "INFO REPLICATION"),
        ("GlideGo", "INFO REPLICATION"),
        ("GlideGo", "HELLO 3; PING; INFO REPLICATION"),
    ] {
        let roles = handshake(&cluster, &NODES, library, commands)?;
        assert!(roles.iter().all(|reply| reply.contains("role:master")), "{roles:?}");
    }
    // The second command arrives while the reply to the first is held, unless the host is busy.
    until("no probe precedes the reply to a further command", || {
        let mut busy = NODES.iter().map(|node| plaintext(&cluster, node)).collect::<Result<Vec<_>>>()?;
        for connection in &mut busy {
            connection.0.set_nodelay(true)?;
            connection.pipeline("HELLO 3; CLIENT SETINFO LIB-NAME GlideJava")?;
        }
        for command in ["INFO REPLICATION\r\n", "PING\r\n"] {
            busy.iter_mut().try_for_each(|connection| connection.0.write_all(command.as_bytes()))?;
            std::thread::sleep(Duration::from_millis(30));
        }
        for connection in &mut busy {
            let replies = [connection.receive()?, connection.receive()?];
            ensure!(replies[0].contains("role:master") && replies[1] == "PONG", "{replies:?}");
        }
        Ok(())
    })?;
    cluster.finish()
}

#[suite::slow]
#[test]
fn sentinel_clients_are_told_of_a_new_master_when_theirs_stops_responding() -> Result<()> {
    let cluster = Cluster::start(Spec::default().paused().redis())?;
    let old = until_master(&cluster, &NODES)?;
    let survivors: Vec<_> = NODES.into_iter().filter(|node| *node != old).collect();
    let mut sentinel = plaintext(&cluster, survivors[0])?;
    let (masters, others) = (sentinel.call("SENTINEL MASTERS")?, sentinel.call("SENTINEL SENTINELS jobs")?);
    assert!(masters.starts_with(&format!("name {CLUSTER} ip ")) && masters.contains("name jobs ip "), "{masters}");
    assert_eq!(others.matches("flags sentinel").count(), 2, "{others}");
    sentinel.check(&[("SUBSCRIBE +switch-master", "subscribe")])?;

    cluster.pause(old)?;
    let new = until_master(&cluster, &survivors)?;
    let switch = format!("message +switch-master jobs {} {}", address(&cluster, old)?, address(&cluster, new)?);
    while sentinel.receive()? != switch {}
    until("the new master takes writes", || plaintext(&cluster, new)?.check(&[("SET a 1", "OK")]))?;
    cluster.kill(old)?;
    cluster.settled_shards()?;
    assert_eq!(until_master(&cluster, &NODES)?, new);

    let others = || NODES.into_iter().filter(|node| *node != new);
    others().try_for_each(|node| cluster.pause(node))?;
    until("a node that is cut off names no master", || {
        plaintext(&cluster, new)?.check(&[("SENTINEL GET-MASTER-ADDR-BY-NAME jobs", "TRYAGAIN")])
    })?;
    others().try_for_each(|node| cluster.resume(node))?;
    cluster.finish()
}
