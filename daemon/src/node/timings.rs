//! The timers of this node's manager.

use std::time::Duration;

use weft_manager::ManagerTimings;

/// Environment variable with which a lab makes a debug build give up on silent nodes sooner.
const SHORT: &str = "WEFT_SHORT_TIMERS";

pub(super) fn of_manager() -> ManagerTimings {
    if !cfg!(debug_assertions) || std::env::var_os(SHORT).is_none() {
        return ManagerTimings::default();
    }
    // Raft keeps its timers: with shorter ones, a busy machine would do nothing but elect.
    ManagerTimings {
        heartbeat: Duration::from_millis(500),
        silent: Duration::from_secs(2),
        down: Duration::from_secs(3),
        ..ManagerTimings::default()
    }
}
