//! The setting `compatibility` of this daemon, for all of its crates.

use std::sync::atomic::{AtomicBool, Ordering};

pub use weft_model::compatibility::{Former, Scope};

static AS_0_2: AtomicBool = AtomicBool::new(false);

/// The daemon calls this once, before it starts anything.
pub fn set_host(as_0_2: bool) {
    AS_0_2.store(as_0_2, Ordering::Relaxed);
}

pub fn host_keeps(former: Former) -> bool {
    former.scope() == Scope::Host && AS_0_2.load(Ordering::Relaxed)
}
