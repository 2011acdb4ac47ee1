//! The only exchange between daemon and gateway: a complete configuration, and the status after it.

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    net::{IpAddr, SocketAddr},
    os::unix::net::UnixStream,
    path::PathBuf,
    time::{Duration, SystemTime},
};

use serde::{Deserialize, Serialize};

use crate::{Key, message};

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
}

/// Replaces the configuration through a new connection to [`SOCKET`]. Without one, the gateway ends
/// all connections and exits. Blocks.
pub fn configure(mut stream: &UnixStream, config: Option<&Config>) -> io::Result<Statuses> {
    limit_time(stream)?;
    message::write(&mut stream, &config)?;
    message::read(&mut stream)
}

pub(super) fn limit_time(stream: &UnixStream) -> io::Result<()> {
    stream.set_read_timeout(Some(TIMEOUT))?;
    stream.set_write_timeout(Some(TIMEOUT))
}
