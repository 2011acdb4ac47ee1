//! Paths of the fields that errors are about, for `google.rpc.BadRequest`.

use weft_model::spec::Field;

/// Returns the path of a field in its request.
pub(super) fn path(field: &Field) -> String {
    use Field as F;
    let path = match field {
        F::Name
        | F::ContainerName
        | F::ServiceName
        | F::NetworkName
        | F::SecretName
        | F::ConfigName => "spec.name",
        F::Label | F::LabelCount => "spec.labels",
        F::Image => "spec.container.image",
        F::Command | F::Argument | F::ArgumentBytes => "spec.container.args",
        F::Env => "spec.container.env",
        F::Hostname => "spec.container.hostname",
        F::Workdir => "spec.container.workdir",
        F::User => "spec.container.user",
        F::Host | F::AddHost => "spec.container.hosts",
        F::Dns => "spec.container.dns",
        F::DnsSearch => "spec.container.dns_search",
        F::DnsOpt => "spec.container.dns_options",
        F::StopGracePeriod | F::StopTimeout => "spec.container.stop_grace_period",
        F::StopSignal => "spec.container.stop_signal",
        F::LimitMemory | F::Memory => "spec.container.limits.memory_bytes",
        F::MemorySwap => "spec.container.cgroup.memory_swap",
        F::MemoryReservation => "spec.container.cgroup.memory_reservation",
        F::CpuShares => "spec.container.cgroup.cpu_shares",
        F::CpuQuota => "spec.container.cgroup.cpu_quota",
        F::CpuPeriod => "spec.container.cgroup.cpu_period",
        F::CpusetCpus => "spec.container.cgroup.cpuset_cpus",
        F::Pid => "spec.container.pid_mode",
        F::Ipc => "spec.container.ipc_mode",
        F::CapAdd => "spec.container.cap_add",
        F::CapDrop => "spec.container.cap_drop",
        F::Sysctl => "spec.container.sysctls",
        F::LogDriver => "spec.container.log.driver",
        F::LogOpt => "spec.container.log.options",
        F::HealthCmd => "spec.container.health.test",
        F::HealthInterval => "spec.container.health.interval",
        F::HealthTimeout => "spec.container.health.timeout",
        F::HealthStartPeriod => "spec.container.health.start_period",
        F::HealthStartInterval => "spec.container.health.start_interval",
        F::Mount => "spec.container.mounts",
        F::MountType => "spec.container.mounts.type",
        F::MountSource => "spec.container.mounts.source",
        F::MountTarget => "spec.container.mounts.target",
        F::TmpfsSize => "spec.container.mounts.tmpfs_size",
        F::TmpfsMode => "spec.container.mounts.tmpfs_mode",
        F::Secret => "spec.container.secrets",
        F::Config => "spec.container.configs",
        F::ContentSize | F::Template => "spec.data",
        F::Network => "spec.networks",
        F::NetworkAlias | F::ServiceAlias => "spec.networks.aliases",
        F::Ip | F::Ip6 => "spec.networks.addresses",
        F::MacAddress => "spec.networks.mac_address",
        F::Link | F::LinkAlias => "spec.links",
        F::Publish => "spec.publish",
        F::Expose => "spec.expose",
        F::Restart => "spec.restart",
        F::Mode => "spec.mode",
        F::Replicas => "spec.mode.replicated.replicas",
        F::PublishedPort | F::PublishedPortCount => "spec.ports",
        F::DrainTimeout => "spec.drain_timeout",
        F::NamedPort => "spec.named_ports",
        F::Route => "spec.routes",
        F::AcmeDirectory => "acme_directory",
        F::AcmeCa => "acme_ca",
        F::MaxErrorRatio => "spec.max_error_ratio",
        F::JobTimeout => "spec.job_timeout",
        F::MemberOf => "spec.member_of",
        F::PrimaryCmd => "spec.primary_check",
        F::PrimaryAlias => "spec.primary_alias",
        F::TrustedProxy => "trusted_proxies",
        F::ProxyProtocol => "proxy_protocol",
        F::Grant => "grant",
        F::AlertUrl => "url",
        F::AlertFormat => "format",
        F::TeamName => "name",
        F::Accept => "spec.rules.accept",
        F::Egress => "spec.rules.egress",
        F::PreferNear => "spec.prefer_near",
        F::DownAfter => "spec.down_after",
        F::EndpointMode => "spec.endpoint_mode",
        F::RestartCondition => "spec.restart.condition",
        F::RestartDelay => "spec.restart.delay",
        F::RestartWindow => "spec.restart.window",
        F::RestartMaxAttempts => "spec.restart.max_attempts",
        F::Constraint => "spec.placement.constraints",
        F::Schedule => "spec.schedule.cron",
        F::TimeZone => "spec.schedule.time_zone",
        F::PlacementPref => "spec.placement.preferences",
        F::UpdateOrder => "spec.update.order",
        F::UpdateFailureAction => "spec.update.failure_action",
        F::UpdateDelay => "spec.update.delay",
        F::UpdateMonitor => "spec.update.monitor",
        F::UpdateMaxFailureRatio => "spec.update.max_failure_ratio",
        F::RollbackOrder => "spec.rollback.order",
        F::RollbackFailureAction => "spec.rollback.failure_action",
        F::RollbackDelay => "spec.rollback.delay",
        F::RollbackMonitor => "spec.rollback.monitor",
        F::RollbackMaxFailureRatio => "spec.rollback.max_failure_ratio",
        F::Driver => "spec.driver",
        F::Scope => "spec.scope",
        F::Ingress => "spec.ingress",
        F::Subnet => "spec.ipam.subnet",
        F::IpRange => "spec.ipam.ip_range",
        F::Gateway => "spec.ipam.gateway",
        F::AuxAddress => "spec.ipam.aux_addresses",
        F::OptionName | F::DriverOption(_) => "spec.options",
        F::DeviceNetwork => "spec.network",
        F::DeviceKey => "spec.public_key",
        F::DeviceAllow | F::DeviceAllowCount => "spec.allow",
        F::DeviceGateway => "spec.gateway",
        F::DeviceEndpoint => "spec.endpoint",
        F::DeviceLifetime => "lifetime",
        F::FaultSource => "spec.sources",
        F::FaultTarget => "spec.targets",
        F::FaultDirection => "spec.direction",
        F::FaultPort | F::FaultPortCount => "spec.ports",
        F::FaultEffect => "spec.partition",
        F::FaultReject => "spec.reject",
        F::FaultDelay => "spec.delay",
        F::FaultJitter => "spec.jitter",
        F::FaultLoss => "spec.loss_percent",
        F::FaultRate => "spec.rate_bits_per_second",
        F::FaultDuration => "duration",
        F::DefaultAddrPool => "default_addr_pools",
        // Programs know these by their keys.
        F::PolicyName
        | F::ContextName
        | F::VolumeName
        | F::NodeName
        | F::ImagePin
        | F::ExpandedBytes
        | F::Cpus
        | F::OomScoreAdj
        | F::Ulimit
        | F::Device
        | F::Gpus
        | F::SecurityOpt
        | F::SeccompProfileSize
        | F::ApparmorProfile
        | F::MountScope
        | F::MountSubpath
        | F::MountPropagation
        | F::TmpfsOption
        | F::MountCount
        | F::VolumeDriver
        | F::VolumeOption
        | F::VolumesFrom
        | F::SecretKind
        | F::AutoRemove
        | F::Alias
        | F::Interface
        | F::LinkedContainers
        | F::RegistryAuth
        | F::PredefinedNetwork
        | F::Ipv6
        | F::IpamDriver
        | F::IpamOpt
        | F::BridgeName
        | F::PolicyFrom
        | F::PolicyTo
        | F::PolicyPort
        | F::PolicyPortCount
        | F::DefaultAddrPoolMaskLength
        | F::DataPathPort
        | F::WireguardPort
        | F::KeyRotation
        | F::CertExpiry
        | F::DaemonGracePeriod
        | F::SwarmTuning
        | F::CaCert
        | F::CaKey
        | F::Rotate
        | F::Ttl
        | F::Role
        | F::Availability
        | F::AdvertiseAddr
        | F::DataPathAddr
        | F::PrivateAddress
        | F::PrivateDataPathAddress
        | F::Os
        | F::Architecture
        | F::EngineVersion
        | F::Machine
        | F::UsedPrefix
        | F::UsedPrefixCount
        | F::WideRoute
        | F::CertificateRoot
        | F::TrustedRoot
        | F::Firewall
        | F::UnavailablePort
        | F::WireguardKeys
        | F::WireguardGeneration
        | F::WireguardLanes
        | F::WireguardReason
        | F::RequestId
        | F::UpdateMask
        | F::SchemaLevel
        | F::PageToken
        | F::WatchedObjects
        | F::Filter
        | F::Grace
        | F::Remaining
        | F::TracedPort
        | F::PluginSetting
        | F::Stored(_) => return field.key().replace(['-', ' '], "_"),
    };
    path.to_owned()
}

#[cfg(test)]
mod tests {
    use prost_reflect::MessageDescriptor;

    use super::{super::mask::POOL, *};

    fn leads(message: &MessageDescriptor, path: &str) -> bool {
        let (name, rest) = path.split_once('.').unwrap_or((path, ""));
        let Some(field) = message.get_field_by_name(name) else { return false };
        rest.is_empty() || field.kind().as_message().is_some_and(|inner| leads(inner, rest))
    }

    #[test]
    fn every_path_is_a_field_of_a_request() {
        let requests = || POOL.all_messages().filter(|message| message.name().ends_with("Request"));
        let is_nested = |field: &&Field| path(field).contains('.');
        let top = [
            Field::DefaultAddrPool,
            Field::CertExpiry,
            Field::Ttl,
            Field::Availability,
            Field::Role,
            Field::PageToken,
            Field::RequestId,
        ];
        for field in Field::ALL.iter().filter(is_nested).chain(&top) {
            let path = path(field);
            assert!(requests().any(|request| leads(&request, &path)), "{field}: {path}");
        }
    }
}
