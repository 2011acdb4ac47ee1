//! Waits for the verdict on a deployment. `StackService.Wait` runs this on the leader. The command line
//! runs it too, so that it also works with managers that lack that call.
//!
//! Reading order: `track` judges one service, `waiter` adds the stream and the time limits, and
//! `outage`, `route` and `enforcement` check what the states of tasks do not show.

#![forbid(unsafe_code)]

mod ends;
mod enforcement;
mod left_out;
mod outage;
mod route;
mod source;
mod summary;
mod time_limit;
mod track;
mod waiter;

pub use ends::{finished, since};
pub use enforcement::{NEW_RULES, Wait, enforcement};
pub use outage::outage;
pub use route::{ORDERED_WITHIN, readiness};
pub use source::{Changes, Findings, Source};
pub use track::{Goal, Line, Target, Tracker, Verdict, View};
pub use waiter::{Followed, follow};
