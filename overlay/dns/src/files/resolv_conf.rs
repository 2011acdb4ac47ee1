//! /etc/resolv.conf: parsed from the host's, overridden by the user, and written for the container.
//! Our resolver queries its servers on the container's behalf.

use std::net::{IpAddr, Ipv4Addr, SocketAddr, SocketAddrV6};
use std::time::Duration;

use super::{Ipv6, is_word};
use crate::limits::{
    UPSTREAM_ATTEMPTS, UPSTREAM_ATTEMPTS_MAX, UPSTREAM_TIMEOUT, UPSTREAM_TIMEOUT_MAX, UPSTREAMS,
};
use crate::upstreams::Upstreams;

/// Address of the resolver inside containers, the same as Docker's.
pub const RESOLVER: Ipv4Addr = Ipv4Addr::new(127, 0, 0, 11);
/// Port of upstream servers; resolv.conf cannot specify another.
const PORT: u16 = 53;
/// Single labels are names of containers, so they are queried unchanged before any search domain is
/// tried.
const NDOTS: &str = "ndots:0";
/// Default servers of containers without our resolver, if the host has none, as in Docker.
pub const PUBLIC_V4: [&str; 2] = ["8.8.8.8", "8.8.4.4"];
const PUBLIC_V6: [&str; 2] = ["2001:4860:4860::8888", "2001:4860:4860::8844"];

/// Settings of the user for one container. An empty list keeps the host's setting.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Overrides {
    pub nameservers: Vec<IpAddr>,
    /// Search domains; a single `.` means none.
    pub search: Vec<String>,
    pub options: Vec<String>,
}

/// A parsed resolv.conf with the overrides applied.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ResolvConf {
    nameservers: Vec<String>,
    /// Servers that a stub among `nameservers` uses.
    behind_stub: Vec<String>,
    search: Vec<String>,
    options: Vec<String>,
    /// Lines with unknown directives, kept unchanged.
    other: Vec<String>,
    overridden: Vec<&'static str>,
    ndots_from: &'static str,
}

/// Returns the first three servers of a resolv.conf, on port 53. IPv6 scopes must be numbers; see
/// [`ResolvConf::upstreams`].
pub fn upstreams_from_resolv_conf(text: &str) -> Vec<SocketAddr> {
    ResolvConf::new(text, &Overrides::default()).upstreams(|_| None).servers
}

/// `127.0.0.11` is left out, so that the resolver does not query itself, unless it is the only
/// server: then the host is itself a container, and that address is the resolver of the engine
/// around it.
fn upstreams(servers: &[String], index: impl Fn(&str) -> Option<u32>) -> Vec<SocketAddr> {
    let all: Vec<SocketAddr> =
        servers.iter().filter_map(|server| upstream(server, &index)).collect();
    let others: Vec<_> = all.iter().copied().filter(|server| server.ip() != RESOLVER).collect();
    let mut chosen = if others.is_empty() { all } else { others };
    chosen.truncate(UPSTREAMS);
    chosen
}

fn upstream(server: &str, index: impl Fn(&str) -> Option<u32>) -> Option<SocketAddr> {
    let (address, scope) = match server.split_once('%') {
        Some((address, scope)) => (address, Some(scope)),
        None => (server, None),
    };
    let address: IpAddr = address.parse().ok()?;
    match (address, scope) {
        (address, _) if address.is_unspecified() => None,
        (IpAddr::V6(v6), Some(scope)) => {
            let scope = scope.parse().ok().or_else(|| index(scope))?;
            Some(SocketAddrV6::new(v6, PORT, 0, scope).into())
        }
        (IpAddr::V4(_), Some(_)) => None,
        (address, None) => Some(SocketAddr::new(address, PORT)),
    }
}

/// Returns whether all servers of a resolv.conf are on the host's loopback, such as the stub of
/// systemd-resolved at 127.0.0.53: containers cannot reach them directly.
pub fn is_stub(text: &str) -> bool {
    let conf = ResolvConf::new(text, &Overrides::default());
    let mut servers = conf.nameservers.iter().filter_map(|server| address(server)).peekable();
    servers.peek().is_some() && servers.all(|server| server.is_loopback())
}

/// Returns the address of a server, without its scope.
fn address(server: &str) -> Option<IpAddr> {
    let (address, _) = server.split_once('%').unwrap_or((server, ""));
    address.parse().ok().filter(|address: &IpAddr| !address.is_unspecified())
}

impl ResolvConf {
    /// Parses the host's file and applies the overrides.
    pub fn new(host: &str, overrides: &Overrides) -> Self {
        let mut conf = Self::default();
        host.lines().for_each(|line| conf.line(line));
        if conf.has_ndots() {
            conf.ndots_from = "host";
        }
        conf.apply(overrides);
        conf
    }

    /// Adds the servers of another file, which the host's stub uses.
    #[must_use]
    pub fn with_behind_stub(mut self, text: &str) -> Self {
        if !self.overridden.contains(&"nameservers") {
            self.behind_stub = Self::new(text, &Overrides::default()).nameservers;
        }
        self
    }

    fn line(&mut self, line: &str) {
        let mut words = line.split_whitespace();
        let Some(directive) = words.next().filter(|word| !word.starts_with(['#', ';'])) else {
            return;
        };
        let words: Vec<String> = words.map(String::from).collect();
        match (directive, words.is_empty()) {
            ("nameserver" | "domain" | "search" | "options", true) => {}
            ("nameserver", false) => self.nameservers.extend(words.into_iter().next()),
            // The last directive counts; `domain` is the old name of `search`.
            ("domain" | "search", false) => self.search = words,
            ("options", false) => self.options.extend(words),
            // A file from another system may have a carriage return before the line end.
            (_, _) => self.other.push(line.trim_end().to_string()),
        }
    }

    fn apply(&mut self, overrides: &Overrides) {
        let words = |all: &[String]| -> Vec<String> {
            all.iter().filter(|word| is_word(word)).cloned().collect()
        };
        if !overrides.nameservers.is_empty() {
            self.nameservers = overrides.nameservers.iter().map(ToString::to_string).collect();
            self.overridden.push("nameservers");
        }
        if !overrides.search.is_empty() {
            self.search = words(&overrides.search);
            self.search.retain(|domain| domain != ".");
            self.overridden.push("search");
        }
        if !overrides.options.is_empty() {
            self.options = words(&overrides.options);
            self.ndots_from = if self.has_ndots() { "override" } else { "" };
            self.overridden.push("options");
        }
    }

    fn has_ndots(&self) -> bool {
        self.options.iter().any(|option| option.split(':').next() == Some("ndots"))
    }

    fn number(&self, name: &str) -> Option<u32> {
        self.options.iter().rev().find_map(|option| {
            option.split_once(':').filter(|(key, _)| *key == name)?.1.parse().ok()
        })
    }

    /// Returns the `ndots` set by the user or the host, if it is a number.
    pub fn ndots(&self) -> Option<u8> {
        self.number("ndots").map(|ndots| u8::try_from(ndots).unwrap_or(u8::MAX))
    }

    /// Returns the search domains, in lower case and without a dot at the end.
    pub fn search(&self) -> Vec<String> {
        let domains = self.search.iter().map(|it| it.trim_end_matches('.').to_ascii_lowercase());
        domains.filter(|domain| !domain.is_empty()).collect()
    }

    /// Returns the servers that our resolver uses on the container's behalf. `index` returns the
    /// index of an interface by its name (`fe80::1%eth0`).
    pub fn upstreams(&self, index: impl Fn(&str) -> Option<u32>) -> Upstreams {
        let seconds = |n: u32| Duration::from_secs(u64::from(n).clamp(1, UPSTREAM_TIMEOUT_MAX));
        let attempts = self.number("attempts").unwrap_or(UPSTREAM_ATTEMPTS);
        Upstreams {
            servers: upstreams(&self.nameservers, &index),
            behind_stub: upstreams(&self.behind_stub, &index),
            timeout: self.number("timeout").map_or(UPSTREAM_TIMEOUT, seconds),
            attempts: attempts.clamp(1, UPSTREAM_ATTEMPTS_MAX),
            rotate: self.options.iter().any(|option| option == "rotate"),
        }
    }

    /// Returns the file for a container that uses our resolver, with a note about its origin.
    pub fn text(&self) -> String {
        let mut options = self.options.clone();
        options.retain(|option| !is_bad_ndots(option));
        let mut ndots_from = self.ndots_from;
        if !options.iter().any(|option| option.starts_with("ndots:")) {
            options.push(NDOTS.to_owned());
            ndots_from = "internal";
        }
        let mut servers = self.nameservers.clone();
        if !self.overridden.contains(&"nameservers") {
            servers.iter_mut().for_each(|server| *server = format!("host({server})"));
        }
        let servers = servers.join(" ");
        format!(
            "# Generated by weft.\n\
             # This file can be edited; edits last until the next start.\n\n\
             {}\n\
             # Based on host file: '/etc/resolv.conf' (internal resolver)\n\
             # ExtServers: [{servers}]\n\
             # Overrides: [{}]\n\
             # Option ndots from: {ndots_from}\n",
            self.body(&[RESOLVER.to_string()], &options),
            self.overridden.join(" "),
        )
    }

    /// Returns the file for a container that queries the servers itself.
    pub fn direct(&self, ipv6: Ipv6) -> String {
        match self.overridden.contains(&"nameservers") {
            true => self.plain(&self.nameservers),
            false => self.plain(&self.reachable(ipv6)),
        }
    }

    /// Returns the file for a container in the host's network namespace, which can reach all of the
    /// host's servers.
    pub fn in_host_network(&self) -> String {
        self.plain(&self.nameservers)
    }

    fn plain(&self, servers: &[String]) -> String {
        format!("# Generated by weft.\n\n{}", self.body(servers, &self.options))
    }

    /// Returns the host's servers that a container can reach from its own namespace: none on the
    /// host's loopback, and none with IPv6 if it has no such address. If none is left, our resolver
    /// is used; public servers are used only if the host has no server at all.
    fn reachable(&self, ipv6: Ipv6) -> Vec<String> {
        let is_reachable = |server: &&String| {
            server.parse::<IpAddr>().is_ok_and(|address| {
                let family = address.is_ipv4() || ipv6 == Ipv6::Enabled;
                family && !address.is_loopback() && !address.is_unspecified()
            })
        };
        for servers in [&self.nameservers, &self.behind_stub] {
            let found: Vec<String> = servers.iter().filter(is_reachable).cloned().collect();
            if !found.is_empty() {
                return found;
            }
        }
        if self.nameservers.iter().any(|server| address(server).is_some()) {
            return vec![RESOLVER.to_string()];
        }
        let v6 = PUBLIC_V6.iter().filter(|_| ipv6 == Ipv6::Enabled);
        PUBLIC_V4.iter().chain(v6).map(ToString::to_string).collect()
    }

    fn body(&self, servers: &[String], options: &[String]) -> String {
        let mut text = String::new();
        servers.iter().for_each(|server| text.push_str(&format!("nameserver {server}\n")));
        if !self.search.is_empty() {
            text.push_str(&format!("search {}\n", self.search.join(" ")));
        }
        if !options.is_empty() {
            text.push_str(&format!("options {}\n", options.join(" ")));
        }
        self.other.iter().for_each(|line| text.push_str(&format!("{line}\n")));
        text
    }
}

/// An `ndots` without a number would be interpreted differently by each C library.
fn is_bad_ndots(option: &str) -> bool {
    let (key, value) = option.split_once(':').unwrap_or((option, ""));
    key == "ndots" && value.parse::<u32>().is_err()
}
