use anyhow::{Context, Result, ensure};
use thermocline_harness::{Cluster, Spec, until};

use super::Client;

#[test]
fn info_counts_expired_keys_and_cpu_time() -> Result<()> {
    let cluster = Cluster::start(Spec::default().single_node().redis())?;
    let mut client = Client::connect(&cluster, 0)?;
    until("expired keys are deleted at once", || Ok(client.run(("CONFIG", "SET", "notify-keyspace-events", "Ex"))?))?;
    ["a", "b"].into_iter().try_for_each(|name| client.run(("SET", name, 1, "PX", 500)))?;
    until("INFO has the expired keys", || {
        let info: redis::InfoDict = client.query(("INFO", "all"))?;
        let value = |field: &str| info.get::<f64>(field).with_context(|| format!("{field} is missing"));
        ensure!(value("expired_keys")? == 2.0 && value("rejected_connections")? == 0.0, "{info:?}");
        ensure!(value("used_cpu_user")? + value("used_cpu_sys")? > 0.0, "{info:?}");
        ensure!(value("total_system_memory")? > value("used_memory_peak")?, "{info:?}");
        Ok(())
    })?;
    cluster.finish()
}
