//! Tests of the worker's parts with real containers, files and processes. Every test has its own
//! directories, socket and IDs, and cleans up even if it fails.

/// The node's container API over a unix socket.
mod api {
    mod exec;
    mod exec_refused;
    mod inspect;
    mod logs;
    mod node;
    mod stop;
}
// Helpers of the runtime's own tests, not all of which are needed here.
#[allow(dead_code)]
#[path = "../../runtime/tests/container/lab.rs"]
mod lab;
/// The engine for the containers and networks of one host.
mod local {
    mod log;
    mod store;
}
mod wireguard;

/// The program that stands for `weft`.
const HELPER: &str = env!("CARGO_BIN_EXE_weft-worker-helper");
