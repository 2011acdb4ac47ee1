//! Validation of users, signals, capabilities and kernel settings of a container.

use super::{ContainerSpec, Field, Invalid};

/// All Linux capabilities (`include/uapi/linux/capability.h`), by number, without `CAP_`.
const CAPABILITIES: [&str; 41] = [
    "CHOWN",
    "DAC_OVERRIDE",
    "DAC_READ_SEARCH",
    "FOWNER",
    "FSETID",
    "KILL",
    "SETGID",
    "SETUID",
    "SETPCAP",
    "LINUX_IMMUTABLE",
    "NET_BIND_SERVICE",
    "NET_BROADCAST",
    "NET_ADMIN",
    "NET_RAW",
    "IPC_LOCK",
    "IPC_OWNER",
    "SYS_MODULE",
    "SYS_RAWIO",
    "SYS_CHROOT",
    "SYS_PTRACE",
    "SYS_PACCT",
    "SYS_ADMIN",
    "SYS_BOOT",
    "SYS_NICE",
    "SYS_RESOURCE",
    "SYS_TIME",
    "SYS_TTY_CONFIG",
    "MKNOD",
    "LEASE",
    "AUDIT_WRITE",
    "AUDIT_CONTROL",
    "SETFCAP",
    "MAC_OVERRIDE",
    "MAC_ADMIN",
    "SYSLOG",
    "WAKE_ALARM",
    "BLOCK_SUSPEND",
    "AUDIT_READ",
    "PERFMON",
    "BPF",
    "CHECKPOINT_RESTORE",
];
/// Kernel settings that every IPC namespace has separately.
const IPC_SYSCTLS: [&str; 8] = [
    "kernel.msgmax",
    "kernel.msgmnb",
    "kernel.msgmni",
    "kernel.sem",
    "kernel.shmall",
    "kernel.shmmax",
    "kernel.shmmni",
    "kernel.shm_rmid_forced",
];
/// Prefix of the same for POSIX message queues.
const MQUEUE: &str = "fs.mqueue.";
/// Prefix of the kernel settings that every network namespace has separately.
const NET: &str = "net.";
/// Largest user or group ID, as in Docker.
const ID_MAX: u32 = i32::MAX as u32;
/// Maximum length of a user or group name (`useradd` of Linux).
const USER_MAX: usize = 32;
const SIGNAL_MAX: i32 = 64;
/// Maximum bytes of a seccomp profile; Docker's own has about 10,000.
const PROFILE_MAX: usize = 128 << 10;
/// Maximum bytes of the name of an AppArmor profile.
const APPARMOR_MAX: usize = 255;
/// Stands for no AppArmor profile.
pub const APPARMOR_UNCONFINED: &str = "unconfined";
/// Docker's name for its default AppArmor profile, which stands for Weft's.
pub const APPARMOR_OF_DOCKER: &str = "docker-default";

impl ContainerSpec {
    pub fn has_net_admin(&self) -> bool {
        let has = |list: &[String], name: &str| {
            list.iter().any(|it| it.to_ascii_uppercase().trim_start_matches("CAP_") == name)
        };
        self.privileged
            || has(&self.cap_add, "NET_ADMIN")
            || has(&self.cap_add, "ALL") && !has(&self.cap_drop, "NET_ADMIN")
    }

    /// Rejects kernel settings of the network: in the host's network namespace, they would change
    /// the host.
    pub(super) fn check_on_host(&self) -> Result<(), Invalid> {
        match self.sysctls.keys().find(|name| name.starts_with(NET)) {
            Some(name) => {
                let reason = format!(
                    "cannot be combined with {} host: it would change the host",
                    Field::Network
                );
                Err(Invalid::new(Field::Sysctl, name, reason))
            }
            None => Ok(()),
        }
    }

    pub(super) fn check_security(&self) -> Result<(), Invalid> {
        check_user(&self.user)?;
        if self.seccomp_profile.len() > PROFILE_MAX {
            let reason = format!("at most {PROFILE_MAX} bytes");
            return Err(Invalid::new(
                Field::SeccompProfileSize,
                self.seccomp_profile.len(),
                reason,
            ));
        }
        let apparmor = &self.apparmor_profile;
        if apparmor.len() > APPARMOR_MAX || apparmor.contains(char::is_control) {
            let reason = format!("at most {APPARMOR_MAX} bytes, without control characters");
            return Err(Invalid::new(Field::ApparmorProfile, apparmor, reason));
        }
        if self.ipc.is_shared()
            && let Some(name) = self.sysctls.keys().find(|name| !name.starts_with(NET))
        {
            return Err(Invalid::new(Field::Sysctl, name, "would change a shared IPC namespace"));
        }
        if let Some(signal) = self.stop_signal.filter(|n| !(1..=SIGNAL_MAX).contains(n)) {
            let reason = format!("must be a signal number from 1 to {SIGNAL_MAX}");
            return Err(Invalid::new(Field::StopSignal, signal, reason));
        }
        self.cap_add.iter().try_for_each(|name| check_capability(Field::CapAdd, name))?;
        self.cap_drop.iter().try_for_each(|name| check_capability(Field::CapDrop, name))?;
        self.sysctls.iter().try_for_each(|(name, value)| check_sysctl(name, value))
    }
}

/// Accepts a capability in any case, with or without `CAP_`, or `ALL`.
fn check_capability(field: Field, name: &str) -> Result<(), Invalid> {
    let upper = name.to_ascii_uppercase();
    let bare = upper.strip_prefix("CAP_").unwrap_or(&upper);
    if upper == "ALL" || CAPABILITIES.contains(&bare) {
        return Ok(());
    }
    Err(Invalid::new(field, name, "must be a capability of Linux, such as NET_ADMIN, or ALL"))
}

fn check_sysctl(name: &str, value: &str) -> Result<(), Invalid> {
    let clean = name.split('.').all(|part| {
        let letters = part.bytes().all(|b| b.is_ascii_alphanumeric() || b"_-/".contains(&b));
        !part.is_empty() && letters
    });
    let own =
        [NET, MQUEUE].iter().any(|prefix| name.starts_with(prefix)) || IPC_SYSCTLS.contains(&name);
    if !clean || !own {
        let reason = "must be net.*, fs.mqueue.* or one of kernel's msg*, sem and shm*: other \
                      settings are not separate for each container";
        return Err(Invalid::new(Field::Sysctl, name, reason));
    }
    if value.is_empty() || value.contains(['\0', '\n']) {
        return Err(Invalid::new(
            Field::Sysctl,
            format!("{name}={value}"),
            "the value must be a single line",
        ));
    }
    Ok(())
}

/// Accepts `USER[:GROUP]`, each a name or a number.
fn check_user(text: &str) -> Result<(), Invalid> {
    let invalid = |reason: String| Err(Invalid::new(Field::User, text, reason));
    if text.is_empty() {
        return Ok(());
    }
    for part in text.splitn(2, ':') {
        let clean = part.bytes().all(|b| b.is_ascii_alphanumeric() || b"_.$@-".contains(&b));
        if part.is_empty() || !clean || part.len() > USER_MAX || part.starts_with('-') {
            return invalid("must be USER or USER:GROUP, names or numbers".to_owned());
        }
        let number = part.bytes().all(|byte| byte.is_ascii_digit());
        if number && part.parse::<u32>().ok().is_none_or(|id| id > ID_MAX) {
            return invalid(format!("user and group IDs must be from 0 to {ID_MAX}"));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn good_values_pass() {
        for user in ["", "root", "1000", "1000:1000", "www-data:adm", "0:2147483647", "a$"] {
            assert_eq!(check_user(user), Ok(()), "{user}");
        }
        for name in ["NET_ADMIN", "cap_net_admin", "CAP_SYS_PTRACE", "all", "ALL", "bpf"] {
            assert_eq!(check_capability(Field::CapAdd, name), Ok(()), "{name}");
        }
        for name in ["net.ipv4.ip_forward", "net.ipv4.conf.eth0/1.rp_filter", "fs.mqueue.msg_max"] {
            assert_eq!(check_sysctl(name, "1"), Ok(()), "{name}");
        }
        assert_eq!(check_sysctl("kernel.sem", "250 32000 32 128"), Ok(()));
    }

    #[test]
    fn bad_values_are_refused() {
        for user in [":", "a:", ":a", "a b", "a:b:c", "-a", "2147483648", "a/b", &"a".repeat(33)] {
            assert!(check_user(user).is_err(), "{user}");
        }
        for name in ["", "CAP_", "NETADMIN", "CAP_ALL", "NET ADMIN"] {
            assert!(check_capability(Field::CapAdd, name).is_err(), "{name}");
        }
        for name in ["", "net.", "net..x", "kernel.hostname", "vm.swappiness", "network", "net.a b"]
        {
            assert!(check_sysctl(name, "1").is_err(), "{name}");
        }
        assert!(check_sysctl("net.x", "").is_err() && check_sysctl("net.x", "1\n2").is_err());
    }
}
