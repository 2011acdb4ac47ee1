//! Configuration of a container.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
    time::Duration,
};

use serde::{Deserialize, Serialize};

use super::{
    CgroupOptions, Field, Health, Invalid, Limits, LogConfig, Mount, Namespace, Ulimit,
    check_label_count,
    image::{ROOTFS, check_image},
    mount::check_host_device,
    secret::{SecretUse, SecretVersion, check_uses},
};
use crate::schema::is_default;

/// Maximum total size of arguments and environment variables in bytes. The kernel's limit for
/// `execve` is higher, but messages should not be larger.
const ARGUMENT_BYTES_MAX: usize = 1024 * 1024;
/// Maximum number of mounts. A mount namespace has room for 100,000 (`fs.mount-max`).
const MOUNTS_MAX: usize = 32_768;
/// Default time between TERM and KILL, as in Docker.
pub const STOP_GRACE: Duration = Duration::from_secs(10);
/// Maximum time between TERM and KILL.
const STOP_GRACE_MAX: Duration = Duration::from_secs(24 * 3600);
/// Maximum length of a host name (`HOST_NAME_MAX` of Linux).
pub const HOSTNAME_MAX: usize = 64;
/// Minimum memory limit, as in Docker: no process starts with less.
const MEMORY_MIN: u64 = 6 * 1024 * 1024;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ContainerSpec {
    /// `rootfs:DIR`, or an image of a container engine.
    pub image: String,
    /// The image that the name stands for, for services only.
    #[serde(default, skip_serializing_if = "is_default")]
    pub image_pin: Option<super::ImagePin>,
    /// Command and its arguments.
    pub args: Vec<String>,
    /// Environment variables as `K=V`.
    pub env: Vec<String>,
    /// Host name; the short ID if empty.
    pub hostname: String,
    pub labels: BTreeMap<String, String>,
    pub mounts: Vec<Mount>,
    /// Secrets, then configs.
    #[serde(default, skip_serializing_if = "is_default")]
    pub secrets: Vec<SecretUse>,
    /// Additional entries of /etc/hosts.
    pub hosts: Vec<(String, IpAddr)>,
    /// Names in /etc/hosts for the node that a task runs on, for services only.
    #[serde(default, skip_serializing_if = "is_default")]
    pub host_gateway: Vec<String>,
    /// Name servers instead of the host's.
    pub dns: Vec<IpAddr>,
    /// Search domains instead of the host's.
    pub dns_search: Vec<String>,
    /// Resolver options instead of the host's.
    pub dns_options: Vec<String>,
    /// Time between TERM and KILL.
    pub stop_grace: Duration,
    pub limits: Limits,
    /// Working directory; `/` if empty.
    pub workdir: String,
    /// `USER[:GROUP]`, names or numbers; root if empty.
    #[serde(default)]
    pub user: String,
    /// Number of the stop signal; `None`: TERM.
    #[serde(default)]
    pub stop_signal: Option<i32>,
    #[serde(default)]
    pub tty: bool,
    /// Whether standard input stays open.
    #[serde(default)]
    pub open_stdin: bool,
    /// Capabilities in addition to the default ones, with or without `CAP_`; `ALL` adds all.
    #[serde(default)]
    pub cap_add: Vec<String>,
    #[serde(default)]
    pub cap_drop: Vec<String>,
    /// Whether the container has all capabilities, and nothing of the host is hidden.
    #[serde(default)]
    pub privileged: bool,
    /// Kernel settings of the container's namespaces.
    #[serde(default)]
    pub sysctls: BTreeMap<String, String>,
    /// Whether the root file system is read-only.
    #[serde(default)]
    pub read_only: bool,
    /// Whether the first process is a small init.
    #[serde(default)]
    pub init: bool,
    /// Whether `init` was given as false, which Docker's clients tell from a missing one.
    #[serde(default, skip_serializing_if = "is_default")]
    pub init_declined: bool,
    #[serde(default)]
    pub health: Option<Health>,
    /// Whether programs cannot gain privileges (`no_new_privs`).
    #[serde(default, skip_serializing_if = "is_default")]
    pub no_new_privileges: bool,
    /// Whether system calls are not filtered.
    #[serde(default, skip_serializing_if = "is_default")]
    pub seccomp_unconfined: bool,
    /// Template for the host name of each task, for services only.
    #[serde(default, skip_serializing_if = "is_default")]
    pub hostname_template: String,
    /// Whether the container uses the node's network namespace instead of networks, for services
    /// only.
    #[serde(default, skip_serializing_if = "is_default")]
    pub host_network: bool,
    /// Fixed addresses on the networks that contain them, for services only.
    #[serde(default, skip_serializing_if = "is_default")]
    pub addresses: Vec<IpAddr>,
    /// Name of the service whose network namespace the task shares, for services only.
    #[serde(default, skip_serializing_if = "is_default")]
    pub network_of: String,
    /// The service for which a task runs a one-off command. Unless it is detached, it runs only while
    /// a client is attached.
    #[serde(default, skip_serializing_if = "is_default")]
    pub one_off: Option<crate::id::ServiceId>,
    #[serde(default, skip_serializing_if = "is_default")]
    pub detached: Option<AfterExit>,
    /// The node finds the image by its name.
    #[serde(default, skip_serializing_if = "is_default")]
    pub by_name: bool,
    /// Command in front of `args`. Empty: the image's; one empty word: none.
    #[serde(default, skip_serializing_if = "is_default")]
    pub entrypoint: Vec<String>,
    /// Digest of the image's config, once the node has chosen the image.
    #[serde(default, skip_serializing_if = "is_default")]
    pub image_id: String,
    /// Size of /dev/shm in bytes; 0: 64 MiB.
    #[serde(default, skip_serializing_if = "is_default")]
    pub shm_size: u64,
    #[serde(default, skip_serializing_if = "is_default")]
    pub cgroup: CgroupOptions,
    #[serde(default, skip_serializing_if = "is_default")]
    pub log: LogConfig,
    #[serde(default, skip_serializing_if = "is_default")]
    pub pid: Namespace,
    #[serde(default, skip_serializing_if = "is_default")]
    pub ipc: Namespace,
    /// `all`, or names of GPUs in the node's CDI files.
    #[serde(default, skip_serializing_if = "is_default")]
    pub gpus: Vec<String>,
    #[serde(default, skip_serializing_if = "is_default")]
    pub oom_score_adj: i32,
    /// Whether nothing in /proc and /sys is hidden.
    #[serde(default, skip_serializing_if = "is_default")]
    pub system_paths_unconfined: bool,
    /// System call filter in Docker's JSON format; empty: the built-in one.
    #[serde(default, skip_serializing_if = "is_default")]
    pub seccomp_profile: String,
    /// Name of an AppArmor profile, or `unconfined`; empty: the node chooses.
    #[serde(default, skip_serializing_if = "is_default")]
    pub apparmor_profile: String,
    #[serde(default, skip_serializing_if = "is_default")]
    pub ulimits: Vec<Ulimit>,
    /// Devices of the host, `HOST[:CONTAINER[:rwm]]`, or CDI names.
    #[serde(default, skip_serializing_if = "is_default")]
    pub devices: Vec<String>,
    /// Additional groups of the main process, names or numbers.
    #[serde(default, skip_serializing_if = "is_default")]
    pub groups: Vec<String>,
}

/// Handling of the job of a detached one-off command after its end.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum AfterExit {
    Keep,
    Remove,
}

impl ContainerSpec {
    /// Returns whether the image has a name that may mean another one tomorrow, or on another node.
    pub fn needs_pin(&self) -> bool {
        self.by_name && !self.image.starts_with(super::OCI_LAYOUT)
    }

    /// Returns whether it writes files that outlast it, and that it shares with no other program. A new
    /// version may have converted them, so no rollback follows by itself.
    pub fn writes_data(&self) -> bool {
        self.mounts.iter().any(|mount| match mount {
            Mount::Volume { access, labels, .. } => {
                *access == super::Access::ReadWrite && !labels.contains_key(super::SHARED_LABEL)
            }
            Mount::Bind { access, source, .. } => {
                *access == super::Access::ReadWrite
                    && !crate::stack::ON_EVERY_HOST.contains(&source.as_str())
            }
            Mount::Tmpfs { .. } => false,
        })
    }

    /// Returns a spec with Docker's defaults for everything else.
    pub fn new(image: &str, args: &[&str]) -> Self {
        Self {
            image: image.to_owned(),
            image_pin: None,
            args: args.iter().map(|&arg| arg.to_owned()).collect(),
            stop_grace: STOP_GRACE,
            by_name: !image.starts_with(ROOTFS),
            ..Self::default()
        }
    }

    /// Returns the entrypoint followed by the arguments.
    pub fn command(&self) -> Vec<String> {
        // An empty word stands for no entrypoint.
        let entrypoint = self.entrypoint.iter().filter(|word| !word.is_empty());
        entrypoint.chain(&self.args).cloned().collect()
    }

    /// Returns the versions of the container's secrets and configs.
    pub fn secret_versions(&self) -> impl Iterator<Item = SecretVersion> {
        self.secrets.iter().filter_map(|usage| usage.version)
    }

    /// Validates every field.
    pub fn check(&self) -> Result<(), Invalid> {
        check_image(&self.image)?;
        self.image_pin.iter().try_for_each(|pin| pin.check())?;
        self.check_arguments()?;
        self.check_names()?;
        self.check_mounts()?;
        check_uses(&self.secrets, &self.mounts)?;
        check_label_count(&self.labels)?;
        if self.stop_grace > STOP_GRACE_MAX {
            let value = format!("{} s", self.stop_grace.as_secs());
            return Err(Invalid::new(Field::StopGracePeriod, value, "at most 24h"));
        }
        if (1..MEMORY_MIN).contains(&self.limits.memory) {
            let reason = format!("at least {MEMORY_MIN} bytes (6m)");
            return Err(Invalid::new(Field::LimitMemory, self.limits.memory, reason));
        }
        if !self.workdir.is_empty() && !self.workdir.starts_with('/') {
            return Err(Invalid::new(Field::Workdir, &self.workdir, "must be an absolute path"));
        }
        self.check_security()?;
        self.cgroup.check(self.limits)?;
        self.log.check()?;
        if !(-1000..=1000).contains(&self.oom_score_adj) {
            let reason = "must be from -1000 to 1000";
            return Err(Invalid::new(Field::OomScoreAdj, self.oom_score_adj, reason));
        }
        self.health.as_ref().map_or(Ok(()), Health::check)?;
        self.ulimits.iter().try_for_each(Ulimit::check)?;
        self.devices.iter().try_for_each(|device| check_host_device(device))
    }

    fn check_mounts(&self) -> Result<(), Invalid> {
        if self.mounts.len() > MOUNTS_MAX {
            let reason = format!("at most {MOUNTS_MAX}");
            let invalid = Invalid::new(Field::MountCount, self.mounts.len(), reason);
            return Err(invalid.hint("mount a directory that contains the files"));
        }
        self.mounts.iter().try_for_each(Mount::check)?;
        let mut seen = BTreeSet::new();
        match self.mounts.iter().map(Mount::target).find(|target| !seen.insert(*target)) {
            Some(target) => Err(Invalid::new(Field::MountTarget, target, "is mounted twice")),
            None => Ok(()),
        }
    }

    fn check_arguments(&self) -> Result<(), Invalid> {
        let cleared = self.entrypoint.iter().all(String::is_empty);
        if self.args.is_empty() && cleared && self.image.starts_with(ROOTFS) {
            return Err(Invalid::new(Field::Command, "", "a rootfs image has no default command")
                .hint("put the command after the image: IMAGE COMMAND [ARG...]"));
        }
        // Errors show no value of a variable, which may be a password.
        if let Some(pair) = self.env.iter().find(|pair| pair.contains('\0')) {
            let name = pair.split(['=', '\0']).next().unwrap_or_default();
            return Err(Invalid::new(Field::Env, name, "may not contain a NUL byte"));
        }
        let words = || self.entrypoint.iter().chain(&self.args);
        if let Some(word) = words().find(|word| word.contains('\0')) {
            return Err(Invalid::new(Field::Argument, word, "may not contain a NUL byte"));
        }
        let bytes: usize = words().chain(&self.env).map(String::len).sum();
        if bytes > ARGUMENT_BYTES_MAX {
            let reason = format!("at most {ARGUMENT_BYTES_MAX} bytes");
            return Err(Invalid::new(Field::ArgumentBytes, bytes, reason));
        }
        match self.env.iter().position(|pair| pair.is_empty() || pair.starts_with('=')) {
            Some(index) => {
                let reason = format!("must be KEY=VALUE, but variable {} has no name", index + 1);
                Err(Invalid::new(Field::Env, "", reason))
            }
            None => Ok(()),
        }
    }

    fn check_names(&self) -> Result<(), Invalid> {
        if !self.hostname.is_empty() {
            check_hostname(Field::Hostname, &self.hostname)?;
        }
        let mut hosts = self.hosts.iter().map(|(name, _)| name).chain(&self.host_gateway);
        hosts.try_for_each(|name| check_hostname(Field::Host, name))?;
        for domain in &self.dns_search {
            if domain != "." {
                check_hostname(Field::DnsSearch, domain)?;
            }
        }
        match self
            .dns_options
            .iter()
            .find(|option| option.is_empty() || !option.bytes().all(|byte| byte.is_ascii_graphic()))
        {
            Some(option) => Err(Invalid::new(Field::DnsOpt, option, "must be one printable word")),
            None => Ok(()),
        }
    }
}

/// Rejects white space, because host names are written to files that others parse line by line.
fn check_hostname(field: Field, name: &str) -> Result<(), Invalid> {
    let fits = !name.is_empty() && name.len() <= HOSTNAME_MAX.max(253);
    let limit = if field == Field::Hostname { HOSTNAME_MAX } else { 253 };
    let clean = name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"_.-".contains(&byte));
    if fits && clean && name.len() <= limit && !name.starts_with(['-', '.']) {
        Ok(())
    } else {
        let reason = format!("must be a host name of at most {limit} characters");
        Err(Invalid::new(field, name, reason))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::spec::HealthTest;

    fn probe(test: HealthTest) -> Health {
        let zero = Duration::ZERO;
        Health {
            test,
            interval: zero,
            timeout: zero,
            start_period: zero,
            start_interval: zero,
            retries: 0,
        }
    }

    #[test]
    fn images_by_name_bring_their_own_command() {
        for image in
            ["alpine", "nginx:1.27", "LOCALHOST/a", "r.example:5000/a/b_c:V1", "oci:./dir:x"]
        {
            assert_eq!(ContainerSpec::new(image, &[]).check(), Ok(()), "{image}");
        }
    }

    #[test]
    fn bad_values_are_named() {
        let good = || ContainerSpec::new("rootfs:/srv", &["sh"]);
        assert_eq!(good().check(), Ok(()));
        let cases: &[(Field, fn(&mut ContainerSpec))] = &[
            (Field::Image, |s| s.image = String::new()),
            (Field::Image, |s| s.image = "Alpine".into()),
            (Field::Image, |s| s.image = "rootfs:srv".into()),
            (Field::Image, |s| s.image = "rootfs:/srv/../etc".into()),
            (Field::Command, |s| s.args.clear()),
            (Field::Argument, |s| s.args.push("a\0b".into())),
            (Field::Env, |s| s.env.push("=x".into())),
            (Field::Hostname, |s| s.hostname = "a b".into()),
            (Field::Hostname, |s| s.hostname = "a".repeat(65)),
            (Field::Host, |s| s.hosts.push(("a\nb".into(), "::1".parse().unwrap()))),
            (Field::DnsSearch, |s| s.dns_search.push("a b".into())),
            (Field::DnsOpt, |s| s.dns_options.push("a b".into())),
            (Field::StopGracePeriod, |s| s.stop_grace = Duration::from_secs(86_401)),
            (Field::LimitMemory, |s| s.limits.memory = 1),
            (Field::Workdir, |s| s.workdir = "tmp".into()),
            (Field::User, |s| s.user = "a b".into()),
            (Field::StopSignal, |s| s.stop_signal = Some(65)),
            (Field::StopSignal, |s| s.stop_signal = Some(0)),
            (Field::CapAdd, |s| s.cap_add.push("NET".into())),
            (Field::CapDrop, |s| s.cap_drop.push("NET".into())),
            (Field::Sysctl, |s| drop(s.sysctls.insert("vm.swappiness".into(), "1".into()))),
            (Field::HealthCmd, |s| s.health = Some(probe(HealthTest::Exec(vec![])))),
            (Field::HealthCmd, |s| s.health = Some(probe(HealthTest::Shell(String::new())))),
            (Field::HealthInterval, |s| {
                let interval = Duration::from_micros(999);
                s.health = Some(Health { interval, ..probe(HealthTest::Off) });
            }),
            (Field::HealthTimeout, |s| {
                let timeout = Duration::from_secs(86_401);
                s.health = Some(Health { timeout, ..probe(HealthTest::Off) });
            }),
            (Field::MountTarget, |s| {
                let twice = Mount::Tmpfs {
                    target: "/t".into(),
                    size: None,
                    mode: None,
                    options: Vec::new(),
                };
                s.mounts = vec![twice.clone(), twice];
            }),
            (Field::TmpfsSize, |s| {
                s.mounts.push(Mount::Tmpfs {
                    target: "/t".into(),
                    size: Some(0),
                    mode: None,
                    options: Vec::new(),
                });
            }),
            (Field::TmpfsMode, |s| {
                s.mounts.push(Mount::Tmpfs {
                    target: "/t".into(),
                    size: None,
                    mode: Some(0o10000),
                    options: Vec::new(),
                });
            }),
            (Field::MountTarget, |s| {
                s.mounts.push(Mount::Tmpfs {
                    target: "/".into(),
                    size: None,
                    mode: None,
                    options: Vec::new(),
                })
            }),
            (Field::Ulimit, |s| s.ulimits.push(Ulimit { name: "files".into(), soft: 1, hard: 1 })),
            (Field::Ulimit, |s| s.ulimits.push(Ulimit { name: "nofile".into(), soft: 2, hard: 1 })),
            (Field::Device, |s| s.devices.push("dev/null".into())),
            (Field::Device, |s| s.devices.push("/dev/null:/dev/x:rx".into())),
        ];
        for (field, spoil) in cases {
            let mut spec = good();
            spoil(&mut spec);
            assert_eq!(spec.check().unwrap_err().field, *field);
        }
    }

    #[test]
    fn errors_show_no_passwords() {
        let spoilers: [fn(&mut ContainerSpec); 3] = [
            |s| s.env.push("=hunter2".into()),
            |s| s.env.push("KEY=hunter2\0".into()),
            |s| drop(s.log.options.insert("splunk-token".into(), "hunter2".into())),
        ];
        for spoil in spoilers {
            let mut spec = ContainerSpec::new("app", &[]);
            spoil(&mut spec);
            let error = spec.check().unwrap_err().to_string();
            assert!(!error.contains("hunter2"), "{error}");
        }
    }

    #[test]
    fn mounts_are_limited() {
        let mut spec = ContainerSpec::new("app", &[]);
        let tmpfs = |n| Mount::Tmpfs {
            target: format!("/{n}"),
            size: None,
            mode: None,
            options: Vec::new(),
        };
        spec.mounts.extend((0..MOUNTS_MAX).map(tmpfs));
        assert_eq!(spec.check(), Ok(()));
        spec.mounts.push(tmpfs(MOUNTS_MAX));
        assert_eq!(spec.check().unwrap_err().field, Field::MountCount);
    }
}
