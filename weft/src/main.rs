//! The `weft` binary: runs the client, the daemon, or one of the daemon's helper processes.

#![forbid(unsafe_code)]

mod daemon;
mod doctor;
mod lab;
mod netplugin;
mod reset;
#[cfg(test)]
mod tests;

use std::process::ExitCode;

use weft_cli::process::{self, HostCommand, block_on};
use weft_worker::network::resolver::process as resolver;

/// Arguments that start with `__container` run the container runtime's helper, which forks and must
/// therefore start before any thread exists. `wire` runs the userspace WireGuard process, which is
/// only started by the daemon and blocks signals before its first thread. `stand-in` is left
/// behind by a daemon that stops. The processes of a lab enter namespaces, also before any thread.
fn main() -> ExitCode {
    // `make dist` sets this feature for this crate alone.
    if cfg!(target_feature = "crt-static") {
        weft_worker::host::name_service::use_no_plugins();
    }
    let argv: Vec<_> = std::env::args_os().collect();
    let servers =
        ["daemon", "wire", resolver::VERB, weft_edge::VERB, weft_overlay::wireguard::gateway::VERB];
    let is_server = argv.get(1).is_some_and(|word| servers.iter().any(|verb| word == verb));
    weft_memory::allow_huge_pages(!is_server);
    if argv.get(1).is_some_and(|word| word.to_string_lossy().starts_with("__container")) {
        return weft_worker::runtime::helper::main(argv.into_iter().skip(1));
    }
    if argv.get(1).is_some_and(|word| word == "wire") {
        return weft_overlay::wireguard::main(argv.into_iter().skip(2));
    }
    if let [_, verb, run_dir] = &argv[..]
        && verb == weft_overlay::wireguard::gateway::VERB
    {
        return weft_overlay::wireguard::gateway::main(run_dir.as_ref());
    }
    if argv.get(1).is_some_and(|word| word == weft_edge::VERB) {
        return weft_edge::main(argv.into_iter().skip(2));
    }
    if let [_, verb, arguments @ ..] = &argv[..]
        && verb == weft_lab::helper::VERB
    {
        return weft_lab::helper::main(arguments);
    }
    if let [_, verb, run_dir] = &argv[..]
        && verb == weft_worker::agent::stand_in::VERB
    {
        return weft_worker::agent::stand_in::main(run_dir.as_ref());
    }
    if let [_, verb, run_dir] = &argv[..]
        && verb == resolver::VERB
    {
        return resolver::main(run_dir.as_ref());
    }
    let left = process::run(&argv, weft_daemon::args::add_to);
    process::finish(left.and_then(|command| match command {
        None => Ok(()),
        Some(HostCommand::Daemon(cli)) => daemon::run(&cli),
        Some(HostCommand::LabSchema) => {
            process::print_schema("Weft lab file", &weft_lab::file::FILE)
        }
        Some(HostCommand::Lab(args)) => lab::run(&args),
        Some(HostCommand::Plugin(connection, plugin)) => {
            block_on(async |_| netplugin::run(&connection, plugin).await)
        }
        Some(HostCommand::Reset(connection, args)) => {
            block_on(async |context| reset::reset(&connection, &args, context).await)
        }
        Some(HostCommand::Doctor(connection, args)) => {
            block_on(async |context| doctor::offline(&connection, &args, context))
        }
    }))
}
