//! Causes each accident of docs/operations/recovery.md, and runs that page's commands.

use std::collections::BTreeMap;
use std::process::{Command, Stdio};

use anyhow::{Context, Result, ensure};
use serde_json::json;
use thermocline_harness::{Cluster, NODES, S3, Spec, until};

const PAGE: &str = include_str!("../../../../../docs/operations/recovery.md");
const RECORDS: [(&str, &str); 2] = [("orders/1", "book"), ("users/1", "ada")];

struct Manual {
    /// The shell commands that have not run yet, by heading.
    sections: BTreeMap<&'static str, String>,
    variables: Vec<(&'static str, String)>,
}

impl Manual {
    fn read() -> Self {
        let commands = |text: &str| -> String {
            text.split("```").skip(1).step_by(2).filter_map(|block| block.strip_prefix("sh\n")).collect()
        };
        let sections = PAGE.split("\n## ").filter_map(|section| section.split_once('\n'));
        let sections =
            sections.map(|(heading, text)| (heading, commands(text))).filter(|(_, script)| !script.is_empty());
        Self { sections: sections.collect(), variables: vec![("URL", S3::URL.to_owned())] }
    }

    /// Runs a section's commands, and returns their output.
    fn follow(&mut self, cluster: &Cluster, heading: &str) -> Result<String> {
        let commands = self.sections.remove(heading).with_context(|| format!("no commands under {heading:?}"))?;
        let script = format!("thermoctl() {{ \"$PROGRAM\" --timeout 60s \"$@\"; }}\n{commands}");
        let (thermoctl, mut shell) = (cluster.thermoctl(&[]), Command::new("/bin/sh"));
        for (name, value) in thermoctl.get_envs() {
            match value {
                Some(value) => shell.env(name, value),
                None => shell.env_remove(name),
            };
        }
        shell.env("PROGRAM", thermoctl.get_program()).envs(self.variables.clone());
        let output = shell.arg("-euxc").arg(script).current_dir(cluster.directory()).stdin(Stdio::null()).output()?;
        let printed = String::from_utf8_lossy(&output.stdout).into_owned();
        ensure!(output.status.success(), "{heading}:\n{printed}\n{}", String::from_utf8_lossy(&output.stderr));
        Ok(printed)
    }
}

fn redis<T: redis::FromRedisValue>(cluster: &Cluster, node: &str, words: &[&str]) -> Result<T> {
    let mut connection = cluster.connect(node)?;
    Ok(redis::cmd(words[0]).arg(&words[1..]).query(&mut connection)?)
}

/// Checks that the cluster has exactly the [`RECORDS`].
fn check(cluster: &Cluster, node: &str) -> Result<()> {
    let mut keys: Vec<String> = until("the node serves", || redis(cluster, node, &["KEYS", "*"]))?;
    keys.sort();
    assert_eq!(keys, RECORDS.map(|(key, _)| key));
    for (key, value) in RECORDS {
        assert_eq!(until("the node serves", || redis::<String>(cluster, node, &["GET", key]))?, value);
    }
    Ok(())
}

/// Starts a continuous schedule, and returns a time in its window.
fn back_up(cluster: &Cluster, s3: &S3) -> Result<String> {
    cluster.apply_manifests(&s3.secret())?;
    let spec = json!({"schedule": "0 0 29 2 *", "continuous": true, "destination": s3.destination()});
    cluster.apply("BackupSchedule", "always", spec)?;
    until("a window is open", || {
        let schedule = cluster.run(&["get", "tcbs", "always"])?;
        let window = &schedule["status"]["windows"][0];
        let end = window["to"].as_str().filter(|end| Some(*end) > window["from"].as_str());
        end.map(str::to_owned).with_context(|| schedule.to_string())
    })
}

fn destroy(cluster: &Cluster, nodes: &[&str]) -> Result<()> {
    nodes.iter().try_for_each(|node| cluster.pause(node))?;
    for node in nodes {
        for disk in ["root", "tiers"] {
            std::fs::remove_dir_all(cluster.node_directory(node).join(disk))?;
        }
        cluster.kill(node)?;
    }
    Ok(())
}

#[suite::long]
#[test]
fn the_manual_leads_out_of_each_accident() -> Result<()> {
    let (s3, mut manual, node) = (S3::start()?, Manual::read(), NODES[0]);
    let spec = s3.configure(Spec::default().paused().redis());
    let cluster = Cluster::start(spec.clone())?;
    for (key, value) in RECORDS {
        redis::<()>(&cluster, node, &["SET", key, value])?;
    }
    manual.variables.push(("TIME", back_up(&cluster, &s3)?));

    redis::<()>(&cluster, node, &["FLUSHALL"])?;
    redis::<()>(&cluster, node, &["SET", "later", "1"])?;
    until("the supervisor has written the node's log", || {
        ensure!(std::fs::read_to_string(cluster.node_directory(node).join("node.log"))?.contains("FLUSHALL"));
        Ok(())
    })?;
    ensure!(manual.follow(&cluster, "Find a time to restore")?.contains("FLUSHALL"));
    manual.follow(&cluster, "Take the cluster back")?;
    ensure!(std::fs::read_to_string(cluster.directory().join("after-accident.jsonl"))?.contains("later"));
    check(&cluster, node)?;

    redis::<()>(&cluster, node, &["MSET", "users/1", "wrong", "users/2", "wrong"])?;
    ensure!(manual.follow(&cluster, "Take a prefix back")?.contains("old/users/1"));
    check(&cluster, node)?;

    let survivor = cluster.shard_of("users/1")?.leader;
    let lost: Vec<_> = NODES.into_iter().filter(|node| *node != survivor).collect();
    destroy(&cluster, &lost)?;
    let plan = until("a plan is printed", || cluster.run(&["recover"]))?;
    manual.variables.push(("PLAN", plan["plan"].as_str().context("the plan has no digest")?.to_owned()));
    manual.follow(&cluster, "Recover a quorum")?;
    check(&cluster, &survivor)?;
    cluster.finish()?;

    let cluster = Cluster::start(spec.single_node())?;
    manual.follow(&cluster, "Fill a new cluster")?;
    check(&cluster, node)?;
    ensure!(manual.sections.is_empty(), "these commands have not run: {:?}", manual.sections);
    cluster.finish()
}
