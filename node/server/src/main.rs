//! The storage node's process: command line in, exit code out. See [`thermocline_node`] for what is in between.

use std::ffi::CStr;
use std::process::ExitCode;

use clap::Parser;
use thermocline_node::args::Args;
use thermocline_node::{GatedAllocator, process};

/// Serves Rust code only. RocksDB keeps the C library's `malloc`, because replacing that deadlocks preloaded libraries such as libfaketime.
#[global_allocator]
static ALLOCATOR: GatedAllocator = GatedAllocator;

/// Replaces C++'s `operator new[]`, so that RocksDB's large buffers wait for memory too.
// SAFETY: C++ lets a program replace this function, and the default `operator delete[]` frees what it returns.
#[cfg(all(target_os = "linux", target_pointer_width = "64"))]
#[allow(unsafe_code)]
#[unsafe(export_name = "_Znam")]
extern "C-unwind" fn new_array(bytes: usize) -> *mut u8 {
    GatedAllocator::new_array(bytes)
}

/// By default jemalloc has four arenas for each CPU of the host, whatever the container's limits are, and keeps free pages for 10 s.
/// The node adds arenas once it knows its limits. The thread caches are small because every blocking thread has one.
/// The slabs for typical values are larger than the default, which holds only four blocks of 1 KiB.
const ALLOCATOR_OPTIONS: &CStr =
    c"narenas:2,dirty_decay_ms:300,cache_oblivious:false,slab_sizes:512-4096:8,tcache_max:16384,tcache_ncached_max:1-256:64|257-1280:32|1281-4096:8|4097-16384:2";

// SAFETY: jemalloc declares this symbol weak, and reads it as a pointer to a C string.
#[allow(unsafe_code)]
#[unsafe(export_name = "_rjem_malloc_conf")]
static MALLOC_CONF: &u8 = &ALLOCATOR_OPTIONS.to_bytes_with_nul()[0];

fn main() -> ExitCode {
    process::main(&Args::parse())
}
