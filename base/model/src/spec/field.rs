//! The fields that an error can be about.

use std::fmt;

use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// Name of a field in messages.
enum Name<'a> {
    /// A setting: a flag of the command line, and a key without the dashes.
    Setting(&'a str),
    /// Anything else, which reads the same everywhere.
    Phrase(&'a str),
    /// An option of a network's driver.
    DriverOption(&'a str),
}

macro_rules! fields {
    ($($field:ident: $kind:ident($name:literal),)*) => {
        /// The part of a request that is [`Invalid`](super::Invalid).
        ///
        /// `Display` gives the name in messages, which is also the stored form. Stack files show
        /// [`Field::key`], and the API adds a path (`weft_proto::convert::field`).
        #[derive(Clone, Debug, PartialEq, Eq)]
        pub enum Field {
            $($field,)*
            /// The option of a network's driver with this name.
            DriverOption(String),
            /// A field that only the release knows which has stored the error.
            Stored(String),
        }

        impl Field {
            /// All fields with a fixed name.
            pub const ALL: &[Self] = &[$(Self::$field),*];

            fn name(&self) -> Name<'_> {
                match self {
                    $(Self::$field => Name::$kind($name),)*
                    Self::DriverOption(name) => Name::DriverOption(name),
                    Self::Stored(name) => Name::Phrase(name),
                }
            }
        }
    };
}

fields! {
    // Names and labels
    Name: Setting("name"),
    ContainerName: Phrase("container name"),
    ServiceName: Phrase("service name"),
    NetworkName: Phrase("network name"),
    SecretName: Phrase("secret name"),
    ConfigName: Phrase("config name"),
    PolicyName: Phrase("policy name"),
    ContextName: Phrase("context name"),
    VolumeName: Phrase("volume name"),
    NodeName: Phrase("node name"),
    Label: Phrase("label"),
    LabelCount: Phrase("labels"),
    // Containers
    Image: Phrase("image"),
    ImagePin: Phrase("image pin"),
    Command: Phrase("command"),
    Argument: Phrase("argument"),
    ArgumentBytes: Phrase("arguments and environment"),
    ExpandedBytes: Phrase("arguments, environment and mounts"),
    Env: Setting("env"),
    Hostname: Setting("hostname"),
    Workdir: Setting("workdir"),
    User: Setting("user"),
    Host: Setting("host"),
    AddHost: Setting("add-host"),
    Dns: Setting("dns"),
    DnsSearch: Setting("dns-search"),
    DnsOpt: Setting("dns-opt"),
    StopGracePeriod: Setting("stop-grace-period"),
    StopTimeout: Setting("stop-timeout"),
    StopSignal: Setting("stop-signal"),
    LimitMemory: Setting("limit-memory"),
    Memory: Setting("memory"),
    MemorySwap: Setting("memory-swap"),
    MemoryReservation: Setting("memory-reservation"),
    Cpus: Setting("cpus"),
    CpuShares: Setting("cpu-shares"),
    CpuQuota: Setting("cpu-quota"),
    CpuPeriod: Setting("cpu-period"),
    CpusetCpus: Setting("cpuset-cpus"),
    OomScoreAdj: Setting("oom-score-adj"),
    Ulimit: Setting("ulimit"),
    Device: Setting("device"),
    Gpus: Setting("gpus"),
    Pid: Setting("pid"),
    Ipc: Setting("ipc"),
    CapAdd: Setting("cap-add"),
    CapDrop: Setting("cap-drop"),
    Sysctl: Setting("sysctl"),
    SecurityOpt: Setting("security-opt"),
    SeccompProfileSize: Phrase("seccomp profile size"),
    ApparmorProfile: Phrase("AppArmor profile"),
    LogDriver: Setting("log-driver"),
    LogOpt: Setting("log-opt"),
    HealthCmd: Setting("health-cmd"),
    HealthInterval: Setting("health-interval"),
    HealthTimeout: Setting("health-timeout"),
    HealthStartPeriod: Setting("health-start-period"),
    HealthStartInterval: Setting("health-start-interval"),
    // Mounts, secrets and configs
    Mount: Setting("mount"),
    MountType: Setting("mount type"),
    MountSource: Setting("mount source"),
    MountTarget: Setting("mount target"),
    MountScope: Setting("mount scope"),
    MountSubpath: Setting("mount volume-subpath"),
    MountPropagation: Setting("mount bind-propagation"),
    TmpfsSize: Setting("mount tmpfs-size"),
    TmpfsMode: Setting("mount tmpfs-mode"),
    TmpfsOption: Phrase("tmpfs option"),
    MountCount: Phrase("number of mounts"),
    VolumeDriver: Phrase("volume driver"),
    VolumeOption: Phrase("volume option"),
    VolumesFrom: Setting("volumes-from"),
    Secret: Setting("secret"),
    Config: Setting("config"),
    SecretKind: Phrase("kind"),
    ContentSize: Phrase("content size"),
    Template: Phrase("template"),
    // Containers of one node
    Network: Setting("network"),
    NetworkAlias: Setting("network-alias"),
    Ip: Setting("ip"),
    Ip6: Setting("ip6"),
    MacAddress: Setting("mac-address"),
    Link: Setting("link"),
    LinkAlias: Setting("link alias"),
    Publish: Setting("publish"),
    Expose: Setting("expose"),
    Restart: Setting("restart"),
    AutoRemove: Setting("rm"),
    Alias: Setting("alias"),
    Interface: Phrase("interface"),
    LinkedContainers: Phrase("containers"),
    // Services
    Mode: Setting("mode"),
    Replicas: Setting("replicas"),
    ServiceAlias: Setting("network alias"),
    PublishedPort: Phrase("published port"),
    PublishedPortCount: Phrase("number of published ports"),
    DrainTimeout: Setting("drain-timeout"),
    NamedPort: Setting("named-port"),
    Route: Phrase("route"),
    PreferNear: Setting("prefer-near"),
    Accept: Setting("accept"),
    Grant: Phrase("grant"),
    AlertUrl: Phrase("URL"),
    AlertFormat: Setting("format"),
    TeamName: Phrase("name"),
    Egress: Setting("egress"),
    MaxErrorRatio: Setting("max-error-ratio"),
    JobTimeout: Setting("job-timeout"),
    MemberOf: Setting("member-of"),
    PrimaryCmd: Setting("primary-cmd"),
    PrimaryAlias: Setting("primary-alias"),
    EndpointMode: Setting("endpoint-mode"),
    RestartCondition: Setting("restart-condition"),
    RestartDelay: Setting("restart-delay"),
    RestartWindow: Setting("restart-window"),
    RestartMaxAttempts: Setting("restart-max-attempts"),
    Constraint: Phrase("constraint"),
    Schedule: Phrase("schedule"),
    TimeZone: Phrase("time zone"),
    PlacementPref: Setting("placement-pref"),
    RegistryAuth: Setting("with-registry-auth"),
    UpdateOrder: Setting("update-order"),
    UpdateFailureAction: Setting("update-failure-action"),
    UpdateDelay: Setting("update-delay"),
    UpdateMonitor: Setting("update-monitor"),
    UpdateMaxFailureRatio: Setting("update-max-failure-ratio"),
    RollbackOrder: Setting("rollback-order"),
    RollbackFailureAction: Setting("rollback-failure-action"),
    RollbackDelay: Setting("rollback-delay"),
    RollbackMonitor: Setting("rollback-monitor"),
    RollbackMaxFailureRatio: Setting("rollback-max-failure-ratio"),
    // Networks and policies
    PredefinedNetwork: Phrase("network"),
    Driver: Setting("driver"),
    Scope: Setting("scope"),
    Ingress: Setting("ingress"),
    Ipv6: Setting("ipv6"),
    Subnet: Setting("subnet"),
    IpRange: Setting("ip-range"),
    Gateway: Setting("gateway"),
    AuxAddress: Setting("aux-address"),
    IpamDriver: Setting("ipam-driver"),
    IpamOpt: Setting("ipam-opt"),
    OptionName: Phrase("option"),
    BridgeName: Phrase("bridge name"),
    PolicyFrom: Setting("from"),
    PolicyTo: Setting("to"),
    PolicyPort: Setting("port"),
    PolicyPortCount: Phrase("number of ports"),
    // Devices
    DeviceNetwork: Phrase("network of the device"),
    DeviceKey: Phrase("public key"),
    DeviceAllow: Setting("allow"),
    DeviceAllowCount: Phrase("number of allowed ports"),
    DeviceGateway: Phrase("gateway of the device"),
    DeviceEndpoint: Setting("endpoint"),
    DeviceLifetime: Setting("expires"),
    // Faults
    FaultSource: Phrase("source of the fault"),
    FaultTarget: Phrase("target of the fault"),
    FaultDirection: Phrase("direction of the fault"),
    FaultPort: Phrase("port of the fault"),
    FaultPortCount: Phrase("number of the fault's ports"),
    FaultEffect: Phrase("effect of the fault"),
    FaultReject: Setting("reject"),
    FaultDelay: Setting("delay"),
    FaultJitter: Setting("jitter"),
    FaultLoss: Setting("loss"),
    FaultRate: Setting("rate"),
    FaultDuration: Setting("for"),
    // The cluster
    DefaultAddrPool: Setting("default-addr-pool"),
    DefaultAddrPoolMaskLength: Setting("default-addr-pool-mask-length"),
    DataPathPort: Setting("data-path-port"),
    WireguardPort: Setting("wireguard-port"),
    KeyRotation: Setting("key-rotation"),
    CertExpiry: Setting("cert-expiry"),
    AcmeDirectory: Setting("acme-directory"),
    AcmeCa: Setting("acme-ca"),
    TrustedProxy: Setting("trusted-proxy"),
    ProxyProtocol: Setting("proxy-protocol"),
    DaemonGracePeriod: Setting("daemon-grace-period"),
    DownAfter: Setting("down-after"),
    SwarmTuning: Phrase("swarm tuning"),
    CaCert: Setting("ca-cert"),
    CaKey: Setting("ca-key"),
    Rotate: Setting("rotate"),
    Ttl: Setting("ttl"),
    Role: Phrase("role"),
    Availability: Setting("availability"),
    // Descriptions of nodes
    AdvertiseAddr: Setting("advertise-addr"),
    DataPathAddr: Setting("data-path-addr"),
    PrivateAddress: Phrase("private address"),
    PrivateDataPathAddress: Phrase("private data path address"),
    Os: Phrase("os"),
    Architecture: Phrase("architecture"),
    EngineVersion: Phrase("engine version"),
    Machine: Phrase("machine"),
    UsedPrefix: Phrase("used prefix"),
    UsedPrefixCount: Phrase("used prefixes"),
    WideRoute: Phrase("wide route"),
    CertificateRoot: Phrase("root of the certificate"),
    TrustedRoot: Phrase("trusted root"),
    Firewall: Phrase("firewall"),
    UnavailablePort: Phrase("unavailable port"),
    WireguardKeys: Phrase("WireGuard keys"),
    WireguardGeneration: Phrase("generation of a WireGuard key"),
    WireguardLanes: Phrase("WireGuard lanes"),
    WireguardReason: Phrase("reason of the engine"),
    // Arguments of calls
    RequestId: Phrase("request id"),
    UpdateMask: Phrase("update_mask"),
    SchemaLevel: Phrase("schema_level"),
    PageToken: Phrase("page_token"),
    WatchedObjects: Phrase("objects"),
    Filter: Setting("filter"),
    Grace: Phrase("grace"),
    Remaining: Phrase("remaining"),
    TracedPort: Phrase("port"),
    PluginSetting: Phrase("setting"),
}

impl Field {
    /// Returns the option of a network's driver with this name.
    pub fn option(name: &str) -> Self {
        Self::DriverOption(name.to_owned())
    }

    /// Returns the name in messages about a file, where a setting is not a flag.
    pub fn key(&self) -> String {
        match self.name() {
            Name::Setting(name) | Name::Phrase(name) => name.to_owned(),
            Name::DriverOption(_) => self.to_string(),
        }
    }
}

impl fmt::Display for Field {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.name() {
            Name::Setting(name) => write!(f, "--{name}"),
            Name::Phrase(name) => f.write_str(name),
            Name::DriverOption(name) => write!(f, "option {name}"),
        }
    }
}

/// The state keeps the results of requests, and other releases show the stored name to users.
impl Serialize for Field {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

impl<'de> Deserialize<'de> for Field {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let name = String::deserialize(deserializer)?;
        let known = Self::ALL.iter().find(|field| field.to_string() == name).cloned();
        let option = name.strip_prefix("option ").map(Self::option);
        Ok(known.or(option).unwrap_or(Self::Stored(name)))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json, to_value};

    use super::*;

    #[test]
    fn fields_are_stored_by_the_names_that_earlier_releases_show() {
        for (field, name) in [
            (Field::MacAddress, "--mac-address"),
            (Field::BridgeName, "bridge name"),
            (Field::option("parent"), "option parent"),
            (Field::Stored("--later".into()), "--later"),
        ] {
            assert_eq!(to_value(&field).unwrap(), json!(name));
            assert_eq!(from_value::<Field>(json!(name)).unwrap(), field);
        }
    }

    #[test]
    fn no_two_fields_share_a_name() {
        for field in Field::ALL {
            assert_eq!(from_value::<Field>(to_value(field).unwrap()).unwrap(), *field);
        }
    }
}
