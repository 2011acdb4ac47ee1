//! The edge as a program of its own. Variables lower its limits.

use std::{env, process::ExitCode, time::Duration};

fn main() -> ExitCode {
    let mut limits = weft_edge::Limits::default();
    if env::var_os("IMPATIENT").is_some() {
        (limits.greeting, limits.patience) = (Duration::from_secs(3), Duration::from_secs(3));
    }
    if env::var_os("CROWDED").is_some() {
        (limits.greeting, limits.connections) = (Duration::from_secs(600), 4);
    }
    weft_edge::main_with(env::args_os().skip(1), limits)
}
