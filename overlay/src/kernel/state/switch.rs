//! Open vSwitch bridges and their ports.

use std::fmt;

use super::{Backend, Key, ObjectKind, Objects, Update, Verb};
use crate::names::Mac;

/// An Open vSwitch bridge, created together with its device.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Switch {
    /// Name of the bridge, and of its device.
    pub name: String,
    /// Network that it was created for. `None`: an administrator's bridge, never created and never
    /// removed by us.
    pub network: Option<String>,
    /// MAC that its device gets when it is created.
    pub mac: Option<Mac>,
}

impl ObjectKind<'_> for &Switch {
    const NAME: &'static str = "switch";
    const BACKEND: Backend = Backend::Switch;

    fn key(self) -> Key {
        Key::Switch(self.name.clone())
    }

    fn print(self, verb: &Verb, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Switch { name, network, mac } = self;
        match (verb, network) {
            (Verb::Remove, _) => write!(f, "ovs-vsctl del-br {name}"),
            (_, None) => write!(f, "ovs-vsctl br-exists {name}"),
            (_, Some(network)) => {
                write!(f, "ovs-vsctl add-br {name} -- set Bridge {name}")?;
                mac.map_or(Ok(()), |mac| write!(f, " other_config:hwaddr={mac}"))?;
                write!(f, " external_ids:weft={network}")
            }
        }
    }

    /// An administrator's bridge may be any bridge of that name.
    fn is_satisfied_by(self, observed: Self) -> bool {
        self.network.is_none() || self.network == observed.network
    }

    /// Someone else's bridge is not taken over: creating ours fails, and reports why.
    fn update(self, _: Self) -> Update {
        Update::Add
    }

    fn needs_removal(self, _: &Objects) -> bool {
        self.network.is_some()
    }
}

/// A port of an Open vSwitch bridge. It outlives its link, and the daemon's state of it is then
/// stale.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SwitchPort {
    pub name: String,
    pub bridge: String,
    /// Key of the sandbox behind it, which marks the port as ours.
    pub sandbox: String,
    /// Whether its link exists and is attached.
    pub works: bool,
}

impl<'a> ObjectKind<'a> for &'a SwitchPort {
    const NAME: &'static str = "switch";
    const BACKEND: Backend = Backend::Switch;
    const OURS_ON_BORROWED_LINK: bool = true;

    fn key(self) -> Key {
        Key::SwitchPort(self.name.clone())
    }

    fn print(self, verb: &Verb, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match verb {
            Verb::Remove => write!(f, "ovs-vsctl del-port {}", self.name),
            _ => write!(f, "ovs-vsctl add-port {} {}", self.bridge, self.name),
        }
    }

    fn links(self) -> Vec<&'a str> {
        vec![&self.name]
    }

    /// A port loses the state of its old link only if it is removed.
    fn update(self, _: Self) -> Update {
        Update::Recreate
    }
}
