//! Compiles the contracts with protox (no protoc on the machine) and keeps the descriptor set for reflection.

use std::error::Error;
use std::path::{Path, PathBuf};
use std::{env, fs};

use prost::Message;
use tonic_prost_build::FileDescriptorSet;

fn main() -> Result<(), Box<dyn Error>> {
    let files = [
        "thermocline/v1/kv.proto",
        "thermocline/v1/admin.proto",
        "thermocline/v1/archive.proto",
        "thermocline/v1/backup.proto",
        "thermocline/v1/clocks.proto",
        "thermocline/v1/cuts.proto",
        "thermocline/v1/edge.proto",
        "thermocline/v1/prefixes.proto",
        "thermocline/v1/records.proto",
        "thermocline/v1/recovery.proto",
        "thermocline/v1/restores.proto",
        "thermocline/v1/scrub.proto",
        "thermocline/v1/security.proto",
        "thermocline/v1/slow_log.proto",
        "thermocline/v1/transfer.proto",
        "thermocline/authority/v1/authority.proto",
        "thermocline/authority/v1/peers.proto",
        "thermocline/replica/v1/collect.proto",
        "thermocline/replica/v1/eviction.proto",
        "thermocline/replica/v1/feed.proto",
        "thermocline/replica/v1/fitness.proto",
        "thermocline/replica/v1/log.proto",
        "thermocline/replica/v1/operations.proto",
        "thermocline/replica/v1/redis.proto",
        "thermocline/replica/v1/relay.proto",
        "thermocline/replica/v1/repair.proto",
        "thermocline/replica/v1/replicas.proto",
    ];
    println!("cargo::rerun-if-changed=proto");
    let mut descriptors = protox::compile(files, ["proto"])?;
    let out = PathBuf::from(env::var("OUT_DIR")?);
    fs::write(out.join("thermocline_descriptor.bin"), descriptors.encode_to_vec())?;
    compile_watch(descriptors.clone(), &out.join("watch"))?;
    for service in
        descriptors.file.iter_mut().flat_map(|file| &mut file.service).filter(|service| service.name() == "Kv")
    {
        service.method.retain(|method| method.name() != "Watch");
    }
    tonic_prost_build::configure().bytes(".").compile_fds(descriptors)?;
    Ok(())
}

/// Generates `Kv.Watch` as a trait and a client of its own. A new required method would break implementations of the trait `Kv`.
fn compile_watch(mut descriptors: FileDescriptorSet, out: &Path) -> std::io::Result<()> {
    descriptors.file.retain(|file| file.name() == "thermocline/v1/kv.proto");
    for file in &mut descriptors.file {
        // Comments are found by a method's index, which changes here.
        file.source_code_info = None;
        file.service.retain(|service| service.name() == "Kv");
        file.service.iter_mut().for_each(|service| service.method.retain(|method| method.name() == "Watch"));
    }
    fs::create_dir_all(out)?;
    tonic_prost_build::configure().out_dir(out).extern_path(".thermocline.v1", "crate::v1").compile_fds(descriptors)
}
