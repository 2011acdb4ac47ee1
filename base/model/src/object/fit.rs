//! Whether a node fits the constraints and the image of a service.

use std::{collections::BTreeMap, net::IpAddr};

use ipnet::IpNet;

use super::{Node, NodeDescription};
use crate::spec::{
    ImagePin,
    constraint::{Comparison, Constraint, Key},
    oci_name,
};

impl Constraint {
    /// Returns whether the node satisfies the condition. Values are compared case-insensitively, as
    /// in Docker. A condition on a service depends on tasks, and is left to the scheduler.
    pub fn allows(&self, node: &Node) -> bool {
        let matches = match &self.key {
            Key::Id => self.value.eq_ignore_ascii_case(&node.id.to_string()),
            Key::Hostname => self.value.eq_ignore_ascii_case(&node.description.hostname),
            Key::Ip => node.description.addresses().any(|it| self.matches_ip(it.address.ip())),
            Key::Role => self.value.eq_ignore_ascii_case(node.spec.role.word()),
            Key::Os => self.value.eq_ignore_ascii_case(&node.description.os),
            Key::Arch => self.value.eq_ignore_ascii_case(&node.description.architecture),
            Key::Label(label) => self.matches_label(&node.spec.labels, label),
            Key::EngineLabel(label) => self.matches_label(&node.description.labels, label),
            Key::Service => return true,
        };
        match self.equal {
            Comparison::Equal => matches,
            Comparison::NotEqual => !matches,
        }
    }

    fn matches_label(&self, labels: &BTreeMap<String, String>, label: &str) -> bool {
        labels.get(label).is_some_and(|value| self.value.eq_ignore_ascii_case(value))
    }

    fn matches_ip(&self, address: IpAddr) -> bool {
        let as_net = self.value.parse::<IpNet>().is_ok_and(|net| net.contains(&address));
        as_net || self.value.parse::<IpAddr>().is_ok_and(|ip| ip == address)
    }
}

impl ImagePin {
    /// Returns whether there is an image for the operating system and architecture of a node.
    pub fn runs_on(&self, node: &NodeDescription) -> bool {
        let wanted = [node.os.as_str(), oci_name(&node.architecture)];
        self.platforms.keys().any(|platform| platform.split('/').take(2).eq(wanted))
    }
}
