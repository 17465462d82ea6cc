//! The shards of a cluster: their state, and changes to them through Migration objects.

use std::sync::atomic::{AtomicU32, Ordering};

use anyhow::{Context, Result, bail, ensure};
use serde::Deserialize;
use serde_json::{Value, json};

use crate::{Cluster, manifest, until};

const META: u64 = 0;
/// Entries that a replica may lack under load and still count as caught up.
const CAUGHT_UP: u64 = 16;
/// The same for a witness, which gets its entries in batches of up to this many.
const WITNESS_BATCH: u64 = 96;
/// Migrations of this process. A finished Migration does not run again under the same name.
static MIGRATIONS: AtomicU32 = AtomicU32::new(0);

/// A shard in the output of `thermoctl shards`.
#[derive(Debug, Clone, Deserialize)]
pub struct Shard {
    /// Its number.
    #[serde(rename = "shard")]
    pub id: u64,
    /// The node that leads it.
    pub leader: String,
    /// Text, or an object for a binary key.
    start: Value,
    members: Vec<Member>,
    job: Option<String>,
    problems: Vec<String>,
}

#[derive(Debug, Clone, Deserialize)]
struct Member {
    node: String,
    role: String,
    lag: Option<u64>,
}

impl Shard {
    /// The node of the data replica that does not lead.
    pub fn follower(&self) -> Result<&str> {
        self.nodes("data").find(|node| *node != self.leader).context("the shard has no follower")
    }

    /// The node of the witness.
    pub fn witness(&self) -> Result<&str> {
        self.nodes("witness").next().context("the shard has no witness")
    }

    fn nodes(&self, role: &'static str) -> impl Iterator<Item = &str> {
        self.members.iter().filter(move |member| member.role == role).map(|member| member.node.as_str())
    }

    fn is_settled(&self, data_lag: u64, witness_lag: u64) -> bool {
        let most_lag = |member: &Member| if member.role == "witness" { witness_lag } else { data_lag };
        let caught_up =
            |member: &Member| member.node == self.leader || member.lag.is_some_and(|lag| lag <= most_lag(member));
        (self.members.len(), self.nodes("data").count(), self.nodes("witness").count()) == (3, 2, 1)
            && self.nodes("data").any(|node| node == self.leader)
            && self.members.iter().all(caught_up)
            && self.job.is_none()
            && self.problems.is_empty()
    }
}

impl Cluster {
    /// Waits until every shard has a leader, a follower and a witness that have caught up. Returns the users' shards in key order.
    pub fn settled_shards(&self) -> Result<Vec<Shard>> {
        self.settle(CAUGHT_UP, WITNESS_BATCH)
    }

    /// As [`Self::settled_shards`], where no replica lacks more than `most_lag` entries.
    pub fn shards_within(&self, most_lag: u64) -> Result<Vec<Shard>> {
        self.settle(most_lag, most_lag)
    }

    fn settle(&self, data_lag: u64, witness_lag: u64) -> Result<Vec<Shard>> {
        until("all shards are settled", || {
            let output = self.run(&["shards"])?;
            let mut shards = Vec::<Shard>::deserialize(&output["shards"]).with_context(|| output.to_string())?;
            ensure!(
                shards.len() > 1 && shards.iter().all(|shard| shard.is_settled(data_lag, witness_lag)),
                "{shards:#?}"
            );
            shards.retain(|shard| shard.id != META);
            Ok(shards)
        })
    }

    /// The settled shard that holds `key`.
    pub fn shard_of(&self, key: &str) -> Result<Shard> {
        let mut shards = self.settled_shards()?.into_iter();
        shards.rfind(|shard| shard.start.as_str().is_some_and(|start| start <= key)).context("no shard has the key")
    }

    /// Splits the shard that holds `at`.
    pub fn split(&self, at: &str) -> Result<()> {
        self.migrate([json!({"kind": "SplitShard", "shard": self.shard_of(at)?.id, "at": at})])?;
        until("the new shard is reported", || {
            ensure!(self.shard_of(at)?.start == at, "no shard starts at {at}");
            Ok(())
        })
    }

    /// Merges the shard that starts at `at` into its left neighbour, after giving both the same witness. It needs three nodes.
    pub fn merge(&self, at: &str) -> Result<()> {
        let shards = self.settled_shards()?;
        let left = &shards.windows(2).find(|pair| pair[1].start == at).context("no shard starts at the key")?[0];
        let right = self.shard_of(at)?;
        let (from, to) = (left.witness()?, right.witness()?);
        if from != to {
            if right.leader == from {
                self.transfer_leadership(at, right.follower()?)?;
            }
            self.migrate([json!({"kind": "MoveReplica", "shard": right.id, "from": from, "to": to})])?;
            self.settled_shards()?;
        }
        self.migrate([json!({"kind": "MergeShards", "shard": left.id})])?;
        until("the merged shard is reported", || {
            ensure!(self.shard_of(at)?.id == left.id, "a shard still starts at {at}");
            Ok(())
        })
    }

    /// Makes `node` the leader of the shard that holds `key`.
    pub fn transfer_leadership(&self, key: &str, node: &str) -> Result<()> {
        self.lead(&[(self.shard_of(key)?.id, node.to_owned())])
    }

    /// Transfers the leadership of the key's shard to its follower.
    pub fn move_leader(&self, key: &str) -> Result<()> {
        self.transfer_leadership(key, self.shard_of(key)?.follower()?)
    }

    /// Moves a data replica of the key's shard to the node of its witness.
    pub fn move_shard(&self, key: &str) -> Result<()> {
        self.exchange(key).map(drop)
    }

    /// Makes one of `nodes` the leader of the meta group.
    pub fn transfer_meta_leadership(&self, nodes: &[&str]) -> Result<()> {
        until("one of the nodes leads the meta group", || {
            let shards = Vec::<Shard>::deserialize(&self.run(&["shards"])?["shards"])?;
            let meta = shards.iter().find(|shard| shard.id == META).context("no meta group is reported")?;
            if nodes.contains(&meta.leader.as_str()) {
                return Ok(());
            }
            self.migrate([json!({"kind": "TransferLeader", "shard": META, "to": meta.follower()?})])?;
            bail!("{} led it", meta.leader)
        })
    }

    /// Lets the follower and the witness of the shard that holds `key` trade places. The leader sends a snapshot to the former
    /// witness. Returns the shard as it was before.
    pub fn exchange(&self, key: &str) -> Result<Shard> {
        let before = self.shard_of(key)?;
        let (from, to) = (before.follower()?, before.witness()?);
        self.migrate([json!({"kind": "MoveReplica", "shard": before.id, "from": from, "to": to})])?;
        let after = self.shard_of(key)?;
        ensure!(after.witness()? == from, "{from} has not become the witness: {after:?}");
        Ok(before)
    }

    /// Runs `check` twice: while one data replica of each shard leads, and while the other one does. Leaders serve the reads, so
    /// `check` reads both.
    pub fn on_both_replicas(&self, mut check: impl FnMut() -> Result<()>) -> Result<()> {
        let shards = self.settled_shards()?;
        let leaders = shards.iter().map(|shard| (shard.id, shard.leader.clone())).collect();
        let followers = shards.iter().map(|shard| Ok((shard.id, shard.follower()?.to_owned())));
        for wanted in [leaders, followers.collect::<Result<Vec<_>>>()?] {
            // A busy host can cause an election during the check, which has then read the wrong replica.
            let checked = until("the leaders stay during a check", || {
                self.lead(&wanted)?;
                let checked = check();
                ensure!(checked.is_err() || self.led_by_others(&wanted)?.is_empty(), "a leader has changed");
                Ok(checked)
            })?;
            checked.with_context(|| format!("with the leaders {wanted:?}"))?;
        }
        Ok(())
    }

    /// Creates a Migration of each spec, and waits until all have completed.
    pub fn migrate(&self, specs: impl IntoIterator<Item = Value>) -> Result<()> {
        let (mut names, mut manifests) = (Vec::new(), String::new());
        for mut spec in specs {
            // The port tells these names from those in a recorded state directory.
            let name = format!("test-{}-{}", self.site.ports[0], MIGRATIONS.fetch_add(1, Ordering::Relaxed));
            spec["cluster"] = self.name.as_str().into();
            manifests += &manifest("Migration", &name, &spec);
            names.push(name);
        }
        self.apply_manifests(&manifests)?;
        for name in names {
            let ended = until("the Migration has ended", || {
                let migration = self.run(&["get", "migration", &name])?;
                let phase = migration["status"]["phase"].as_str();
                ensure!(matches!(phase, Some("Completed" | "Failed" | "Cancelled" | "Expired")), "{migration:#}");
                Ok(migration)
            })?;
            ensure!(ended["status"]["phase"] == "Completed", "{ended:#}");
        }
        Ok(())
    }

    fn lead(&self, wanted: &[(u64, String)]) -> Result<()> {
        until("the intended replicas lead", || {
            let transfers = self.led_by_others(wanted)?;
            if !transfers.is_empty() {
                self.migrate(
                    transfers.iter().map(|(id, to)| json!({"kind": "TransferLeader", "shard": id, "to": to})),
                )?;
                ensure!(self.led_by_others(wanted)?.is_empty(), "other replicas lead than {wanted:?}");
            }
            Ok(())
        })
    }

    fn led_by_others(&self, wanted: &[(u64, String)]) -> Result<Vec<(u64, String)>> {
        let shards = self.settled_shards()?;
        let leads = |id: u64, node: &str| shards.iter().any(|shard| shard.id == id && shard.leader == node);
        Ok(wanted.iter().filter(|(id, node)| !leads(*id, node)).cloned().collect())
    }
}
