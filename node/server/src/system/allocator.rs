//! Fits both allocators to the node's limits: jemalloc, which serves Rust code, and glibc's, which serves RocksDB.
//!
//! By default glibc gives threads up to eight arenas per CPU of the host, whatever the container's limits are, and memory freed
//! in one arena serves no other. It also returns only the top of an arena to the system.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicUsize, Ordering};

/// Memory limit for each arena of glibc. jemalloc returns free pages by itself, so it may have twice as many.
const BYTES_PER_ARENA: u64 = 256 << 20;

/// The jemalloc arenas of the runtime's threads. Empty where the two initial ones are enough.
static ARENAS: OnceLock<Vec<u32>> = OnceLock::new();

/// Fits the allocators to a memory limit. To be called before the process starts threads.
pub fn configure(limit: u64) {
    let arenas = (limit / BYTES_PER_ARENA).clamp(1, 64);
    // Larger blocks are mapped one by one and so go back to the system when freed. 32 MiB is the most that glibc accepts.
    let mapped_from = (limit / 256).clamp(256 << 10, 32 << 20);
    glibc::configure(arenas, mapped_from);
    let wanted = std::thread::available_parallelism().map_or(1, |cores| cores.get() as u64).min(2 * arenas);
    if wanted > 2 {
        ARENAS.get_or_init(|| (0..wanted).filter_map(|_| jemalloc::create_arena()).collect());
    }
}

/// Gives the calling thread the next jemalloc arena, round robin.
pub fn assign_arena() {
    static NEXT: AtomicUsize = AtomicUsize::new(0);
    if let Some(arenas) = ARENAS.get().filter(|arenas| !arenas.is_empty()) {
        jemalloc::use_arena(arenas[NEXT.fetch_add(1, Ordering::Relaxed) % arenas.len()]);
    }
}

/// Returns jemalloc's free pages to the system now.
pub fn purge() {
    jemalloc::purge();
}

/// The kernel's page size.
#[allow(unsafe_code)]
pub fn page_bytes() -> u64 {
    // SAFETY: sysconf has no preconditions.
    u64::try_from(unsafe { libc::sysconf(libc::_SC_PAGESIZE) }).unwrap_or(4096)
}

/// Returns the free pages inside all of glibc's arenas to the system. Blocks, and locks one arena at a time.
pub fn trim() {
    glibc::trim();
}

#[allow(unsafe_code)] // mallctl is a C function
mod jemalloc {
    use std::ptr::null_mut;

    use tikv_jemalloc_sys::mallctl;

    pub(super) fn create_arena() -> Option<u32> {
        let (mut arena, mut len) = (0_u32, size_of::<u32>());
        // SAFETY: the call writes one `unsigned`, and checks `len`.
        let status =
            unsafe { mallctl(c"arenas.create".as_ptr(), (&raw mut arena).cast(), &raw mut len, null_mut(), 0) };
        (status == 0).then_some(arena)
    }

    /// On failure the thread keeps its arena.
    pub(super) fn use_arena(mut arena: u32) {
        // SAFETY: the call reads one `unsigned`, and checks its range.
        unsafe { mallctl(c"thread.arena".as_ptr(), null_mut(), null_mut(), (&raw mut arena).cast(), size_of::<u32>()) };
    }

    pub(super) fn purge() {
        // SAFETY: the call neither reads nor writes a value. 4096 is `MALLCTL_ARENAS_ALL`.
        unsafe { mallctl(c"arena.4096.purge".as_ptr(), null_mut(), null_mut(), null_mut(), 0) };
    }
}

#[cfg(all(target_os = "linux", target_env = "gnu"))]
#[allow(unsafe_code)] // neither std nor rustix wraps these two calls
mod glibc {
    pub(super) fn configure(arenas: u64, mapped_from: u64) {
        let settings = [
            (libc::M_ARENA_MAX, arenas),
            (libc::M_MMAP_THRESHOLD, mapped_from),
            (libc::M_TRIM_THRESHOLD, 2 * mapped_from),
        ];
        for (parameter, value) in settings {
            // SAFETY: mallopt takes two integers and checks them. No other thread allocates yet.
            if unsafe { libc::mallopt(parameter, i32::try_from(value).unwrap_or(i32::MAX)) } == 0 {
                tracing::warn!(parameter, value, "the allocator refused a setting; the node may use more memory");
            }
        }
    }

    pub(super) fn trim() {
        // SAFETY: malloc_trim is thread-safe and touches free memory only.
        unsafe { libc::malloc_trim(0) };
    }
}

#[cfg(not(all(target_os = "linux", target_env = "gnu")))]
mod glibc {
    pub(super) fn configure(_arenas: u64, _mapped_from: u64) {}

    pub(super) fn trim() {}
}
