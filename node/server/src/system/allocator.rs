//! Keeps glibc's allocator from holding much more memory than RocksDB uses. With another C library this does nothing.
//!
//! By default glibc gives threads up to eight arenas per CPU of the host, whatever the container's limits are, and memory freed
//! in one arena serves no other. It also returns only the top of an arena to the system.

/// Memory limit for each arena.
const BYTES_PER_ARENA: u64 = 256 << 20;

/// Fits the allocator to a memory limit. To be called before the process starts threads.
pub fn configure(limit: u64) {
    let arenas = (limit / BYTES_PER_ARENA).clamp(1, 64);
    // Larger blocks are mapped one by one and so go back to the system when freed. 32 MiB is the most that glibc accepts.
    let mapped_from = (limit / 256).clamp(256 << 10, 32 << 20);
    glibc::configure(arenas, mapped_from);
}

/// Returns the free pages inside all arenas to the system. Blocks, and locks one arena at a time.
pub fn trim() {
    glibc::trim();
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
