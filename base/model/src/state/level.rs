//! Schema level that all members of the cluster support. Nodes of 0.1.0 can join as long as the
//! cluster uses no newer feature; the first use of one raises the level permanently.

use super::{State, requests::KEEPS_RECENT, rotation::ROTATIONS};
use crate::{
    command::{Applied, Command, Proposal},
    object::{Node, NodeDescription, PUBLIC_ADDRESSES, Service},
    rejected::Rejected,
    schema::{self, Level, level_of, release},
    spec::{Constraint, Field},
    team,
};

/// Level that allows addresses outside of a network's range.
const ADDRESSES_OUTSIDE_RANGE: Level = 1;
/// Level that allows nodes to change to another root certificate.
const ROOT_ROTATION: Level = 1;
/// Level that allows constraints on the labels of daemons.
const ENGINE_LABELS: Level = 2;
/// Level that allows constraints on services.
const AFFINITY: Level = 2;
/// Level that allows networks with plugins.
const PLUGINS: Level = 2;
/// Level that allows devices.
const DEVICES: Level = 2;
/// Level that allows devices to change their gateway.
const DEVICE_MOVES: Level = 3;
/// Level that knows the network option `routers`.
const ROUTERS: Level = 3;
/// Level from which the WireGuard port can be changed while networks use it.
pub(super) const WIREGUARD_PORT_MOVES: Level = 3;
/// Level from which edges ask for a password only over HTTPS.
const PASSWORDS_BEHIND_PROXIES: Level = 4;
/// Level from which a new service or secret has a higher version than any removed one.
pub(super) const UNIQUE_VERSIONS: Level = 4;
/// Level that allows secrets and configs.
const SECRETS: Level = 1;
/// Level from which an unreachable manager can be demoted however many others are unreachable.
pub(super) const DEMOTION_OF_UNREACHABLE: Level = 1;
/// Level from which a promotion clears the Raft store that is recorded for the node.
pub(super) const PROMOTION_FORGETS_STORE: Level = 2;
/// Level from which the tasks behind every VIP drain, and their replacements wait for a listener.
const VIP_HANDOVER: Level = 1;
/// Level from which assignments mark the tasks of silent nodes.
const SILENT_TASKS: Level = 1;
/// Level from which the time can be set back, and expired certificates and tokens are kept.
pub(super) const WRONG_CLOCKS: Level = 3;
/// Number of client certificates, or of join tokens, from which the expired ones are deleted.
const EXPIRED_KEPT: usize = 500;

impl State {
    pub fn level(&self) -> Level {
        self.level
    }

    /// Returns whether every member understands `level`, so that the leader may use its features
    /// without being asked. Their first use raises the cluster's level.
    pub fn supports(&self, level: Level) -> bool {
        self.level >= level || self.nodes().all(|node| level_of_node(node) >= level)
    }

    /// Returns whether the tasks of a service hand the connections to its VIPs over when they are
    /// replaced. Nobody asks for that, so it follows the level and never raises it.
    pub fn hands_over(&self, service: &Service) -> bool {
        self.level >= VIP_HANDOVER && !service.vips.is_empty()
    }

    /// Returns whether assignments mark the tasks of silent nodes, so that other nodes probe them.
    pub(crate) fn marks_silent_tasks(&self) -> bool {
        self.level >= SILENT_TASKS
    }

    /// Returns whether the expired ones among `count` records are kept: the clock may be ahead.
    pub(super) fn keeps_expired(&self, count: usize) -> bool {
        self.level >= WRONG_CLOCKS && count < EXPIRED_KEPT
    }

    /// Returns whether a proposal deletes expired records unless the level is raised.
    fn meets_expired(&self, proposal: &Proposal) -> bool {
        let now = self.now.max(proposal.now);
        let tokens = || self.cluster.iter().flat_map(|cluster| &cluster.tokens.extra);
        proposal.commands.iter().any(|command| match command {
            Command::NoteClient { .. } => self.clients().any(|it| it.expires <= now),
            Command::MintToken { .. } => tokens().filter_map(|it| it.expires).any(|at| at <= now),
            _ => false,
        })
    }

    /// Returns the command that must precede `proposal` in the log, if there is one.
    ///
    /// # Errors
    /// [`Rejected`] when `proposal` requires a level that a member of the cluster does not support.
    pub fn raise_for(&self, proposal: &Proposal) -> Result<Option<Command>, Rejected> {
        if self.level == schema::LEVEL {
            return Ok(None);
        }
        let Some((level, what)) = self.needs(proposal).filter(|(level, _)| *level > self.level)
        else {
            return Ok(None);
        };
        let behind: Vec<_> = self.nodes().filter(|node| level_of_node(node) < level).collect();
        let Some(first) = behind.first() else { return Ok(Some(Command::RaiseLevel { level })) };
        let is = |node: &&std::sync::Arc<Node>| {
            format!("{} runs {}", node.description.hostname, node.description.engine_version)
        };
        let id = first.id.short();
        // Removing a manager demotes it first.
        let hint = match proposal.commands.iter().any(|it| self.demotes_one_of_many_unreachable(it))
        {
            true => "start the daemon of one of the unreachable managers again".to_owned(),
            false => {
                format!("upgrade Weft there; if a node no longer exists: weft node rm --force {id}")
            }
        };
        Err(Rejected::Forbidden {
            what: format!("{what} needs Weft {} on every node", release(level)),
            why: behind.iter().map(is).collect::<Vec<_>>().join(", "),
            hint,
        })
    }

    fn needs(&self, proposal: &Proposal) -> Option<(Level, String)> {
        let named =
            schema::needs(&proposal.commands).map(|(level, part)| (level, part.to_string()));
        // Each group of checks finds one level, and must not hide a higher one.
        let is_above = |found| named.as_ref().is_some_and(|(level, _)| *level > found);
        let labels = proposal
            .commands
            .iter()
            .filter_map(service_spec)
            .flat_map(|spec| spec.container.labels.keys());
        if !is_above(team::OWNERS_LEVEL)
            && labels.clone().any(|key| key == team::NODE_PORTS || key == team::FOREIGN_NETWORKS)
        {
            return Some((
                team::OWNERS_LEVEL,
                "a user's connection to nodes, or alias on a shared network,".to_owned(),
            ));
        }
        if !is_above(team::OWNERS_LEVEL) && proposal.commands.iter().any(grants_node_port) {
            return Some((team::OWNERS_LEVEL, "a grant of a port of the nodes".to_owned()));
        }
        let mut routes =
            proposal.commands.iter().filter_map(service_spec).flat_map(|spec| &spec.routes);
        if !is_above(PASSWORDS_BEHIND_PROXIES) && routes.any(|route| route.needs_https_proxy()) {
            return Some((
                PASSWORDS_BEHIND_PROXIES,
                "a password on a route without TLS".to_owned(),
            ));
        }
        if !is_above(ROTATIONS) && self.meets_rotation(proposal) && self.supports(ROTATIONS) {
            return Some((ROTATIONS, "a new content during a release".to_owned()));
        }
        if !is_above(KEEPS_RECENT) && self.would_drop_recent() && self.supports(KEEPS_RECENT) {
            return Some((KEEPS_RECENT, "keeping the results of recent calls".to_owned()));
        }
        if !is_above(DEVICE_MOVES)
            && proposal.commands.iter().any(|it| matches!(it, Command::MoveDevice { .. }))
        {
            return Some((DEVICE_MOVES, "an update of a device".to_owned()));
        }
        let has_routers = |it: &Command| matches!(it, Command::CreateNetwork { spec, .. } | Command::CreatePluginNetwork { spec, .. } if spec.routers().is_some());
        if !is_above(ROUTERS) && proposal.commands.iter().any(has_routers) {
            return Some((ROUTERS, "the network option routers".to_owned()));
        }
        if !is_above(WIREGUARD_PORT_MOVES)
            && proposal.commands.iter().any(|it| self.moves_wireguard_port(it))
        {
            return Some((WIREGUARD_PORT_MOVES, "another port for encrypted networks".to_owned()));
        }
        if is_above(2) {
            return named;
        }
        if self.meets_expired(proposal) && self.supports(WRONG_CLOCKS) {
            return Some((WRONG_CLOCKS, "keeping expired certificates and tokens".to_owned()));
        }
        let constraints = || proposal.commands.iter().flat_map(constraints);
        if constraints().any(|it| it.affinity().is_some()) {
            return Some((AFFINITY, "a constraint on a service".to_owned()));
        }
        if constraints().any(Constraint::is_on_engine_label) {
            return Some((ENGINE_LABELS, "a constraint on engine.labels".to_owned()));
        }
        if proposal.commands.iter().any(|it| matches!(it, Command::CreatePluginNetwork { .. })) {
            return Some((PLUGINS, "a network with a plugin".to_owned()));
        }
        if proposal.commands.iter().any(|it| matches!(it, Command::AddDevice { .. })) {
            return Some((DEVICES, "a device".to_owned()));
        }
        if proposal.commands.iter().any(has_public_address) {
            return Some((PUBLIC_ADDRESSES, "a public address".to_owned()));
        }
        if is_above(1) {
            return named;
        }
        let rotates = |command: &Command| matches!(command, Command::RotateRoot { .. });
        if proposal.commands.iter().any(rotates) {
            return Some((ROOT_ROTATION, "a rotation of the root certificate".to_owned()));
        }
        if proposal.commands.iter().any(|command| matches!(command, Command::CreateSecret { .. })) {
            return Some((SECRETS, "a secret or config".to_owned()));
        }
        if proposal.commands.iter().any(|command| self.demotes_one_of_many_unreachable(command)) {
            let what = "the demotion of one of several unreachable managers";
            return Some((DEMOTION_OF_UNREACHABLE, what.to_owned()));
        }
        let outside = || {
            let used = proposal.commands.iter().any(|command| self.leaves_range(command));
            used.then(|| {
                (ADDRESSES_OUTSIDE_RANGE, format!("an address outside of {}", Field::IpRange))
            })
        };
        named.or_else(outside)
    }

    pub(super) fn moves_wireguard_port(&self, command: &Command) -> bool {
        let Command::UpdateCluster { spec, .. } = command else { return false };
        self.cluster().is_some_and(|it| it.spec.wireguard_port != spec.wireguard_port)
            && self.networks().any(|network| network.encrypted)
    }

    /// Returns whether a command assigns an address outside of the range of its subnet.
    fn leaves_range(&self, command: &Command) -> bool {
        let given = match command {
            Command::AttachExternal { external } => vec![(external.network, &external.addresses)],
            Command::Attach { attachments, .. } => {
                attachments.iter().map(|new| (new.network, &new.addresses)).collect()
            }
            _ => return false,
        };
        given.into_iter().any(|(network, addresses)| {
            self.network(network).is_some_and(|network| {
                let inside =
                    |address| network.subnets.iter().any(|subnet| subnet.range.contains(address));
                !addresses.iter().all(inside)
            })
        })
    }

    pub(super) fn raise_level(&mut self, level: Level) -> Result<Applied, Rejected> {
        // A node may have been downgraded since the leader checked.
        if let Some(node) = self.nodes().find(|node| level_of_node(node) < level) {
            return Err(Rejected::Forbidden {
                what: format!("the cluster cannot use features of {}", release(level)),
                why: format!(
                    "{} runs {}",
                    node.description.hostname, node.description.engine_version
                ),
                hint: String::new(),
            });
        }
        self.level = self.level.max(level);
        Ok(Applied::default())
    }

    /// Rejects a node whose daemon does not support the level of the cluster.
    pub(super) fn check_level(&self, node: &NodeDescription) -> Result<(), Rejected> {
        if level_of(&node.engine_version) >= self.level {
            return Ok(());
        }
        let first = release(self.level);
        Err(Rejected::Forbidden {
            what: format!("node {} cannot be in this cluster", node.hostname),
            why: format!(
                "it runs Weft {}, and the cluster uses features of {first}",
                node.engine_version
            ),
            hint: format!("install Weft {first} or later there"),
        })
    }
}

/// Constraints are stored as text, so the schema does not show which keys they use.
fn constraints(command: &Command) -> &[Constraint] {
    service_spec(command).map_or(&[], |spec| &spec.placement.constraints)
}

fn grants_node_port(command: &Command) -> bool {
    let Command::PutUser { user } = command else { return false };
    user.grant.iter().flat_map(|grant| &grant.uses).any(|name| name.starts_with("host/"))
}

fn service_spec(command: &Command) -> Option<&crate::spec::ServiceSpec> {
    match command {
        Command::CreateService { spec, .. } | Command::UpdateService { spec, .. } => Some(spec),
        _ => None,
    }
}

/// Nodes of earlier releases would drop the packets that come from its private address.
fn has_public_address(command: &Command) -> bool {
    match command {
        Command::CreateCluster { node, .. } | Command::AddNode { node, .. } => {
            node.description.private.is_some()
        }
        Command::DescribeNode { description, .. } => description.private.is_some(),
        _ => false,
    }
}

fn level_of_node(node: &Node) -> Level {
    level_of(&node.description.engine_version)
}
