//! Checks of a container's configuration, before anything is created.

use weft_model::spec::ContainerSpec;

use crate::{ContainerConfig, Error, NetNamespace, cgroup, seccomp, ulimits};

/// Smallest accepted memory limit (Docker's).
pub const MIN_MEMORY: u64 = 6 << 20;

impl ContainerConfig {
    /// Checks everything that does not depend on files of the host.
    pub(crate) fn check(&self) -> Result<(), Error> {
        let command = self.spec.command();
        if command.first().is_none_or(String::is_empty) {
            return Err(Error::NoCommand { id: self.id.clone() });
        }
        if !self.cwd().is_absolute() {
            return Err(Error::CwdNotAbsolute { cwd: self.cwd().to_owned() });
        }
        let words =
            command.iter().chain(&self.spec.env).chain([&self.spec.hostname, &self.spec.user]);
        if let Some(word) = words.into_iter().find(|w| w.contains('\0')) {
            return Err(Error::NulInText { text: without_value(word).escape_debug().to_string() });
        }
        if let Some(entry) = self.spec.env.iter().find(|e| e.find('=').is_none_or(|at| at == 0)) {
            return Err(Error::BadEnv { entry: without_value(entry).to_owned() });
        }
        let plain = |name: &str| {
            let part = |p: &str| !p.is_empty() && !p.contains(['/', '\0']);
            name.contains('.') && name.split('.').all(part)
        };
        let shared = self.network != NetNamespace::Own;
        let refused = |name: &&String| !plain(name) || (shared && name.starts_with("net."));
        if let Some(name) = self.spec.sysctls.keys().find(refused) {
            return Err(Error::BadSysctl { name: name.clone() });
        }
        if let Some(bad) = self.spec.ulimits.iter().find(|ulimit| ulimits::limit(ulimit).is_none())
        {
            return Err(Error::BadUlimit { ulimit: bad.clone() });
        }
        let memory = self.spec.limits.memory;
        if (1..MIN_MEMORY).contains(&memory) {
            return Err(Error::MemoryTooSmall { memory, least: MIN_MEMORY });
        }
        check_on_node(&self.spec)
    }
}

/// Checks the options that the model cannot check.
pub(super) fn check_on_node(spec: &ContainerSpec) -> Result<(), Error> {
    seccomp::check(&spec.seccomp_profile)?;
    Ok(cgroup::check_cpus(&spec.cgroup.cpuset_cpus)?)
}

/// Cuts `KEY=VALUE` after the `=`, for errors: the value may be a password.
pub fn without_value(entry: &str) -> &str {
    entry.split_inclusive('=').next().unwrap_or_default()
}
