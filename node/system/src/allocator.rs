//! Fits both allocators to the node's limits: jemalloc, which serves Rust code, and glibc's, which serves RocksDB.
//!
//! By default glibc gives threads up to eight arenas per CPU of the host, whatever the container's limits are, and memory freed
//! in one arena serves no other. It also returns only the top of an arena to the system.

use std::cell::Cell;
use std::ffi::CStr;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

/// Memory limit for each arena of glibc. jemalloc returns free pages by itself, so it may have twice as many.
const BYTES_PER_ARENA: u64 = 256 << 20;
/// The free blocks that a thread caches, by block size. The small cache is the process's default.
const SMALL_THREAD_CACHE: &CStr = c"1-256:64|257-1280:32|1281-4096:8|4097-16384:2";
/// Holds the blocks of a batch of requests, and about 3 MiB at most.
const LARGE_THREAD_CACHE: &CStr = c"1-256:200|257-4096:64|4097-16384:16";
/// The memory limit for each core from which workers get large caches.
const BYTES_PER_LARGE_CACHE: u64 = 64 << 20;

static AFFORDS_LARGE_CACHES: AtomicBool = AtomicBool::new(false);

thread_local! {
    static HAS_LARGE_CACHE: Cell<bool> = const { Cell::new(false) };
}

/// The jemalloc arenas of the runtime's threads. Empty where the two initial ones are enough.
static ARENAS: OnceLock<Vec<u32>> = OnceLock::new();

/// Fits the allocators to a memory limit. To be called before the process starts threads.
pub fn configure(limit: u64) {
    let arenas = (limit / BYTES_PER_ARENA).clamp(1, 64);
    // Larger blocks are mapped one by one and so go back to the system when freed. 32 MiB is the most that glibc accepts.
    let mapped_from = (limit / 256).clamp(256 << 10, 32 << 20);
    glibc::configure(arenas, mapped_from);
    let cores = std::thread::available_parallelism().map_or(1, |cores| cores.get() as u64);
    AFFORDS_LARGE_CACHES.store(limit / cores >= BYTES_PER_LARGE_CACHE, Ordering::Relaxed);
    let wanted = cores.min(2 * arenas);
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

/// Gives the calling thread, an async worker, a large jemalloc cache. Blocking threads are too many for that.
pub fn grow_thread_cache() {
    if AFFORDS_LARGE_CACHES.load(Ordering::Relaxed) && !HAS_LARGE_CACHE.replace(true) {
        jemalloc::resize_thread_cache(LARGE_THREAD_CACHE);
    }
}

/// Undoes [`grow_thread_cache`].
pub fn shrink_thread_cache() {
    if HAS_LARGE_CACHE.replace(false) {
        jemalloc::resize_thread_cache(SMALL_THREAD_CACHE);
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
    use std::ffi::{CStr, c_char};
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

    /// Returns whether jemalloc took the sizes. Otherwise the thread keeps its cache.
    pub(super) fn resize_thread_cache(sizes: &CStr) -> bool {
        let (name, mut sizes) = (c"thread.tcache.ncached_max.write", sizes.as_ptr());
        // SAFETY: the call reads one pointer to a C string, which it neither changes nor keeps.
        unsafe {
            mallctl(name.as_ptr(), null_mut(), null_mut(), (&raw mut sizes).cast(), size_of::<*const c_char>()) == 0
        }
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn jemalloc_accepts_both_sizes_of_thread_cache() {
        let accepted = [LARGE_THREAD_CACHE, SMALL_THREAD_CACHE, c"large"].map(jemalloc::resize_thread_cache);
        assert_eq!(accepted, [true, true, false]);
    }
}
