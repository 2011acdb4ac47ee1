//! Read access to the objects of the cluster.

use std::{collections::BTreeMap, sync::Arc};

use super::{State, indexed::Referent};
use crate::{
    id::{AttachmentId, NetworkId, NodeId, ServiceId, TaskId},
    object::{
        Attachment, ClientCertificate, Cluster, Holder, Network, Node, NodeDescription, NodeState,
        RemovedNode, Service, Task, Wanted,
    },
    rejected::Rejected,
    time::Time,
};

impl State {
    /// Returns the index of the last applied log entry.
    pub fn revision(&self) -> u64 {
        self.revision
    }

    /// Returns the latest time of any proposal.
    pub fn now(&self) -> Time {
        self.now
    }

    /// Returns the cluster, once it is created.
    pub fn cluster(&self) -> Option<&Arc<Cluster>> {
        self.cluster.as_ref()
    }

    /// Returns all nodes, ordered by ID.
    pub fn nodes(&self) -> impl Iterator<Item = &Arc<Node>> {
        self.nodes.values()
    }

    /// Returns the managers, ordered by ID.
    pub fn manager_nodes(&self) -> impl Iterator<Item = &Arc<Node>> {
        self.nodes.of(Referent::Managers)
    }

    pub(crate) fn nodes_without_vxlan(&self) -> impl Iterator<Item = &Arc<Node>> {
        self.nodes.of(Referent::NodesWithoutVxlan)
    }

    /// Returns the nodes with the same address or data path address, ordered by ID.
    pub fn nodes_at(&self, wanted: &NodeDescription) -> Vec<&Arc<Node>> {
        let at = |address| self.nodes.of(Referent::Host(address));
        let control = at(wanted.address.ip()).filter(|it| it.description.address == wanted.address);
        let data = at(wanted.data_path).filter(|it| it.description.data_path == wanted.data_path);
        BTreeMap::from_iter(control.chain(data).map(|it| (it.id, it))).into_values().collect()
    }

    /// Returns all networks, ordered by ID.
    pub fn networks(&self) -> impl Iterator<Item = &Arc<Network>> {
        self.networks.values()
    }

    /// Returns all services, ordered by ID.
    pub fn services(&self) -> impl Iterator<Item = &Arc<Service>> {
        self.services.values()
    }

    /// Returns all tasks, ordered by ID.
    pub fn tasks(&self) -> impl Iterator<Item = &Arc<Task>> {
        self.tasks.values()
    }

    /// Returns all attachments, ordered by ID.
    pub fn attachments(&self) -> impl Iterator<Item = &Arc<Attachment>> {
        self.attachments.values()
    }

    pub fn node(&self, id: NodeId) -> Option<&Arc<Node>> {
        self.nodes.get(&id)
    }

    /// Returns the removed nodes that still hold addresses, ordered by ID.
    pub fn removed_nodes(&self) -> impl Iterator<Item = &Arc<RemovedNode>> {
        self.removed.values()
    }

    pub fn removed_node(&self, id: NodeId) -> Option<&Arc<RemovedNode>> {
        self.removed.get(&id)
    }

    /// Returns the serial numbers of revoked client certificates that have not expired.
    pub(crate) fn revoked_clients(&self) -> impl Iterator<Item = &String> {
        let revoked =
            self.clients().filter(|noted| noted.revoked.is_some() && noted.expires > self.now());
        revoked.map(|noted| &noted.serial).filter(|it| *it != ClientCertificate::UNLISTED)
    }

    /// Returns the stored client certificates, ordered by serial number.
    pub fn clients(&self) -> impl Iterator<Item = &Arc<ClientCertificate>> {
        self.clients.values()
    }

    pub fn client(&self, serial: &str) -> Option<&Arc<ClientCertificate>> {
        self.clients.get(serial)
    }

    /// Returns the number of addresses that a current or removed node holds.
    pub fn addresses_held_at(&self, node: NodeId) -> usize {
        self.attachments_on(node).map(|attachment| attachment.addresses.len()).sum()
    }

    pub fn network(&self, id: NetworkId) -> Option<&Arc<Network>> {
        self.networks.get(&id)
    }

    pub fn service(&self, id: ServiceId) -> Option<&Arc<Service>> {
        self.services.get(&id)
    }

    pub fn task(&self, id: TaskId) -> Option<&Arc<Task>> {
        self.tasks.get(&id)
    }

    pub fn attachment(&self, id: AttachmentId) -> Option<&Arc<Attachment>> {
        self.attachments.get(&id)
    }

    /// Finds a service by its name, in any letter case.
    pub fn service_named(&self, name: &str) -> Option<&Arc<Service>> {
        self.services.of(Referent::name(name)).find(|it| it.spec.name.eq_ignore_ascii_case(name))
    }

    pub fn publishing_services(&self) -> impl Iterator<Item = &Arc<Service>> {
        self.services.of(Referent::Ingress)
    }

    /// Returns the services on this network and no other.
    pub(crate) fn services_only_on(&self, id: NetworkId) -> impl Iterator<Item = &Arc<Service>> {
        self.services.of(Referent::Network(id))
    }

    /// Returns the services on this network and others.
    pub(crate) fn services_also_on(&self, id: NetworkId) -> impl Iterator<Item = &Arc<Service>> {
        self.services.of(Referent::OneOfNetworks(id))
    }

    /// Returns the draining tasks that nodes may still send new connections to.
    pub fn withdrawing_tasks(&self) -> impl Iterator<Item = &Arc<Task>> {
        self.tasks.of(Referent::Withdrawal)
    }

    pub fn tasks_of(&self, service: ServiceId) -> impl Iterator<Item = &Arc<Task>> {
        self.tasks.of(Referent::Service(service))
    }

    pub fn unassigned_tasks(&self) -> impl Iterator<Item = &Arc<Task>> {
        self.tasks.of(Referent::NoNode)
    }

    pub fn tasks_on(&self, node: NodeId) -> impl Iterator<Item = &Arc<Task>> {
        self.tasks.of(Referent::Node(node))
    }

    pub fn attachments_to(&self, network: NetworkId) -> impl Iterator<Item = &Arc<Attachment>> {
        self.attachments.of(Referent::Network(network))
    }

    pub fn attachments_on(&self, node: NodeId) -> impl Iterator<Item = &Arc<Attachment>> {
        self.attachments.of(Referent::Node(node))
    }

    /// Returns whether DNS and VIPs include the holder of an attachment: it is running, healthy and
    /// wanted, and its node is reachable. A service without such a task keeps those on silent
    /// nodes: only their daemons may be away, and no other task could answer.
    pub fn is_visible(&self, holder: Holder) -> bool {
        let serves = |node| self.node(node).is_some_and(|node| node.serves());
        let is_silent = |node| self.node(node).is_some_and(|it| it.state == NodeState::Silent);
        let is_reachable = |task: &Arc<Task>| task.is_ready() && task.node.is_some_and(serves);
        match holder {
            Holder::Task(task) => self.task(task).is_some_and(|task| {
                is_reachable(task)
                    || task.is_ready()
                        && task.node.is_some_and(is_silent)
                        && !self.tasks_of(task.service).any(is_reachable)
            }),
            Holder::External(id) => {
                self.external(id).is_some_and(|external| external.ready && serves(external.node))
            }
            Holder::Container(id) => {
                self.container(id).is_some_and(|container| container.wanted == Wanted::Running)
            }
        }
    }

    /// Returns the cluster, or an error if there is none.
    pub(crate) fn require_cluster(&self) -> Result<&Arc<Cluster>, Rejected> {
        self.cluster.as_ref().ok_or_else(Rejected::no_cluster)
    }
}
