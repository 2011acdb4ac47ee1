//! The host's resolv.conf: its contents for containers, and its changes.

use std::{
    fs,
    net::{IpAddr, SocketAddr},
    path::PathBuf,
    sync::Arc,
    time::Duration,
};

use nix::net::if_::if_nametoindex;
use tokio::sync::watch;
use weft_dns::{
    Upstreams,
    files::{Overrides, PUBLIC_V4, ResolvConf, is_stub},
};

/// Resolver configuration of the host.
pub const RESOLV_CONF: &str = "/etc/resolv.conf";
/// List of the servers behind the stub of systemd-resolved at 127.0.0.53.
pub const BEHIND_STUB: &str = "/run/systemd/resolve/resolv.conf";
/// Interval at which the files are read. There is no event for a mount over them.
const POLL: Duration = Duration::from_secs(1);

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct HostConf {
    text: String,
    /// Contents of the file with the servers behind the stub, if resolv.conf lists only a stub.
    behind_stub: Option<String>,
}

/// Resolver configuration of a container.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Resolving {
    /// Servers for names outside of the cluster.
    pub upstreams: Upstreams,
    /// Number of dots from which a name is absolute, if set.
    pub ndots: Option<u8>,
    pub search: Vec<String>,
}

impl HostConf {
    /// Reads the host's files.
    pub fn read() -> Self {
        Files::default().read()
    }

    pub fn text(&self) -> &str {
        &self.text
    }

    /// Returns the resolv.conf with the user's settings for a container.
    pub fn with(&self, overrides: &Overrides) -> ResolvConf {
        let conf = ResolvConf::new(&self.text, overrides);
        match &self.behind_stub {
            Some(text) => conf.with_behind_stub(text),
            None => conf,
        }
    }

    /// Returns the configuration for a container's DNS.
    pub fn resolving(&self, overrides: &Overrides) -> Resolving {
        let conf = self.with(overrides);
        let mut upstreams = conf.upstreams(|name| if_nametoindex(name).ok());
        // The names of exposed networks are for the host, not for its containers.
        upstreams.servers.retain(|server| !is_host_router(server.ip()));
        Resolving { upstreams, ndots: conf.ndots(), search: conf.search() }
    }

    /// Returns all servers of the host, including a stub and those behind it.
    pub fn servers(&self) -> Vec<SocketAddr> {
        let Upstreams { mut servers, behind_stub, .. } =
            self.resolving(&Overrides::default()).upstreams;
        servers.extend(behind_stub);
        servers
    }

    /// Returns the file that lists the servers which containers can reach.
    pub fn path(&self) -> &'static str {
        if self.behind_stub.is_some() { BEHIND_STUB } else { RESOLV_CONF }
    }
}

#[derive(Debug)]
struct Files {
    resolv_conf: PathBuf,
    behind_stub: PathBuf,
}

impl Default for Files {
    fn default() -> Self {
        Self { resolv_conf: RESOLV_CONF.into(), behind_stub: BEHIND_STUB.into() }
    }
}

impl Files {
    fn read(&self) -> HostConf {
        let read = |path| fs::read(path).map(|text| String::from_utf8_lossy(&text).into_owned());
        let text = read(&self.resolv_conf).unwrap_or_default();
        let behind_stub = if is_stub(&text) { read(&self.behind_stub).ok() } else { None };
        HostConf { text, behind_stub: behind_stub.filter(|text| !is_stub(text)) }
    }
}

/// The host's configuration, with its changes.
#[derive(Debug)]
pub struct HostResolver {
    files: Files,
    known: watch::Sender<Arc<HostConf>>,
}

impl Default for HostResolver {
    fn default() -> Self {
        Self::new(Files::default())
    }
}

impl HostResolver {
    fn new(files: Files) -> Self {
        let known = watch::Sender::new(Arc::new(files.read()));
        Self { files, known }
    }

    /// Reads the files. If they list no server, because they are being written or the host is
    /// switching networks, the previous configuration is kept.
    pub fn now(&self) -> Arc<HostConf> {
        let found = self.files.read();
        let known = self.known.borrow().clone();
        if found == *known || (found.servers().is_empty() && !known.servers().is_empty()) {
            return known;
        }
        let found = Arc::new(found);
        self.known.send_replace(found.clone());
        found
    }

    /// Subscribes to changes, which [`Self::follow`] detects.
    pub fn watch(&self) -> watch::Receiver<Arc<HostConf>> {
        self.known.subscribe()
    }

    /// Checks for changes at intervals.
    pub async fn follow(&self) {
        let mut known = self.watch();
        known.mark_changed();
        let mut tick = tokio::time::interval(POLL);
        tick.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        loop {
            tick.tick().await;
            self.now();
            if known.has_changed().unwrap_or_default() {
                log(&known.borrow_and_update());
            }
        }
    }
}

fn log(conf: &HostConf) {
    let servers = conf.servers();
    if servers.is_empty() {
        let instead = PUBLIC_V4.join(" ");
        tracing::warn!(
            path = RESOLV_CONF,
            instead,
            "the host has no DNS server; containers on the default bridge use public ones"
        );
    } else {
        let servers: Vec<_> = servers.iter().map(|server| server.ip().to_string()).collect();
        tracing::info!(
            path = conf.path(),
            servers = servers.join(" "),
            "using the host's DNS servers"
        );
    }
}

/// Address range of the routers of networks that are exposed to the host.
pub(crate) const HOST_ROUTERS: [u8; 3] = [169, 254, 54];

/// Whether this is the DNS server of a network that is exposed to the host.
fn is_host_router(address: IpAddr) -> bool {
    matches!(address, IpAddr::V4(address) if address.octets().starts_with(&HOST_ROUTERS))
}

#[cfg(test)]
mod tests {
    use std::{os::unix::fs::symlink, path::Path};

    use super::*;

    fn servers(conf: &HostConf) -> Vec<String> {
        conf.servers().iter().map(|server| server.ip().to_string()).collect()
    }

    fn resolver(dir: &Path) -> HostResolver {
        let files = ["resolv.conf", "behind"].map(|name| dir.join(name));
        let [resolv_conf, behind_stub] = files;
        HostResolver::new(Files { resolv_conf, behind_stub })
    }

    #[test]
    fn written_replaced_and_linked_files_are_detected() {
        let dir = tempfile::tempdir().unwrap();
        let path = |name: &str| dir.path().join(name);
        fs::write(path("resolv.conf"), "nameserver 192.0.2.1\n").unwrap();
        let resolver = resolver(dir.path());
        let mut changes = resolver.watch();
        assert_eq!(servers(&resolver.now()), ["192.0.2.1"]);
        assert!(!changes.has_changed().unwrap());
        fs::write(path("resolv.conf"), "nameserver 192.0.2.2\n").unwrap();
        assert_eq!(servers(&resolver.now()), ["192.0.2.2"]);
        fs::write(path("new"), "nameserver 192.0.2.3\n").unwrap();
        fs::rename(path("new"), path("resolv.conf")).unwrap();
        assert_eq!(servers(&resolver.now()), ["192.0.2.3"]);
        fs::write(path("vpn"), "nameserver 192.0.2.4\n").unwrap();
        symlink("vpn", path("link")).unwrap();
        fs::rename(path("link"), path("resolv.conf")).unwrap();
        assert_eq!(servers(&resolver.now()), ["192.0.2.4"]);
        assert_eq!(servers(&changes.borrow_and_update()), ["192.0.2.4"]);
        // While the host is switching networks.
        fs::write(path("vpn"), "").unwrap();
        assert_eq!(servers(&resolver.now()), ["192.0.2.4"]);
        fs::remove_file(path("resolv.conf")).unwrap();
        assert_eq!(servers(&resolver.now()), ["192.0.2.4"]);
        assert!(!changes.has_changed().unwrap());
    }

    #[test]
    fn servers_behind_a_stub_are_read() {
        let dir = tempfile::tempdir().unwrap();
        let write = |name: &str, text: &str| fs::write(dir.path().join(name), text).unwrap();
        let resolver = resolver(dir.path());
        write("behind", "nameserver 192.0.2.1\n");
        write("resolv.conf", "nameserver 127.0.0.53\noptions edns0\n");
        let conf = resolver.now();
        assert_eq!(servers(&conf), ["127.0.0.53", "192.0.2.1"]);
        assert_eq!(conf.path(), BEHIND_STUB);
        let plain = conf.with(&Overrides::default()).direct(weft_dns::files::Ipv6::Disabled);
        assert!(plain.ends_with("\nnameserver 192.0.2.1\noptions edns0\n"), "{plain}");
        write("behind", "nameserver 192.0.2.2\n");
        assert_eq!(servers(&resolver.now()), ["127.0.0.53", "192.0.2.2"]);
        write("resolv.conf", "nameserver 127.0.0.53\nnameserver 192.0.2.3\n");
        assert_eq!(servers(&resolver.now()), ["127.0.0.53", "192.0.2.3"]);
    }
}
