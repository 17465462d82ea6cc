//! `record-contracts COMMIT SOURCES PROGRAMS [CONTRACT...]`: writes `released/COMMIT` from the sources and programs of
//! that commit. Without contracts it records all of them. It always records the manifests.

use std::path::absolute;

use anyhow::{Context, Result, bail};
use thermocline_contracts::{Build, Contract, Release};

fn main() -> Result<()> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let [commit, sources, programs, names @ ..] = arguments.as_slice() else {
        bail!("usage: record-contracts COMMIT SOURCES PROGRAMS [CONTRACT...]");
    };
    let build = Build { sources: absolute(sources)?, programs: absolute(programs)? };
    let release = Release::named(commit);
    let mut contracts = names.iter().map(|name| contract(name)).collect::<Result<Vec<_>>>()?;
    if contracts.is_empty() {
        contracts = Contract::ALL.to_vec();
    }
    release.record_manifests(&build).context("recording the manifests")?;
    for contract in contracts {
        release.record(contract, &build).with_context(|| format!("recording {}", contract.name()))?;
        println!("recorded {}", contract.name());
    }
    Ok(())
}

fn contract(name: &str) -> Result<Contract> {
    let known = Contract::ALL.into_iter().find(|contract| contract.name() == name);
    known.with_context(|| format!("{name} is not one of {}", Contract::ALL.map(Contract::name).join(", ")))
}
