//! The part of a fixture that only Redis clients see: further databases, and functions.

use std::collections::BTreeMap;

use anyhow::{Context, Result, ensure};
use rand_chacha::ChaCha8Rng;
use redis::cmd;
use serde::{Deserialize, Serialize};
use thermocline_harness::{Cluster, NODES};
use tokio::runtime::Handle;

use crate::contents::{Clients, Contents, Kind, Type};

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(super) struct Databases {
    contents: BTreeMap<u8, Contents>,
    /// Each has a library of its own, and returns its name.
    functions: Vec<String>,
}

impl Databases {
    /// Adds a function, and the same keys with different values to two databases.
    pub(super) fn write(
        &mut self,
        cluster: &Cluster,
        runtime: &Handle,
        stage: &str,
        random: &mut ChaCha8Rng,
    ) -> Result<()> {
        for database in [1, 15] {
            let clients = Clients::in_database(cluster, runtime, database)?;
            for kind in [Kind::ExpiringString, Kind::Small(Type::Stream), Kind::Large(Type::Set)] {
                let (key, entry) = (format!("a/{stage}/{}", kind.label()), kind.generate(0, random));
                clients.write(&key, &entry)?;
                self.contents.entry(database).or_default().insert(key, entry);
            }
        }
        let library =
            format!("#!lua name={stage}\nredis.register_function('{stage}', function() return '{stage}' end)");
        cmd("FUNCTION").arg("LOAD").arg(library).exec(&mut cluster.connect(NODES[0])?)?;
        self.functions.push(stage.to_owned());
        Ok(())
    }

    pub(super) fn check(&self, cluster: &Cluster, runtime: &Handle) -> Result<()> {
        for (database, contents) in &self.contents {
            let clients = Clients::in_database(cluster, runtime, *database)?;
            clients.check_redis(contents).with_context(|| format!("in database {database}"))?;
        }
        let mut redis = cluster.connect(NODES[0])?;
        for name in &self.functions {
            let reply: String = cmd("FCALL").arg((name, 0)).query(&mut redis).with_context(|| name.clone())?;
            ensure!(reply == *name, "the function {name} returns {reply}");
        }
        Ok(())
    }
}
