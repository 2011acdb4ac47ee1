//! Kernel interfaces of the engine: TAP queues, UDP sockets, polling, locks.

mod descriptor;
mod poller;
mod sockopt;
mod tap;
mod udp;

use std::{
    io::{self, Write as _},
    path::Path,
};

pub use descriptor::{receive_descriptor, send_descriptor};
pub use poller::{Poller, Wake};
pub use sockopt::limit_unsent;
pub use tap::{Tap, VNET_HEADER};
pub use udp::{Extra, Received, SEGMENTS, SEND_BYTES, Sending, Udp};

/// Makes a panic of any thread end the process, so that the daemon starts another. Otherwise the
/// process would go on answering the daemon while no packet passes.
pub fn exit_on_panic() {
    let print = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| {
        print(panic);
        std::process::exit(101);
    }));
}

/// Gives up root where the host allows that. Elsewhere `weft doctor` names the process.
pub fn confine(rights: &weft_os::confine::Rights, run_dir: &Path) -> io::Result<()> {
    if let Some(warning) = rights.confine_on_host(run_dir)? {
        // Writing fails if the daemon that started this process is gone.
        let _ = writeln!(io::stderr(), "warning: {warning}");
    }
    Ok(())
}
