//! The devices in the assignments of their gateway.

use super::{Assignments, Item};
use crate::object::DeviceAccess;

impl Assignments {
    /// Returns the devices whose tunnels end at the node, without the removed ones.
    pub fn devices(&self) -> impl Iterator<Item = &DeviceAccess> {
        self.items.others().values().filter_map(|item| match item {
            Item::External(external) => external.wanted_device(),
            _ => None,
        })
    }
}
