//! Helpers for the figures of a single host that is in no cluster.

use std::{
    process::Command,
    sync::Mutex,
    thread,
    time::{Duration, Instant},
};

use weft_tests::{Output, eventually};

use crate::cluster::{Cluster, PATIENCE};

/// Host port that is published for a container.
pub const PUBLISHED: &str = "8080";

/// Returns `run -d` for a named container; `flags` precede the image.
pub fn detached(engine: &dyn Cluster, name: &str, flags: &[&str], command: &[&str]) -> Command {
    let image = engine.image();
    let mut args = vec!["run", "-d", "--name", name];
    args.extend(flags);
    args.push(&image);
    args.extend(command);
    engine.client(&args)
}

/// Starts a named container and waits until `run -d` returns.
pub fn start(engine: &dyn Cluster, name: &str, flags: &[&str], command: &[&str]) {
    Output::of(&mut detached(engine, name, flags, command), &[name]).ok();
}

/// Creates a bridge network for a figure.
pub fn bridge(engine: &dyn Cluster, name: &str, subnet: &str) {
    let args = ["network", "create", "-d", "bridge", "--subnet", subnet, name];
    Output::of(&mut engine.client(&args), &args).ok();
}

/// Removes running and stopped containers.
pub fn remove(engine: &dyn Cluster, names: &[String]) {
    let mut args = vec!["rm", "-f"];
    args.extend(names.iter().map(String::as_str));
    Output::of(&mut engine.client(&args), &args).ok();
}

/// Runs commands, at most `parallel` at a time, and returns the total time. All must succeed.
pub fn timed(commands: Vec<Command>, parallel: usize) -> Duration {
    let clock = Instant::now();
    let left = Mutex::new(commands.into_iter());
    let next = || left.lock().ok()?.next();
    thread::scope(|scope| {
        for _ in 0..parallel {
            scope.spawn(|| {
                while let Some(mut command) = next() {
                    let shown = format!("{command:?}");
                    Output::of(&mut command, &[&shown]).ok();
                }
            });
        }
    });
    clock.elapsed()
}

/// Location of a client.
#[derive(Debug, Clone, Copy)]
pub enum ClientLocation {
    /// In the container `client`.
    Container,
    /// In another network namespace, on the switch of the lab.
    Outside,
    /// On the host.
    Host,
}

/// Runs a client at a location until it succeeds, and returns the parsed output.
pub fn run_client<T>(
    engine: &dyn Cluster,
    from: ClientLocation,
    argv: &[&str],
    read: impl Fn(&str) -> Result<T, String>,
) -> T {
    let (lab, host) = (engine.lab(), engine.lab().host(1));
    eventually("the client succeeds", PATIENCE, || {
        let output = match from {
            ClientLocation::Container => {
                let args: Vec<&str> = ["exec", "client"].iter().chain(argv).copied().collect();
                Output::of(&mut engine.client(&args), &args)
            }
            ClientLocation::Outside => lab.outside(&argv.join(" ")),
            ClientLocation::Host => host.run(argv),
        };
        read(&output.text()?)
    })
}
