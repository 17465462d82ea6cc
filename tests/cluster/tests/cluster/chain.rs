//! The example in examples/chain, compared with a plain map.

use std::collections::BTreeMap;
use std::path::PathBuf;

use anyhow::{Context, Result, ensure};
use rand::SeedableRng;
use rand_chacha::ChaCha8Rng;
use thermocline_chain::{Block, Chain, Write, block_key, history, trace, transfers};
use thermocline_client::{Client, ScanOptions};
use thermocline_harness::{Cluster, NODES, Spec, eventually, seed};
use thermocline_proto::v1::ExplainRequest;

use crate::watch::writers::crash;

/// Values are hexadecimal.
type State = BTreeMap<String, String>;

async fn check(client: &Client, expected: &State) -> Result<()> {
    let (mut scan, mut found) = (client.scan(ScanOptions::prefix("state/")), State::new());
    while let Some(record) = scan.next().await? {
        found.insert(str::from_utf8(&record.key["state/".len()..])?.to_owned(), format!("{:x}", record.value));
    }
    let difference = found.iter().zip(expected).find(|(found, expected)| found != expected);
    ensure!(found == *expected, "{} keys for {}, first difference: {difference:?}", found.len(), expected.len());
    Ok(())
}

/// Splits the head from the state, and repeats `step` until the leader of each has been killed and has returned.
async fn under_leader_kills(cluster: &Cluster, mut step: impl AsyncFnMut() -> Result<()>) -> Result<()> {
    cluster.split("state/")?;
    for key in ["head", "state/"] {
        let leader = cluster.shard_of(key)?.leader;
        let runtime = tokio::runtime::Handle::current();
        tokio::task::block_in_place(|| {
            std::thread::scope(|scope| -> Result<()> {
                let killer = scope.spawn(|| crash(cluster, &[leader.as_str()]));
                loop {
                    runtime.block_on(Box::pin(step()))?;
                    if killer.is_finished() {
                        return killer.join().unwrap();
                    }
                }
            })
        })?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn blocks_and_reorganisations_survive_leader_kills() -> Result<()> {
    let cluster = Cluster::start(Spec::default().paused())?;
    let client = cluster.client().await?;
    let (chain, mut random) = (Chain::new(client.clone()), ChaCha8Rng::seed_from_u64(seed(1)));
    let mut states = vec![State::new()];
    under_leader_kills(&cluster, async || {
        for _ in 0..3 {
            let block = transfers::next_block(&chain, &mut random, 50, 500).await?;
            let mut state = states.last().unwrap().clone();
            state
                .extend(block.writes.iter().map(|one| (one.key.clone(), format!("{:x}", one.value.as_ref().unwrap()))));
            chain.append(block).await?;
            let total: u64 = state.values().map(|value| u64::from_str_radix(value, 16).unwrap()).sum();
            assert_eq!(total, state.len() as u64 * transfers::INITIAL_BALANCE);
            states.push(state);
        }
        check(&client, states.last().unwrap()).await?;
        states.truncate(states.len() - 2);
        chain.rewind(states.len() as u64 - 1).await?;
        check(&client, states.last().unwrap()).await
    })
    .await?;

    let parent = chain.tip().await?;
    let rivals = ["left", "right"].map(|key| {
        let writes = vec![Write { key: key.to_owned(), value: Some("x".into()) }];
        chain.append(Block { parent: parent.clone(), writes })
    });
    let outcomes = futures::future::join_all(rivals).await;
    assert_eq!(outcomes.iter().flatten().count(), 1, "{outcomes:?}");
    chain.rewind(parent.height).await?;
    check(&client, states.last().unwrap()).await?;
    cluster.finish()
}

#[suite::slow]
#[tokio::test(flavor = "multi_thread")]
async fn old_blocks_sink_and_the_archive_follows_the_surviving_branch() -> Result<()> {
    let cluster = Cluster::start(crate::archive::spec())?;
    let client = cluster.client().await?;
    let (archive, chain) = (crate::archive::cell_of(&cluster)?, Chain::new(client.clone()));
    history::until_started(&client, &archive).await?;
    cluster.split("state/")?;

    let abandoned = "block,op,key,value\n1,put,a,01\n2,put,a,02\n";
    let surviving = "block,op,key,value\n1,put,a,01\n2,get,a,\n3,put,a,03\n4,del,a,\n";
    chain.replay(trace::writes(abandoned.as_bytes())?).await?;
    let refused = chain.replay(trace::writes(surviving.as_bytes())?).await.unwrap_err();
    assert!(refused.to_string().contains("another chain"), "{refused}");
    chain.rewind(1).await?;
    chain.replay(trace::writes(surviving.as_bytes())?).await?;
    for (height, expected) in [(4, None), (3, Some(3)), (2, Some(1)), (1, Some(1))] {
        assert_eq!(history::value_at(&client, &archive, "a", height).await?.map(|value| value[0]), expected);
    }

    eventually("both replicas have the old block on the cold tier", async || {
        history::sink(&client, 2, "cold").await?;
        let mut tiers = Vec::new();
        for height in [2, 3] {
            for node in 0..NODES.len() {
                let explained = client.admin(node).unwrap().explain(ExplainRequest { key: block_key(height) }).await?;
                tiers.extend(explained.into_inner().copies.into_iter().map(|copy| copy.tier).take(1));
            }
        }
        ensure!(tiers == ["cold", "cold", "hot", "hot"], "{tiers:?}");
        Ok(())
    })
    .await?;
    cluster.finish()
}

#[suite::manual]
#[tokio::test(flavor = "multi_thread")]
async fn a_replayed_file_ends_in_the_state_of_a_map() -> Result<()> {
    let path = PathBuf::from(std::env::var_os("CHAIN_FILE").context("run make test-chain FILE=...")?);
    // The map does not depend on the example's parser.
    let mut expected = State::new();
    for line in std::io::read_to_string(trace::open(&path)?)?.lines() {
        match line.split(',').collect::<Vec<_>>()[..] {
            [_, "put", key, value, ..] => {
                expected.insert(key.to_owned(), value.trim_start_matches("0x").to_lowercase())
            }
            [_, "del", key, ..] => expected.remove(key),
            _ => None,
        };
    }
    let blocks = trace::writes(trace::open(&path)?)?.collect::<Result<Vec<_>>>()?;
    let cluster = Cluster::start(Spec::default().paused())?;
    let client = cluster.client().await?;
    let chain = Chain::new(client.clone());
    under_leader_kills(&cluster, async || {
        chain.replay(blocks.iter().cloned().map(Ok)).await?;
        check(&client, &expected).await?;
        println!("{} blocks gave the map's {} keys", blocks.len(), expected.len());
        chain.rewind(0).await?;
        check(&client, &State::new()).await
    })
    .await?;
    cluster.finish()
}

#[test]
fn a_bad_line_yields_no_part_of_its_block() {
    for (line, fault) in [("7,put,b,1", "hexadecimal"), ("7,put,b", "hexadecimal"), ("6,del,b", "ascending")] {
        let text = format!("block,op,key,value\r\n7,put,a,01\r\n\r\n{line}");
        let error = format!("{:#}", trace::writes(text.as_bytes()).unwrap().next().unwrap().unwrap_err());
        assert!(error.contains("line 4") && error.contains(fault), "{error}");
    }
    assert!(trace::writes("block,op,key,bytes\n7,put,a,32\n".as_bytes()).is_err());
}

#[test]
fn quotes_and_padding_are_not_part_of_a_key() {
    let first = |text: &str| trace::writes(text.as_bytes())?.next().unwrap();
    let plain = first("block,op,key,value\n7,put,a,01").unwrap();
    for text in ["block,op,key,value\n7,put,\"a\",01\n,,,", "Block; Op; Key; Value\n7; put; a ; 01"] {
        assert_eq!(first(text).unwrap(), plain, "{text}");
    }
    for line in ["7,put,a,bb,01", "7,del,\"a,b\"", "7,put,,01"] {
        assert!(first(&format!("block,op,key,value\n{line}")).is_err(), "{line}");
    }
}
