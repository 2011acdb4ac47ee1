//! The program's allocator, and its use of huge pages.
//!
//! A deployment starts a thread for each container, and a few objects of each thread last. They keep their
//! slabs in memory, and those of jemalloc are small. Without the feature `jemalloc`, the C library allocates.
#![forbid(unsafe_code)]

use std::time::Duration;

#[cfg(feature = "jemalloc")]
#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

/// Life of an idle thread for blocking calls, which keeps its stack and its cache of the allocator. Threads take
/// turns, so with the default of ten seconds, periodic work keeps twenty of them alive.
pub const IDLE_THREAD: Duration = Duration::from_secs(1);

/// Transparent huge pages would multiply the memory of a server. Children inherit the setting, so
/// containers and other programs must get it back.
pub fn allow_huge_pages(is_allowed: bool) {
    // If the kernel refuses, the process only uses more memory.
    let _ = nix::sys::prctl::set_thp_disable(!is_allowed);
}

/// Starts a thread that returns freed memory to the kernel. By itself, jemalloc does that only
/// while the process keeps allocating.
pub fn return_freed() {
    // Without the thread, memory is only returned later.
    #[cfg(feature = "jemalloc")]
    let _ = tikv_jemalloc_ctl::background_thread::write(true);
}

#[cfg(all(test, feature = "jemalloc"))]
mod tests {
    #[test]
    fn allocator_has_the_options_of_cargos_configuration() {
        assert_eq!(tikv_jemalloc_ctl::opt::narenas::read().unwrap(), 2);
    }
}
