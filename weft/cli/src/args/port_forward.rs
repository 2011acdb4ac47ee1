//! Options of `weft port-forward`.

use std::net::IpAddr;

use clap::Args;

#[derive(Debug, Args)]
pub struct PortForwardArgs {
    /// Service, task or container
    #[arg(value_name = "SERVICE")]
    pub target: String,
    /// TCP port in the task, after the port on this host if that differs; 0 picks a free one
    #[arg(value_name = "[LOCAL:]PORT", required = true, value_parser = ports)]
    pub ports: Vec<(u16, u16)>,
    /// Address of this host to listen on; everybody who reaches it can use the ports
    #[arg(long, value_name = "IP", default_value = "127.0.0.1")]
    pub address: IpAddr,
}

/// Returns the local and the remote port.
fn ports(text: &str) -> Result<(u16, u16), &'static str> {
    let text = text.trim().to_ascii_lowercase();
    if text.ends_with("/udp") {
        return Err("only TCP can be forwarded");
    }
    let text = text.strip_suffix("/tcp").unwrap_or(&text);
    let (local, remote) = text.rsplit_once(':').unwrap_or((text, text));
    if local.contains([':', '.']) {
        return Err("expected [LOCAL:]PORT; give an address with --address");
    }
    let local = if local.is_empty() { Some(0) } else { local.parse().ok() };
    let remote = remote.parse().ok().filter(|port| *port > 0);
    local.zip(remote).ok_or("expected ports from 1 to 65535, such as 5432 or 8080:80")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn local_port_is_the_same_another_or_a_free_one() {
        for (text, local) in [("80", 80), ("8080:80/TCP", 8080), (":80", 0), ("0:80", 0)] {
            assert_eq!(ports(text), Ok((local, 80)));
        }
        for text in ["", "0", "80:", "80:0", "65536", "http", "53/udp", "0.0.0.0:80:80", "1-2"] {
            assert!(ports(text).is_err(), "{text}");
        }
    }
}
