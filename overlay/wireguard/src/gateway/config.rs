//! The exchange between daemon and gateway: a complete configuration, and the status after it. The
//! daemon then opens the interfaces that the gateway lacks, which takes root, and gets a second status.

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    net::{IpAddr, SocketAddr},
    os::{fd::AsFd as _, unix::net::UnixStream},
    path::PathBuf,
    time::{Duration, SystemTime},
};

use serde::{Deserialize, Serialize};

use super::tun;
use crate::{Key, message, sys::send_descriptor};

/// Name of the gateway's socket in the run directory.
pub const SOCKET: &str = "gateway.sock";
/// Timeout for a message, which takes milliseconds unless the host is overloaded.
const TIMEOUT: Duration = Duration::from_secs(10);

/// Protocol numbers and ports by address. An address without any has all of them open.
pub type Grants = BTreeMap<IpAddr, BTreeSet<(u8, u16)>>;
/// By the public key of the device.
pub type Statuses = BTreeMap<Key, DeviceStatus>;

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Config {
    pub private_key: Key,
    pub port: u16,
    /// By public key.
    pub devices: BTreeMap<Key, Device>,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Device {
    pub netns: PathBuf,
    /// Name of the TUN interface, which is created if it is missing.
    pub interface: String,
    pub addresses: Vec<IpAddr>,
    pub grants: Grants,
    pub expires: Option<SystemTime>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeviceStatus {
    /// Why the device cannot be served.
    pub error: Option<String>,
    /// Time and source of its last authentic packet.
    pub seen: Option<(SystemTime, SocketAddr)>,
    pub received_bytes: u64,
    pub sent_bytes: u64,
    pub denied_packets: u64,
    #[serde(default)]
    pub lacks_interface: bool,
}

/// Replaces the configuration through a new connection to [`SOCKET`]. Without one, the gateway ends
/// all connections and exits. A new process continues from the statuses in `last`. Blocks.
pub fn configure(
    mut stream: &UnixStream,
    config: Option<&Config>,
    last: &Statuses,
) -> io::Result<Statuses> {
    limit_time(stream)?;
    message::write(&mut stream, &config)?;
    let mut statuses: Statuses = message::read(&mut stream)?;
    let devices = config.iter().flat_map(|it| &it.devices);
    let (mut resumed, mut files, mut errors) = (Statuses::new(), Vec::new(), BTreeMap::new());
    for (key, device) in
        devices.filter(|(key, _)| statuses.get(key).is_some_and(|it| it.lacks_interface))
    {
        match tun::open(&device.netns, &device.interface) {
            Ok(file) => {
                resumed.insert(*key, last.get(key).cloned().unwrap_or_default());
                files.push(file);
            }
            Err(error) => _ = errors.insert(key, format!("failed to open a TUN device: {error}")),
        }
    }
    if !files.is_empty() {
        message::write(&mut stream, &resumed)?;
        files.iter().try_for_each(|file| send_descriptor(stream, file.as_fd()))?;
        statuses = message::read(&mut stream)?;
    }
    for (key, status) in &mut statuses {
        status.error = status.error.take().or(errors.remove(key));
    }
    Ok(statuses)
}

pub(super) fn limit_time(stream: &UnixStream) -> io::Result<()> {
    stream.set_read_timeout(Some(TIMEOUT))?;
    stream.set_write_timeout(Some(TIMEOUT))
}
