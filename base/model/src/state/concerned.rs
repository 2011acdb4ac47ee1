//! Finds the nodes whose assignments have changed. Comparing two states once costs less than
//! computing the assignments of a thousand nodes from both.

use std::collections::BTreeSet;

use super::{
    Referent, State,
    difference::{Pair, differences},
};
use crate::{
    id::{NetworkId, NodeId},
    object::{Node, Service},
    stack,
};

/// The nodes whose [assignments](crate::Assignments) may differ between two states.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Concerned {
    pub all_nodes: bool,
    pub nodes: BTreeSet<NodeId>,
    /// Networks whose members or services may differ.
    pub networks: BTreeSet<NetworkId>,
}

impl Concerned {
    /// Returns whether the assignments of `node` may differ.
    pub fn includes(&self, node: NodeId) -> bool {
        self.all_nodes || self.nodes.contains(&node)
    }
}

impl State {
    /// Returns the attachments whose items may differ in `next`; `None` if all may.
    pub fn changed_members(&self, next: &Self) -> Option<BTreeSet<crate::AttachmentId>> {
        if self.level != next.level
            || self.route_moves != next.route_moves
            || !self.has_same_cluster(next)
            || !self.changed_nodes(next).is_empty()
            || !differences(self.externals.iter(), next.externals.iter()).is_empty()
            || self.changed_networks(next).iter().any(reshaped)
        {
            return None;
        }
        let (services, tasks) = (self.changed_services(next), self.changed_tasks(next));
        let services = BTreeSet::from_iter(services.iter().flat_map(Pair::any).map(|it| it.id));
        // One-off commands have the rules of their service.
        let one_offs = services.iter().flat_map(|id| next.one_offs(*id)).map(|job| &job.id);
        let of_services = services.iter().chain(one_offs).flat_map(|id| next.tasks_of(*id));
        let silent = next.nodes.of(Referent::SilentNodes).flat_map(|node| next.tasks_on(node.id));
        let tasks = tasks
            .iter()
            .flat_map(Pair::any)
            .chain(of_services)
            .chain(silent)
            .chain(self.changed_primaries(next));
        let mut members = BTreeSet::from_iter(tasks.flat_map(|task| &task.attachments).copied());
        members.extend(
            self.attachments
                .differences(&next.attachments)
                .iter()
                .flat_map(Pair::any)
                .map(|it| it.id),
        );
        members.extend(
            next.externals()
                .filter(|it| it.service.is_some_and(|id| services.contains(&id)))
                .map(|it| it.id),
        );
        Some(members)
    }

    /// Returns the nodes whose assignments may differ between this state and `next`.
    pub fn concerned(&self, next: &Self) -> Concerned {
        let nodes = self.changed_nodes(next);
        let services = self.changed_services(next);
        let externals = differences(self.externals.iter(), next.externals.iter());
        // Every node knows the members, the names in use, and the revoked clients. A migration may
        // change anything.
        let all_nodes = !self.has_same_cluster(next)
            || self.level != next.level
            || self.revoked_clients().ne(next.revoked_clients())
            || self.changes_hosts(next)
            || self.route_moves != next.route_moves
            || self.vacant_routes != next.vacant_routes
            || services.iter().flat_map(Pair::any).any(|it| !it.spec.routes.is_empty())
            || nodes.iter().any(moved)
            || (nodes.iter().any(reached_otherwise) && (self.uses_relays() || next.uses_relays()))
            || (!self.changed_networks(next).is_empty()
                && self.has_detours() != next.has_detours())
            || services.iter().any(renamed)
            || externals.iter().any(|external| external.both().is_none());
        let mut touched = Concerned { all_nodes, ..Concerned::default() };
        for node in nodes.iter().flat_map(Pair::any) {
            touched.nodes.insert(node.id);
            let attachments =
                [self, next].into_iter().flat_map(|state| state.attachments_on(node.id));
            touched.networks.extend(attachments.map(|attachment| attachment.network));
        }
        for fault in
            self.changed_faults(next).iter().filter(|it| it.both().is_none()).flat_map(Pair::any)
        {
            touched.nodes.extend([self, next].iter().flat_map(|it| it.nodes_of_fault(&fault.spec)));
        }
        // The item of a fault has the host names of its nodes.
        for fault in next.faults().filter(|_| !nodes.is_empty()) {
            touched.nodes.extend(next.nodes_of_fault(&fault.spec));
        }
        let bindings = self.changed_bindings(next);
        touched.nodes.extend(bindings.iter().flat_map(Pair::any).map(|binding| binding.node));
        let mounts =
            services.iter().flat_map(Pair::any).any(|it| !it.spec.container.mounts.is_empty());
        let keeps = |node: &Node| next.bindings_to(node.id).next().is_some();
        // A copy is needed or not by the labels and the copies of the other nodes.
        let has_other_nodes = nodes.iter().any(|node| {
            node.both().is_none_or(|(old, new)| {
                old.spec.labels != new.spec.labels
                    || old.description.volumes.filled != new.description.volumes.filled
            })
        });
        if mounts
            || has_other_nodes
            || !self.has_same_volumes(next)
            || nodes.iter().flat_map(Pair::any).any(|it| keeps(it))
        {
            let with_copies = next.nodes().filter(|node| next.unbound_on(node).next().is_some());
            touched.nodes.extend(with_copies.map(|node| node.id));
        }
        // The item of a move also depends on the tasks of its services.
        let moves = self.moves().chain(next.moves()).filter(|it| !it.stage.is_final());
        touched.nodes.extend(moves.flat_map(|it| [it.spec.source, it.spec.target]));
        for network in self.changed_networks(next) {
            touched.networks.extend(network.any().map(|network| network.id));
        }
        // A migration may change anything.
        if self.level != next.level {
            touched.networks.extend(next.networks().map(|network| network.id));
        }
        for service in services
            .iter()
            .flat_map(Pair::any)
            .flat_map(|service| next.one_offs(service.id).chain([service]))
        {
            touched.networks.extend(service.spec.networks.iter().map(|it| it.network));
            touched.nodes.extend(next.tasks_of(service.id).filter_map(|task| task.node));
            // Older tasks may be on networks that the service has left.
            let used = next.tasks_of(service.id).flat_map(|task| task.networks.iter());
            touched.networks.extend(used.map(|usage| usage.network));
        }
        for attachment in self.attachments.differences(&next.attachments) {
            touched.nodes.extend(attachment.any().filter_map(|attachment| attachment.node));
            touched.networks.extend(attachment.any().map(|attachment| attachment.network));
        }
        let on_changed_nodes = nodes.iter().flat_map(Pair::any).flat_map(|it| next.tasks_on(it.id));
        let mut with_changed_tasks: BTreeSet<_> = on_changed_nodes.map(|it| it.service).collect();
        for task in self.changed_tasks(next) {
            for task in task.any() {
                with_changed_tasks.insert(task.service);
                touched.nodes.extend(task.node);
                let attachments = task.attachments.iter().filter_map(|id| next.attachment(*id));
                touched.networks.extend(attachments.map(|attachment| attachment.network));
            }
        }
        for task in self.changed_primaries(next) {
            touched.nodes.extend(task.node);
            touched.networks.extend(task.networks.iter().map(|usage| usage.network));
        }
        // A task on a silent node is visible depending on the other tasks of its service, which
        // may be on other networks during an update.
        let silent = next.nodes.of(Referent::SilentNodes);
        for task in silent.flat_map(|node| next.tasks_on(node.id)) {
            if with_changed_tasks.contains(&task.service) {
                touched.nodes.extend(task.node);
                touched.networks.extend(task.networks.iter().map(|usage| usage.network));
            }
        }
        for external in externals.iter().flat_map(Pair::any) {
            touched.nodes.insert(external.node);
            touched.networks.insert(external.network);
            // The rules of the services that a device may reach name it.
            let allowed = external.device.iter().flat_map(|it| it.allow.keys());
            for task in allowed
                .filter_map(|name| next.service_named(name))
                .flat_map(|it| next.tasks_of(it.id))
            {
                touched.nodes.extend(task.node);
                touched.networks.extend(
                    task.attachments.iter().filter_map(|id| Some(next.attachment(*id)?.network)),
                );
            }
        }
        // Every node is part of the ingress networks.
        let publishes = services.iter().flat_map(Pair::any).any(|it| it.spec.needs_ingress());
        let mut ingress = self.ingress_networks().chain(next.ingress_networks());
        if ingress.any(|it| publishes || !nodes.is_empty() || touched.networks.contains(&it.id)) {
            touched.all_nodes = true;
        }
        // A member of the default network concerns only its own node.
        let local = next
            .default_network()
            .filter(|_| !self.changed_networks(next).iter().any(reshaped))
            .map(|network| network.id);
        // Former members are among the changed attachments.
        for network in
            touched.networks.iter().filter(|id| !touched.all_nodes && Some(**id) != local)
        {
            touched.nodes.extend(next.attachments_to(*network).filter_map(|member| member.node));
        }
        touched
    }
}

/// Returns whether a node was added, removed, or changed in something that all nodes know.
fn moved(node: &Pair<'_, Node>) -> bool {
    node.both().is_none_or(|(old, new)| {
        let known = |node: &Node| {
            (
                node.description.announced(),
                node.description.private,
                node.description.second_address,
                node.spec.role,
            )
        };
        known(old) != known(new)
            || old.description.host_addresses != new.description.host_addresses
            || old.description.closed != new.description.closed
            || old.description.no_vxlan != new.description.no_vxlan
    })
}

/// Returns whether a node has changed in something that relays and their users know.
fn reached_otherwise(node: &Pair<'_, Node>) -> bool {
    node.both().is_none_or(|(old, new)| {
        let known = |node: &Node| {
            (node.reach(node.offers_relay()), node.spec.relay, node.description.closed)
        };
        known(old) != known(new)
            || old.offers_relay() != new.offers_relay()
            || old.description.engine_version != new.description.engine_version
    })
}

/// Returns whether a network was removed, or has changed in more than the use of its addresses.
fn reshaped(network: &Pair<'_, crate::Network>) -> bool {
    let ranges = |it: &crate::Network| Vec::from_iter(it.subnets.iter().map(|it| it.cidr));
    network.old.is_some_and(|old| {
        network.new.is_none_or(|new| {
            (&old.spec, old.vni, ranges(old)) != (&new.spec, new.vni, ranges(new))
        })
    })
}

/// Returns whether a service was added, removed or renamed.
fn renamed(service: &Pair<'_, Service>) -> bool {
    service.both().is_none_or(|(old, new)| {
        let aliases = |service: &Service| -> Vec<_> {
            service.spec.networks.iter().map(|usage| usage.aliases.clone()).collect()
        };
        old.spec.name != new.spec.name
            || stack::name(&old.spec.labels) != stack::name(&new.spec.labels)
            || aliases(old) != aliases(new)
    })
}
