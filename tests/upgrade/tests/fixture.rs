//! Data that the release stored opens whole in this build.

use std::path::Path;

use anyhow::Result;
use thermocline_harness::{Cluster, Programs};
use thermocline_upgrade::fixture;

#[test]
fn a_state_directory_of_the_release_opens_whole_and_takes_writes() -> Result<()> {
    let archive = Path::new(env!("CARGO_MANIFEST_DIR")).join("fixtures/47d13a7.tar.gz");
    let directory = tempfile::tempdir()?;
    let (site, mut expected) = fixture::unpack(&archive, directory.path())?;

    let mut cluster = Cluster::open(site, &Programs::current()?)?;
    assert_eq!(cluster.settled_shards()?.len(), 3);
    cluster.on_both_replicas(|| {
        expected.check_records(&cluster)?;
        expected.check_tiers(&cluster)
    })?;

    expected.rewrite_probes(&cluster)?;
    cluster.restart()?;
    expected.check_records(&cluster)?;
    cluster.finish()
}
