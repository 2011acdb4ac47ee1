//! Policies: the connections that a service accepts inside a network.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::{Field, Invalid, Protocol, check_name};

/// Maximum number of ports of a policy. Each takes a set element for every pair of tasks.
pub const POLICY_PORTS_MAX: usize = 64;

/// Allows connections from one service to another. Services are named, so that one that is removed
/// and created again stays protected.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Policy {
    /// Unique in the cluster, ignoring case.
    pub name: String,
    /// Name of the client service.
    pub from: String,
    /// Name of the protected service.
    pub to: String,
    /// Empty: all ports and protocols.
    pub ports: BTreeSet<(Protocol, u16)>,
}

impl Policy {
    /// Validates every field that can be checked without the cluster's state.
    pub fn check(&self) -> Result<(), Invalid> {
        check_name(Field::PolicyName, &self.name)?;
        if self.ports.len() > POLICY_PORTS_MAX {
            let reason = format!("at most {POLICY_PORTS_MAX}");
            let invalid = Invalid::new(Field::PolicyPortCount, self.ports.len(), reason);
            return Err(invalid.hint("omit --port to allow all ports"));
        }
        Ok(())
    }
}
