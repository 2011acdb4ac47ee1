//! Replaces the `weft` binary in tests: the userspace WireGuard process, and the runtime's helper.

fn main() -> std::process::ExitCode {
    let mut args = std::env::args_os().skip(1).peekable();
    match args.next_if(|word| word == "wire") {
        Some(_) => weft_overlay::wireguard::main(args),
        None => weft_worker_runtime::helper::main(args),
    }
}
