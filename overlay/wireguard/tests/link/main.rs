//! Engines in separate namespaces on one switch, with a container behind each.

#![allow(clippy::unwrap_used, reason = "a test that cannot go on has failed")]

mod crowd;
mod detours;
mod flows;
mod hostile;
mod interop;
mod keys;
mod lab;
mod life;
mod marks;
mod space;

#[test]
#[ignore = "child: other tests run it as their engine"]
fn engine_process() {
    let dir = std::env::var_os(lab::RUN_DIR).expect("another test starts this one");
    // The process must not outlive a killed test.
    nix::sys::prctl::set_pdeathsig(nix::sys::signal::Signal::SIGKILL).unwrap();
    weft_wireguard::run(std::path::Path::new(&dir)).unwrap();
}
