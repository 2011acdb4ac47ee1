//! Privileges of a container's processes.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::capabilities::{self, DeviceGuard};
use super::{ContainerConfig, Error};

/// Privileges of the main process and of commands that are run in the container later.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Confinement {
    /// `CAP_X` names.
    pub capabilities: BTreeSet<String>,
    /// Apply a system call filter.
    pub filtered: bool,
    /// The user's filter; empty: the default one.
    pub profile: String,
    /// Prevent programs such as `sudo` or those with file capabilities from gaining privileges.
    pub no_new_privileges: bool,
    /// AppArmor profile; empty: none.
    pub apparmor: String,
}

impl Confinement {
    pub(super) fn of(config: &ContainerConfig, guard: DeviceGuard) -> Result<Self, Error> {
        Ok(Self {
            capabilities: capabilities::of(config, guard)?,
            filtered: !config.spec.privileged && !config.spec.seccomp_unconfined,
            profile: config.spec.seccomp_profile.clone(),
            no_new_privileges: config.spec.no_new_privileges,
            apparmor: config.apparmor.clone(),
        })
    }
}
