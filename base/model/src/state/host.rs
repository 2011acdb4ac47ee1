//! Bindings of services to hosts.

use std::sync::Arc;

use super::State;
use crate::{
    command::Applied,
    object::{HostBinding, Node},
    spec::Access,
};

impl State {
    /// Returns each binding with the name of its service, which may have been removed.
    pub fn host_bindings(&self) -> impl Iterator<Item = (&String, &HostBinding)> {
        self.host_bindings.iter().map(|(service, binding)| (service, &**binding))
    }

    pub fn host_binding(&self, service: &str) -> Option<&HostBinding> {
        self.host_bindings.get(service).map(|binding| &**binding)
    }

    /// Returns the node of a binding. After its removal, a server with its name has the same devices and
    /// sockets, but not its data.
    pub fn bound_host(&self, binding: &HostBinding) -> Option<&Arc<Node>> {
        let has_data = binding.paths.values().any(|access| *access == Access::ReadWrite);
        self.node(binding.node).or_else(|| {
            self.nodes().find(|node| !has_data && node.description.hostname == binding.hostname)
        })
    }

    pub(super) fn bind_host(&mut self, service: &str, binding: Option<&HostBinding>) -> Applied {
        match binding {
            Some(binding) => {
                self.host_bindings.insert_mut(service.to_owned(), Arc::new(binding.clone()))
            }
            None => _ = self.host_bindings.remove_mut(service),
        }
        Applied::of(service)
    }
}
