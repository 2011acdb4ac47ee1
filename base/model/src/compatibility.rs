//! The behaviour of 0.2.0 that later releases contradict, and that `compatibility = "0.2"` brings back.

use crate::{State, schema::Level};

/// Level that allows [`crate::object::ClusterSpec::from_0_2`].
const ORIGIN: Level = 3;

/// Whose setting decides.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scope {
    Host,
    Cluster,
}

macro_rules! former {
    ($($scope:ident $name:ident $text:literal,)*) => {
        /// All uses of the value "0.2".
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum Former { $(#[doc = $text] $name),* }

        impl Former {
            pub const ALL: &[Self] = &[$(Self::$name),*];

            pub fn scope(self) -> Scope {
                match self { $(Self::$name => Scope::$scope),* }
            }

            pub fn text(self) -> &'static str {
                match self { $(Self::$name => $text),* }
            }
        }
    };
}

former! {
    Host OverlayRoutes "the host has routes to overlay networks",
    Host Forwarding "the host forwards between its own links",
    Host SearchDomains "with ndots, a search domain can answer for a service",
    Host NoAppArmor "containers get no AppArmor profile by default",
    Host WritableHosts "read-only containers can edit /etc/hosts",
    Host PluginInterfaces "interfaces of network plugins are named ethN",
    Host DockerValues "Docker's API shows the version of Weft, and zeros for Init and PidsLimit",
    Cluster VolumeTable "volume ls shows only this node's volumes in a pipe",
    Cluster Slots "scaling down removes the highest slots",
    Cluster LogsEnd "service logs -f ends with the last task",
    Cluster StoppedIsDown "a stopped daemon has no grace period by default",
    Cluster VolumeDrivers "stacks ignore volume drivers that no node has",
    Cluster NetworkNames "an overlay can take the name of another node's network",
}

impl State {
    /// Returns whether the cluster behaves as 0.2.0. A manager's setting overrides its origin.
    pub fn keeps(&self, former: Former) -> bool {
        let asked = self.manager_nodes().filter_map(|node| node.description.asks_for_0_2).max();
        former.scope() == Scope::Cluster && asked.unwrap_or_else(|| self.is_from_0_2())
    }

    fn is_from_0_2(&self) -> bool {
        self.cluster().is_some_and(|cluster| cluster.spec.from_0_2)
            || self.nodes().any(|node| node.description.from_0_2)
    }

    /// Returns whether the origin should be stored with the cluster, so that it outlasts the nodes that
    /// know it. That waits until something else has closed the way back to 0.2.0.
    pub fn lacks_origin(&self) -> bool {
        self.level() >= ORIGIN - 1
            && self.cluster().is_some_and(|cluster| !cluster.spec.from_0_2)
            && self.is_from_0_2()
            && self.supports(ORIGIN)
    }
}
