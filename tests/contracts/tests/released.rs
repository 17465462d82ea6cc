//! The working tree keeps every contract of every release. README.md says what to do when one of these tests fails.

use anyhow::{Result, ensure};
use thermocline_contracts::{Build, Contract, Release};

fn check(contract: Contract) -> Result<()> {
    let releases = Release::all()?;
    for (release, verdict) in releases.iter().zip(Release::check(&releases, contract, &Build::current()?)?) {
        ensure!(verdict.holds(), "the contract `{}` of {release} does not hold:\n{verdict}", contract.name());
    }
    Ok(())
}

#[test]
fn grpc_methods_and_fields_are_kept() -> Result<()> {
    check(Contract::Grpc)
}

#[test]
fn crd_fields_and_rules_are_kept() -> Result<()> {
    check(Contract::Crds)
}

#[test]
fn helm_values_are_kept() -> Result<()> {
    check(Contract::Helm)
}

#[test]
fn commands_and_flags_are_kept() -> Result<()> {
    check(Contract::Flags)
}

#[test]
fn node_configurations_are_still_accepted() -> Result<()> {
    check(Contract::NodeConfig)
}

#[test]
fn node_exit_codes_and_ready_file_are_kept() -> Result<()> {
    check(Contract::NodeProcess)
}

#[test]
fn thermoctl_json_and_exit_codes_and_node_metrics_are_kept() -> Result<()> {
    check(Contract::Cluster)
}

#[test]
fn plugin_json_and_exit_codes_are_kept() -> Result<()> {
    check(Contract::Plugin)
}

#[test]
fn operator_metrics_and_exit_codes_are_kept() -> Result<()> {
    check(Contract::Operator)
}

#[test]
fn metrics_that_no_run_provokes_are_in_the_reference() -> Result<()> {
    check(Contract::MetricsReference)
}

#[suite::timed]
#[test]
fn demo_json_is_kept() -> Result<()> {
    check(Contract::Demo)
}

#[test]
fn manifests_are_still_accepted() -> Result<()> {
    let build = Build::current()?;
    for release in Release::all()? {
        let refused = release.refused_manifests(&build)?;
        ensure!(refused.is_empty(), "manifests of {release} are refused:\n{}", refused.join("\n"));
    }
    Ok(())
}
