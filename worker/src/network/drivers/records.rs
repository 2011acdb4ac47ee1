//! The networks and endpoints that drivers may know, each in a file of its own.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs, io,
    net::Ipv4Addr,
    path::{Path, PathBuf},
};

use serde::{Deserialize, Serialize, de::DeserializeOwned};
use weft_model::{AttachmentId, NetworkId, State, object::Holder};
use weft_overlay::{Mac, NetnsRef, kernel::moved};

use crate::host::netns::{self, Identity};
use crate::network::desired::way_out;

/// Directory with one directory of endpoints for each container or task.
const ENDPOINTS: &str = "local/plugins";
const NETWORKS: &str = "local/plugin-networks";

/// The last call that a driver may have carried out for an endpoint.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) enum Stage {
    Unknown,
    Created,
    #[default]
    Joined,
    Programmed,
}

#[derive(Clone, Serialize, Deserialize)]
pub(super) struct EndpointRecord {
    /// ID of the container or task, which names the directory.
    #[serde(skip)]
    pub owner: String,
    pub plugin: String,
    pub network: NetworkId,
    pub endpoint: AttachmentId,
    pub netns: PathBuf,
    pub identity: Identity,
    pub ifname: String,
    /// The driver's name of the interface, while the sandbox has it. Empty if the driver has named
    /// none.
    pub source: Option<String>,
    /// MAC address of the interface. A daemon that starts reads it from the sandbox.
    #[serde(skip)]
    pub mac: Option<Mac>,
    #[serde(default)]
    pub stage: Stage,
    /// Whether the driver has given a default route for IPv4.
    #[serde(default)]
    pub has_gateway: bool,
    /// Address on the node's bridge, if the driver leaves the way out to Weft.
    #[serde(default)]
    pub way_out: Option<Ipv4Addr>,
}

impl EndpointRecord {
    pub fn is_joined(&self) -> bool {
        self.source.is_some() && netns::is_there(&self.netns, &self.identity)
    }
}

#[derive(Clone, Serialize, Deserialize)]
pub(super) struct NetworkRecord {
    pub plugin: String,
    pub id: NetworkId,
    pub name: String,
    /// A network of this node exists at its driver until it is removed, one of the cluster only
    /// while it has endpoints here.
    pub is_local: bool,
    pub is_global: bool,
    /// Whether the driver has confirmed the creation.
    pub is_created: bool,
}

pub(super) struct Records {
    state_dir: PathBuf,
    endpoints: BTreeMap<AttachmentId, EndpointRecord>,
    networks: BTreeMap<NetworkId, NetworkRecord>,
}

pub(super) fn owner_of(holder: Holder) -> String {
    match holder {
        Holder::Task(id) => id.to_string(),
        Holder::External(id) => id.to_string(),
        Holder::Container(id) => id.to_string(),
    }
}

impl Records {
    pub fn open(state_dir: &Path) -> Self {
        let mut endpoints = BTreeMap::new();
        for directory in fs::read_dir(state_dir.join(ENDPOINTS)).into_iter().flatten().flatten() {
            for mut record in read_all::<EndpointRecord>(&directory.path()) {
                record.owner = directory.file_name().to_string_lossy().into_owned();
                if record.is_joined() {
                    record.mac = moved::mac_of(&NetnsRef(record.netns.clone()), &record.ifname);
                }
                endpoints.insert(record.endpoint, record);
            }
        }
        let networks = read_all::<NetworkRecord>(&state_dir.join(NETWORKS));
        let networks = networks.into_iter().map(|record| (record.id, record)).collect();
        Self { state_dir: state_dir.to_owned(), endpoints, networks }
    }

    pub fn plugins(&self) -> BTreeSet<String> {
        let of_endpoints = self.endpoints.values().map(|record| &record.plugin);
        self.networks().map(|record| &record.plugin).chain(of_endpoints).cloned().collect()
    }

    pub fn networks(&self) -> impl Iterator<Item = &NetworkRecord> {
        self.networks.values()
    }

    pub fn network(&self, id: NetworkId) -> Option<&NetworkRecord> {
        self.networks.get(&id)
    }

    pub fn has_global_network(&self, plugin: &str) -> bool {
        self.networks().any(|it| it.plugin == plugin && it.is_global)
    }

    pub fn is_joined(&self, id: AttachmentId) -> bool {
        self.joined(id).is_some()
    }

    /// Returns the endpoint of this ID, while a sandbox has it.
    pub fn joined(&self, id: AttachmentId) -> Option<&EndpointRecord> {
        self.endpoints.get(&id).filter(|it| it.is_joined())
    }

    /// Returns the first name of `prefix` and a number that the sandbox of `owner` does not use.
    /// `None` if that is not valid, or if names of this prefix are chosen with the attachments.
    pub fn choose_ifname(&self, owner: &str, prefix: &str) -> Option<String> {
        if matches!(prefix, "" | "eth") {
            return None;
        }
        let own = || self.endpoints.values().filter(|it| it.owner == owner && it.source.is_some());
        let is_free =
            |name: &String| name != way_out::INTERFACE && !own().any(|it| it.ifname == *name);
        let name = (0..).map(|index: u32| format!("{prefix}{index}")).find(is_free);
        name.filter(|name| netns::check_ifname(name).is_ok())
    }

    pub fn endpoints_of(&self, owner: &str) -> Vec<EndpointRecord> {
        self.endpoints.values().filter(|it| it.owner == owner).cloned().collect()
    }

    /// Returns the endpoints of a driver that no sandbox has.
    pub fn ended(&self, plugin: &str) -> Vec<EndpointRecord> {
        self.endpoints
            .values()
            .filter(|it| it.plugin == plugin && !it.is_joined())
            .cloned()
            .collect()
    }

    /// Returns the networks of a driver that have no endpoints and are not among the node's `own`.
    pub fn unused_networks(&self, plugin: &str, own: &State) -> Vec<NetworkId> {
        let networks = self.networks().filter(|it| it.plugin == plugin).map(|it| it.id);
        let has_endpoints = |id| self.endpoints.values().any(|it| it.network == id);
        networks.filter(|id| own.network(*id).is_none() && !has_endpoints(*id)).collect()
    }

    pub fn way_out(&self, owner: &str) -> Option<Ipv4Addr> {
        let own = || self.endpoints.values().filter(|it| it.owner == owner && it.source.is_some());
        own().find_map(|it| it.way_out).filter(|_| !own().any(|it| it.has_gateway))
    }

    /// Returns the address that `owner` has for its way out, or a free one. The choice is random,
    /// because tracked connections outlast the former holder of an address.
    pub fn choose_way_out(&self, owner: &str) -> Option<Ipv4Addr> {
        let held = self.endpoints.values().filter_map(|it| Some((it.way_out?, it.owner.as_str())));
        let held: BTreeMap<_, _> = held.collect();
        let own = held.iter().find(|(_, holder)| **holder == owner).map(|(address, _)| *address);
        let free: Vec<_> = way_out::addresses().filter(|it| !held.contains_key(it)).collect();
        own.or_else(|| free.get(rand::random_range(0..free.len().max(1))).copied())
    }

    /// The record is kept in memory even if the disk fails.
    pub fn save_endpoint(&mut self, record: &EndpointRecord) -> io::Result<()> {
        self.endpoints.insert(record.endpoint, record.clone());
        let directory = self.state_dir.join(ENDPOINTS).join(&record.owner);
        write(&directory, &record.endpoint.to_string(), record)
    }

    /// Marks an endpoint for removal, unless it has been removed.
    pub fn end(&mut self, id: AttachmentId) -> io::Result<()> {
        let Some(record) = self.endpoints.get(&id).cloned() else { return Ok(()) };
        self.save_endpoint(&EndpointRecord { source: None, ..record })
    }

    pub fn forget_endpoint(&mut self, record: &EndpointRecord) {
        self.endpoints.remove(&record.endpoint);
        let directory = self.state_dir.join(ENDPOINTS).join(&record.owner);
        let file = directory.join(record.endpoint.to_string());
        // The directory stays while it has other records.
        let _ = fs::remove_file(file).and_then(|()| fs::remove_dir(directory));
    }

    pub fn save_network(&mut self, record: &NetworkRecord) -> io::Result<()> {
        self.networks.insert(record.id, record.clone());
        write(&self.state_dir.join(NETWORKS), &record.id.to_string(), record)
    }

    pub fn forget_network(&mut self, id: NetworkId) {
        self.networks.remove(&id);
        // A file that stays causes one more removal at the driver.
        let _ = fs::remove_file(self.state_dir.join(NETWORKS).join(id.to_string()));
    }
}

fn read_all<T: DeserializeOwned>(directory: &Path) -> Vec<T> {
    let files = fs::read_dir(directory).into_iter().flatten().flatten();
    // A crash may leave the temporary file of a replacement, which has no ID as its name.
    let files = files.filter(|it| it.file_name().to_string_lossy().parse::<NetworkId>().is_ok());
    files.filter_map(|file| serde_json::from_slice(&fs::read(file.path()).ok()?).ok()).collect()
}

fn write(directory: &Path, name: &str, record: &impl Serialize) -> io::Result<()> {
    fs::create_dir_all(directory)?;
    weft_proto::file::replace(&directory.join(name), &serde_json::to_vec(record)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn endpoint_without_a_stage_is_left_and_deleted() {
        let (state, id) = (tempfile::tempdir().unwrap(), AttachmentId::from_bytes([2; 32]));
        let old = serde_json::json!({
            "plugin": "toy", "network": NetworkId::from_bytes([1; 32]), "endpoint": id,
            "netns": "/nowhere", "identity": Identity::default(), "ifname": "eth0", "source": "tv1",
        });
        write(&state.path().join(ENDPOINTS).join("c1"), &id.to_string(), &old).unwrap();
        let mut records = Records::open(state.path());
        let ended = records.ended("toy").pop().unwrap();
        assert!(ended.stage == Stage::Joined && ended.owner == "c1");
        records.forget_endpoint(&ended);
        assert!(Records::open(state.path()).plugins().is_empty());
    }

    #[test]
    fn prefix_of_a_driver_gives_a_free_and_valid_name() {
        let records = Records::open(tempfile::tempdir().unwrap().path());
        for (prefix, name) in [
            ("ethwe", Some("ethwe0")),
            ("gw", Some("gw1")),
            ("eth", None),
            ("", None),
            ("a/b", None),
            ("fifteen-letters", None),
        ] {
            assert_eq!(records.choose_ifname("c1", prefix).as_deref(), name, "{prefix}");
        }
    }
}
