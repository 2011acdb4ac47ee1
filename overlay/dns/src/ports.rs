//! Named ports of services, and the tasks that their SRV records list (RFC 2782).

use serde::{Deserialize, Serialize};

/// A service with named ports, on one network.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListedService {
    pub ports: Vec<ListedPort>,
    pub tasks: Vec<ListedTask>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListedPort {
    /// The first two labels of the name, in lower case: `_peer._tcp`.
    pub labels: String,
    pub number: u16,
    /// Whether all clients get the tasks that are not ready, and not only their
    /// [peers](crate::DnsClient::peers).
    pub all_tasks: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListedTask {
    /// A name in lower case that only this task has on the network: `1.shop_db`.
    pub name: String,
    /// The label that also names the task in front of each alias of its service: `1`.
    pub slot: Option<String>,
    pub ready: bool,
}

/// Splits `_peer._tcp.db` into `_peer._tcp` and `db`; `None` if the name does not begin with an
/// underscore, or all its labels do.
pub(crate) fn split(name: &str) -> Option<(&str, &str)> {
    let mut subject = name;
    while subject.starts_with('_') {
        subject = subject.split_once('.')?.1;
    }
    let labels = name[..name.len() - subject.len()].strip_suffix('.')?;
    Some((labels, subject))
}
