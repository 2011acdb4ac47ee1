//! Tests of the commands that change the state.
#![allow(clippy::unwrap_used, reason = "helper functions panic like tests")]

mod apply;
mod clock;
mod external;
mod level;
mod local;
mod point_to_point;
mod root;
mod schedule;
mod support;
mod tunnel;
