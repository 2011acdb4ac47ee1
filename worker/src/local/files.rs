//! Contents of a container's files for name resolution.

use std::{
    fs, io,
    net::IpAddr,
    path::{Path, PathBuf},
};

use serde::{Deserialize, Serialize};
use weft_dns::files::{HostEntry, Ipv6, Overrides, hosts};
use weft_model::{Container, ContainerId, object::Endpoint, spec::NetworkMode};

use crate::{
    host::etc_files, host::resolv_conf::HostConf, network::defaults::Defaults,
    network::desired::NetworkView, network::desired::own::has_names,
};
use weft_proto::file;

/// Contents of two of the files. The third, hostname, never changes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Texts {
    pub resolv_conf: String,
    pub hosts: String,
}

/// Input for the contents.
pub(super) struct View<'a> {
    pub networks: NetworkView<'a>,
    pub defaults: &'a Defaults,
    pub host: &'a HostConf,
    /// Returns the /etc directory of an existing container.
    pub etc: &'a dyn Fn(ContainerId) -> PathBuf,
}

impl View<'_> {
    pub fn texts(&self, container: &Container) -> Texts {
        let overrides = overrides(container, self.defaults);
        match container.spec.network {
            NetworkMode::Networks => Texts {
                resolv_conf: self.resolv_conf(container, &overrides),
                hosts: self.hosts(container),
            },
            NetworkMode::None => Texts {
                resolv_conf: self.host.with(&overrides).direct(Ipv6::Disabled),
                hosts: self.hosts(container),
            },
            NetworkMode::Host => Texts {
                resolv_conf: etc_files::resolv_conf(self.host, &overrides),
                hosts: etc_files::hosts(&extra(container)),
            },
            // Shares the names of the other container along with its addresses.
            NetworkMode::Container(owner) => {
                let etc = (self.etc)(owner);
                let text = |file: &str| fs::read_to_string(etc.join(file)).unwrap_or_default();
                Texts { resolv_conf: text("resolv.conf"), hosts: text("hosts") }
            }
        }
    }

    fn resolv_conf(&self, container: &Container, overrides: &Overrides) -> String {
        let conf = self.host.with(overrides);
        // As in Docker, Weft's DNS server does not answer on the default bridge alone.
        if container.endpoints.iter().any(|endpoint| has_names(self.networks.own, endpoint)) {
            return conf.text();
        }
        let v6 = self.addresses(container).iter().any(IpAddr::is_ipv6);
        conf.direct(if v6 { Ipv6::Enabled } else { Ipv6::Disabled })
    }

    fn hosts(&self, container: &Container) -> String {
        let mut more = extra(container);
        for endpoint in &container.endpoints {
            more.extend(self.links(endpoint));
        }
        let own: Vec<_> = self
            .addresses(container)
            .into_iter()
            .map(|address| HostEntry { address, names: vec![hostname(container)] })
            .collect();
        let v6 = own.iter().any(|entry| entry.address.is_ipv6());
        hosts(&more, &own, if v6 { Ipv6::Enabled } else { Ipv6::Disabled })
    }

    /// Returns an entry for each link on the default bridge, which has no DNS names.
    fn links(&self, endpoint: &Endpoint) -> Vec<HostEntry> {
        if has_names(self.networks.own, endpoint) {
            return Vec::new();
        }
        let network = endpoint.spec.network;
        let line = |link: &weft_model::spec::Link| {
            let target = self.networks.own.container(link.target)?;
            let there = target.endpoint_on(network)?;
            let address = *self.networks.addresses(there).first()?;
            let mut names = vec![link.alias.clone(), hostname(target), target.spec.name.clone()];
            names.dedup();
            Some(HostEntry { address, names })
        };
        endpoint.spec.links.iter().filter_map(line).collect()
    }

    /// Returns the container's addresses, in the order of its networks.
    fn addresses(&self, container: &Container) -> Vec<IpAddr> {
        container.endpoints.iter().flat_map(|it| self.networks.addresses(it)).copied().collect()
    }
}

/// Returns the DNS settings of a container: the user's, or the defaults.
pub(super) fn overrides(container: &Container, defaults: &Defaults) -> Overrides {
    let spec = &container.spec.container;
    let or = |own: &[String], default: &[String]| match own.is_empty() {
        true => default.to_vec(),
        false => own.to_vec(),
    };
    let servers = if spec.dns.is_empty() { &defaults.dns } else { &spec.dns };
    Overrides {
        nameservers: servers.clone(),
        search: or(&spec.dns_search, &defaults.dns_search),
        options: or(&spec.dns_options, &defaults.dns_options),
    }
}

pub(super) fn hostname(container: &Container) -> String {
    match container.spec.container.hostname.as_str() {
        "" if container.spec.network == NetworkMode::Host => etc_files::hostname(),
        "" => container.id.short(),
        name => name.to_owned(),
    }
}

fn extra(container: &Container) -> Vec<HostEntry> {
    let hosts = container.spec.container.hosts.iter();
    hosts
        .map(|(name, address)| HostEntry { address: *address, names: vec![name.clone()] })
        .collect()
}

/// The contents that were last written to a container's files. A file with other contents was
/// edited in the container, and is not overwritten.
#[derive(Clone, Debug)]
pub(super) struct Written(PathBuf);

impl Written {
    /// Saves the contents below this directory.
    pub fn new(directory: &Path, id: ContainerId) -> Self {
        Self(directory.join("etc").join(id.to_string()))
    }

    /// Returns the last contents, or `None` if nothing was written.
    pub fn load(&self) -> Option<Texts> {
        serde_json::from_slice(&fs::read(&self.0).ok()?).ok()
    }

    /// Saves the contents. After a power failure they may be outdated; the files are then treated
    /// as edited.
    pub fn save(&self, texts: &Texts) {
        let write = || -> io::Result<()> {
            self.0.parent().map_or(Ok(()), fs::create_dir_all)?;
            file::replace(&self.0, &serde_json::to_vec(texts)?)
        };
        if let Err(error) = write() {
            tracing::warn!(path = %self.0.display(), %error, "failed to save the contents written to /etc, treating the files as edited");
        }
    }

    /// Deletes the contents of a removed container.
    pub fn forget(&self) {
        // Fails for a container that was never started.
        let _ = fs::remove_file(&self.0);
    }
}
