//! Options of `weft trace`.

use std::net::IpAddr;

use clap::Args;

#[derive(Debug, Args)]
pub struct TraceArgs {
    /// Container or task that opens the connection, or a service for its first running task
    pub container: String,
    /// Name or address, with a TCP port; without a port, ping is used
    #[arg(value_name = "NAME[:PORT]", value_parser = destination)]
    pub destination: (String, u16),
    /// Use the IPv6 addresses of the name
    #[arg(short = '6', long)]
    pub ipv6: bool,
}

fn destination(text: &str) -> Result<(String, u16), &'static str> {
    let text = text.to_ascii_lowercase();
    let bare = |host: &str| host.trim_matches(['[', ']']).to_owned();
    let is_address = |host: &str| bare(host).parse::<IpAddr>().is_ok();
    let (host, port) = match text.rsplit_once(':').filter(|_| !is_address(&text)) {
        Some((host, port)) => {
            let port = port.strip_suffix("/tcp").unwrap_or(port).parse().ok();
            (host, port.filter(|port| *port > 0).ok_or("expected a TCP port from 1 to 65535")?)
        }
        None => (text.as_str(), 0),
    };
    let is_name =
        !host.is_empty() && host.chars().all(|c| c.is_ascii_alphanumeric() || "._-".contains(c));
    if is_name || is_address(host) {
        Ok((bare(host), port))
    } else {
        Err("expected a name or an IP address, such as db:5432")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_and_addresses_with_and_without_a_port() {
        for (text, host, port) in [
            ("db", "db", 0),
            ("DB:80/TCP", "db", 80),
            ("fd00::1", "fd00::1", 0),
            ("[fd00::1]:80", "fd00::1", 80),
        ] {
            assert_eq!(destination(text), Ok((host.to_owned(), port)));
        }
        for text in ["", ":80", "db:", "db:0", "db:65536", "db:53/udp", "http://db:80", "a b"] {
            assert!(destination(text).is_err(), "{text}");
        }
    }
}
