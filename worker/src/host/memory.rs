//! Limits for the memory that the allocator keeps.

/// Number of arenas of the C library's allocator. The default is eight per processor, each of which
/// keeps freed memory; the daemon's few threads do not need them.
#[cfg(target_env = "gnu")]
const ARENAS: libc::c_int = 2;

/// Limits the number of arenas. Must be called before the first thread starts, since existing
/// arenas are kept.
#[allow(unsafe_code, reason = "the allocator has no other interface")]
pub fn bound_heaps() {
    // SAFETY: mallopt only sets a number, under the allocator's own lock, and takes no pointer. An
    // allocator without this setting reports it and is unchanged.
    #[cfg(target_env = "gnu")]
    let _ = unsafe { libc::mallopt(libc::M_ARENA_MAX, ARENAS) };
}

/// Interval at which freed memory goes back to the kernel.
const TRIM_INTERVAL: std::time::Duration = std::time::Duration::from_secs(10);

/// Returns freed memory to the kernel from time to time. On its own, the allocator returns only the
/// end of a heap, so that one small object keeps the buffers of all past clients in memory.
pub(crate) async fn trim_heaps() {
    loop {
        tokio::time::sleep(TRIM_INTERVAL).await;
        // SAFETY: malloc_trim takes a plain value, and works under the allocator's own locks.
        #[cfg(target_env = "gnu")]
        #[allow(unsafe_code, reason = "the allocator has no other interface")]
        let _ = tokio::task::spawn_blocking(|| unsafe { libc::malloc_trim(0) }).await;
    }
}
