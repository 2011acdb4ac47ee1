//! Registration of an exposed network's names with systemd-resolved, which forgets them when the
//! device is removed.

use std::{io, net::Ipv4Addr, path::Path, time::Duration};

use tokio::{process::Command, time::timeout};

use crate::host::resolv_conf::BEHIND_STUB;

const DEADLINE: Duration = Duration::from_secs(3);

/// Sends the host's queries for `*.domain` to `server`, if the host uses systemd-resolved.
pub(super) async fn register(device: &str, server: Ipv4Addr, domain: &str) {
    if !Path::new(BEHIND_STUB).exists() {
        return;
    }
    // With a routing domain set first, the server never gets the queries for other names.
    for (setting, value) in [("domain", format!("~{domain}")), ("dns", server.to_string())] {
        if let Err(error) = resolvectl([setting, device, &value]).await {
            return tracing::warn!(network = domain, %error, "failed to configure systemd-resolved");
        }
    }
}

async fn resolvectl(args: [&str; 3]) -> io::Result<()> {
    let output = Command::new("resolvectl").args(args).kill_on_drop(true).output();
    let output = timeout(DEADLINE, output).await??;
    if output.status.success() {
        return Ok(());
    }
    Err(io::Error::other(String::from_utf8_lossy(&output.stderr).trim()))
}
