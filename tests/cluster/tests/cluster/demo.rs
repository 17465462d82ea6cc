//! `thermoctl demo --layers`, which checks each layer itself.

use anyhow::Result;
use serde_json::Value;
use thermocline_harness::{Programs, Site};

#[suite::long]
#[test]
fn the_demo_follows_one_write_through_all_layers() -> Result<()> {
    let directory = tempfile::tempdir()?;
    let site = Site::free(directory.path())?;
    let mut demo = Programs::pinned_in(&site.directory)?.command("thermoctl");
    demo.args(["demo", "--layers", "-o", "json", "--address", &site.address.to_string(), "--home"]).arg(site.state());
    let output = demo.output()?;
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let journey: Value = serde_json::from_slice(&output.stdout)?;
    assert_eq!(journey["key"], "users/ada/notes/shopping");
    assert!(journey["version"].as_u64() > Some(0) && !site.state().exists());
    Ok(())
}
