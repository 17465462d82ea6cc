//! Compiles the part of etcd's API that the comparison calls, with protox (no protoc on the machine), and the device shim.

use std::env;
use std::error::Error;
use std::path::PathBuf;

fn main() -> Result<(), Box<dyn Error>> {
    println!("cargo::rerun-if-changed=proto");
    let descriptors = protox::compile(["etcd.proto"], ["proto"])?;
    tonic_prost_build::configure().build_server(false).bytes(".").compile_fds(descriptors)?;
    compile_shim()
}

/// The shim is a shared object for `LD_PRELOAD`. The `cc` crate only makes archives, so its compiler is called directly.
fn compile_shim() -> Result<(), Box<dyn Error>> {
    println!("cargo::rerun-if-changed=shim");
    let library = PathBuf::from(env::var("OUT_DIR")?).join("libthermocline_devices.so");
    let mut build = cc::Build::new();
    build.cargo_metadata(false).pic(true).warnings(true).extra_warnings(true).std("gnu23").opt_level(2);
    let mut command = build.flag("-U_FORTIFY_SOURCE").try_get_compiler()?.to_command();
    let status = command.arg("-shared").arg("-o").arg(&library).args(["shim/devices.c", "-ldl"]).status()?;
    if !status.success() {
        return Err(format!("the C compiler could not build the device shim: {status}").into());
    }
    println!("cargo::rustc-env=THERMOCLINE_DEVICES_SHIM={}", library.display());
    Ok(())
}
