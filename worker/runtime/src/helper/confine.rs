//! Dropping of the host root's privileges.

use std::collections::BTreeSet;

use caps::errors::CapsError;
use caps::{CapSet, Capability, CapsHashSet};

use super::process::{Refused, die_with_parent};
use super::user::become_user;
use crate::{EXIT_NOT_STARTED, apparmor, confinement::Confinement, seccomp, user::Identity};

/// Switches to the container's user, with the privileges of the container's processes.
pub(super) fn confine(confinement: &Confinement, identity: &Identity) -> Result<(), Refused> {
    apparmor::enter(&confinement.apparmor)
        .map_err(|e| failed(format!("AppArmor profile {:?}: {e}", confinement.apparmor)))?;
    if confinement.filtered {
        // Early, since it needs CAP_SYS_ADMIN unless `no_new_privs` is set.
        let program = match confinement.profile.as_str() {
            "" => seccomp::compile(&confinement.capabilities),
            text => seccomp::custom::compile(text, &confinement.capabilities).map_err(failed)?,
        };
        seccomp::install(&program).map_err(|e| failed(format!("system call filter: {e}")))?;
    }
    let capabilities = &confinement.capabilities;
    drop_bounding(capabilities).map_err(|e| failed(format!("capabilities: {e}")))?;
    become_user(identity)?;
    if identity.uid == 0 {
        keep(capabilities).map_err(|e| failed(format!("capabilities: {e}")))?;
    }
    // The kernel clears it when credentials change (prctl(2), PR_SET_PDEATHSIG).
    die_with_parent();
    if confinement.no_new_privileges {
        nix::sys::prctl::set_no_new_privs()
            .map_err(|e| failed(format!("no_new_privs: {}", e.desc())))?;
    }
    Ok(())
}

fn set(names: &BTreeSet<String>) -> CapsHashSet {
    names.iter().filter_map(|name| name.parse::<Capability>().ok()).collect()
}

/// Reduces the bounding set, which limits what a program such as `sudo` can regain.
fn drop_bounding(kept: &BTreeSet<String>) -> Result<(), CapsError> {
    let kept = set(kept);
    let dropped = caps::read(None, CapSet::Bounding)?;
    dropped.difference(&kept).try_for_each(|one| caps::drop(None, CapSet::Bounding, *one))
}

/// Keeps capabilities of root. Any other user has lost them all with the change of user.
fn keep(kept: &BTreeSet<String>) -> Result<(), CapsError> {
    let kept = set(kept);
    caps::clear(None, CapSet::Ambient)?;
    caps::set(None, CapSet::Inheritable, &CapsHashSet::new())?;
    caps::set(None, CapSet::Effective, &CapsHashSet::new())?;
    caps::set(None, CapSet::Permitted, &kept)?;
    caps::set(None, CapSet::Effective, &kept)
}

fn failed(reason: String) -> Refused {
    Refused { code: EXIT_NOT_STARTED, reason }
}
