//! Address use of networks: the node's own, and on managers those of the cluster.

use weft_model::State;

use super::family::{Family, Labels, SERIES_MAX, gauges};

/// Returns the used and the usable addresses of every subnet in a state. `scope` is the label that
/// separates cluster networks from those of a node.
pub fn address_use(state: &State, scope: &'static str) -> [Vec<(Labels, f64)>; 2] {
    let networks = state.networks();
    let subnets = networks.flat_map(|network| network.subnets.iter().map(move |s| (network, s)));
    // Counting the members of one network goes through those of all, so only the reported subnets
    // are counted.
    let (mut used, mut usable) = (Vec::new(), Vec::new());
    for (network, subnet) in subnets.take(SERIES_MAX) {
        let found = state.address_use(network, subnet);
        let labels = vec![
            ("network_id", network.id.to_string()),
            ("network", network.spec.name.clone()),
            ("subnet", subnet.cidr.to_string()),
            ("scope", scope.to_owned()),
        ];
        used.push((labels.clone(), (found.size - found.free().min(found.size)) as f64));
        usable.push((labels, found.size as f64));
    }
    [used, usable]
}

/// Returns the metrics for the node's own networks.
pub(super) fn families(state: Option<&State>) -> Vec<Family> {
    let [used, usable] = state.map(|state| address_use(state, "local")).unwrap_or_default();
    vec![
        gauges("local_addresses_used", "Used addresses of this node's own networks", used),
        gauges("local_addresses_usable", "Usable addresses of this node's own networks", usable),
    ]
}
