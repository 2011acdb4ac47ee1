//! The timers of this node's manager.

use std::time::Duration;

use weft_manager::ManagerTimings;

/// Environment variable with which a lab makes a debug build give up on silent nodes sooner.
const SHORT: &str = "WEFT_SHORT_TIMERS";

pub(super) fn of_manager() -> ManagerTimings {
    if !weft_worker::runtime::failpoint::IS_DEBUG_BUILD || std::env::var_os(SHORT).is_none() {
        return ManagerTimings::default();
    }
    // Raft keeps its timers: with shorter ones, a busy machine would do nothing but elect.
    // More heartbeats would cost the tests more time than they save.
    ManagerTimings { down: Duration::from_secs(4), ..ManagerTimings::default() }
}
