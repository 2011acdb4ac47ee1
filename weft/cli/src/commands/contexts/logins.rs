//! The logins for ssh that were last used for nodes.
//!
//! A host that has restored a backup has the ID of a node, which may still run elsewhere. So a login is
//! saved under `ID@HOSTNAME/ADDRESS` too. The plain ID has the last login of any such host, and
//! `ID@` one whose host is not known.

use std::{collections::BTreeMap, net::SocketAddr};

use serde::{Deserialize, Serialize};
use weft_proto::v1;

#[derive(Default, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Logins(BTreeMap<String, String>);

impl Logins {
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn insert(&mut self, host: &v1::InfoResponse, login: String) {
        self.0.insert(host.node_id.clone(), login.clone());
        self.0.insert(key(&host.node_id, &host.hostname, &host.node_addr), login);
    }

    pub fn of(&self, node: &v1::Node) -> Option<&String> {
        let address = node.addr.parse::<SocketAddr>().map(|address| address.ip().to_string());
        let exact = key(&node.id, &node.hostname, address.as_ref().unwrap_or(&node.addr));
        [exact, format!("{}@", node.id), node.id.clone()].iter().find_map(|key| self.0.get(key))
    }
}

fn key(id: &str, hostname: &str, address: &str) -> String {
    format!("{id}@{hostname}/{address}")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn host(number: u8) -> v1::InfoResponse {
        v1::InfoResponse {
            node_id: "abc".to_owned(),
            hostname: format!("n{number}"),
            node_addr: format!("10.0.0.{number}"),
            ..Default::default()
        }
    }

    fn login(logins: &Logins, number: u8) -> &str {
        let v1::InfoResponse { node_id, hostname, node_addr, .. } = host(number);
        let addr = format!("{node_addr}:2377");
        logins.of(&v1::Node { id: node_id, hostname, addr, ..Default::default() }).unwrap()
    }

    #[test]
    fn restored_copy_does_not_take_the_login_of_its_original() {
        let mut of_known_host = Logins::default();
        of_known_host.insert(&host(1), "root@n1".to_owned());
        let of_any_host = serde_json::from_str(r#"{"abc": "root@n1", "abc@": "root@n1"}"#).unwrap();
        for mut logins in [of_known_host, of_any_host] {
            logins.insert(&host(4), "root@n4".to_owned());
            assert_eq!([login(&logins, 1), login(&logins, 4)], ["root@n1", "root@n4"]);
        }
    }

    #[test]
    fn node_with_a_new_address_has_its_last_login() {
        let mut logins = Logins::default();
        logins.insert(&host(1), "root@db".to_owned());
        logins.insert(&host(1), "admin@db".to_owned());
        assert_eq!([login(&logins, 1), login(&logins, 2)], ["admin@db", "admin@db"]);
    }
}
