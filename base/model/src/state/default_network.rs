//! The network that gives tasks a way out if their service names none, as Docker's bridge does.
//!
//! The managers store the network as an overlay, so that addresses, rules and flows work as on any other.
//! Each node builds it as a bridge whose members have no names, and cannot reach each other.

use std::sync::Arc;

use super::{Referent, State};
use crate::{
    object::Network,
    spec::{DefaultNetwork, NetworkSpec, ServiceSpec},
};

impl NetworkSpec {
    /// Name of the default network. Users cannot give it to another one.
    pub const DEFAULT: &str = "default";

    pub fn is_default(&self) -> bool {
        self.name == Self::DEFAULT
    }
}

impl ServiceSpec {
    /// Returns whether new tasks are on the default network.
    pub fn uses_default_network(&self) -> bool {
        self.default_network == DefaultNetwork::Allowed && self.names_no_network()
    }

    pub fn names_no_network(&self) -> bool {
        self.networks.is_empty()
            && !self.is_exposed()
            && !self.container.host_network
            && self.container.network_of.is_empty()
    }
}

impl State {
    pub fn default_network(&self) -> Option<&Arc<Network>> {
        self.networks.of(Referent::DefaultNetwork).next()
    }

    /// Decides whether a spec may use the default network. If it follows an `earlier` one that had no
    /// way out, it gets one only by the removal of the network `none`.
    pub fn choose_default_network(&self, spec: &mut ServiceSpec, earlier: Option<&ServiceSpec>) {
        let is_allowed = match earlier.map(|earlier| earlier.default_network) {
            Some(DefaultNetwork::Allowed) => true,
            Some(DefaultNetwork::Unset) => {
                spec.names_no_network() && earlier.is_some_and(|earlier| self.has_way_out(earlier))
            }
            Some(DefaultNetwork::Declined) | None => spec.names_no_network(),
        };
        if is_allowed && spec.default_network == DefaultNetwork::Unset {
            spec.default_network = DefaultNetwork::Allowed;
        }
    }

    fn has_way_out(&self, spec: &ServiceSpec) -> bool {
        let mut networks = spec.networks.iter().filter_map(|usage| self.network(usage.network));
        spec.is_exposed()
            || spec.container.host_network
            || networks.any(|network| !network.spec.internal)
    }
}
