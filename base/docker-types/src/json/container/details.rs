//! A container as `inspect` and the Engine API's list show it.

use jiff::Timestamp;
use weft_proto::v1;

use super::{
    is_stopped, mounts,
    settings::{Config, HostConfig, Limits, PortBinding},
    show,
};
use crate::{
    json::{endpoint::Endpoint, image::STORAGE_DRIVER},
    object::Labels,
    objects,
    read::Ordered,
    text::time::rfc3339,
};

objects! {
    pub struct Container {
        "Id" id: String,
        "Created" created: String,
        "Path" path: String,
        "Args" args: Vec<String>,
        "State" state: State,
        "Image" image: String,
        "ResolvConfPath" resolv_conf_path: String,
        "HostnamePath" hostname_path: String,
        "HostsPath" hosts_path: String,
        "LogPath" log_path: String,
        "Name" name: String,
        "RestartCount" restart_count: u32,
        "Driver" driver: &'static str,
        "Platform" platform: &'static str,
        "MountLabel" mount_label: &'static str,
        "ProcessLabel" process_label: &'static str,
        "AppArmorProfile" apparmor_profile: String,
        "ExecIDs" exec_ids: (),
        "GraphDriver" graph_driver: Storage,
        "HostConfig" host_config: HostConfig,
        "Mounts" mounts: Vec<MountPoint>,
        "Config" config: Config,
        "NetworkSettings" network_settings: NetworkSettings,
        /// Present if paths and process IDs refer to another host.
        "Node" node: Option<Node> [omitempty],
        "" size: Size [flatten],
    }

    pub struct State {
        "Status" status: String,
        "Running" running: bool,
        "Paused" paused: bool,
        "Restarting" restarting: bool,
        "OOMKilled" oom_killed: bool,
        "Dead" dead: bool,
        "Pid" pid: u32,
        "ExitCode" exit_code: i32,
        "Error" error: String,
        "StartedAt" started_at: String,
        "FinishedAt" finished_at: String,
        "Health" health: Option<Health> [omitempty],
    }

    pub struct Health {
        "Status" status: String,
        "FailingStreak" failing_streak: u32,
        "Log" log: Vec<Probe>,
    }

    pub struct Probe {
        "Start" start: String,
        "End" end: String,
        "ExitCode" exit_code: i32,
        "Output" output: String,
    }

    pub struct Storage {
        "Name" name: &'static str,
        "Data" data: (),
    }

    pub struct MountPoint {
        "Type" kind: String,
        /// The name of a volume, until the caller has looked up its directory.
        "Source" source: String,
        "Destination" destination: String,
        "Mode" mode: &'static str,
        "RW" writable: bool,
        "Propagation" propagation: String,
        "Name" volume: Option<String> [omitempty],
        "Driver" driver: String [omitempty],
    }

    pub struct NetworkSettings {
        "SandboxID" sandbox_id: String,
        "SandboxKey" sandbox_key: String,
        "Ports" ports: Ordered<Option<Vec<PortBinding>>>,
        "Networks" networks: Ordered<Endpoint>,
        /// From here on, the endpoint in the default bridge, for old scripts.
        "EndpointID" endpoint_id: String,
        "Gateway" gateway: String,
        "GlobalIPv6Address" address6: String,
        "GlobalIPv6PrefixLen" prefix_len6: u8,
        "IPAddress" address: String,
        "IPPrefixLen" prefix_len: u8,
        "IPv6Gateway" gateway6: String,
        "MacAddress" mac_address: String,
    }

    pub struct Node {
        "ID" id: String,
        "Name" name: String,
    }

    /// Sizes in bytes, if they were measured.
    pub struct Size {
        "SizeRw" own: Option<u64> [omitempty],
        "SizeRootFs" with_image: Option<u64> [omitempty],
    }

    /// An entry of a list.
    pub struct Summary {
        "Id" id: String,
        "Names" names: [String; 1],
        "Image" image: String,
        "ImageID" image_id: String,
        "Command" command: String,
        "Created" created: i64,
        "Ports" ports: Vec<Port>,
        "Labels" labels: Labels,
        "State" state: String,
        "Status" status: String,
        "HostConfig" host_config: NetworkMode,
        "NetworkSettings" network_settings: Networks,
        "Mounts" mounts: Vec<MountPoint>,
        "" size: Size [flatten],
    }

    pub struct Port {
        "IP" ip: Option<String> [omitempty],
        "PrivatePort" private: u32,
        "PublicPort" public: Option<u32> [omitempty],
        "Type" protocol: String,
    }

    pub struct NetworkMode {
        "NetworkMode" network_mode: String,
    }

    pub struct Networks {
        "Networks" networks: Ordered<Endpoint>,
    }
}

impl Container {
    pub fn new(container: &v1::Container) -> Self {
        let (config, host_config) = settings(container);
        let (id, name) = (container.node_id.clone(), container.node_hostname.clone());
        let image =
            if container.image_id.is_empty() { &container.image } else { &container.image_id };
        Self {
            id: container.id.clone(),
            created: rfc3339(container.created_at.as_ref()),
            path: container.args.first().cloned().unwrap_or_default(),
            args: container.args.iter().skip(1).cloned().collect(),
            state: state(container),
            image: image.clone(),
            resolv_conf_path: container.resolv_conf_path.clone(),
            hostname_path: container.hostname_path.clone(),
            hosts_path: container.hosts_path.clone(),
            log_path: container.log_path.clone(),
            name: format!("/{}", container.name),
            restart_count: container.restart_count,
            driver: STORAGE_DRIVER,
            platform: "linux",
            apparmor_profile: container.apparmor_profile.clone(),
            graph_driver: Storage { name: STORAGE_DRIVER, data: () },
            host_config,
            mounts: mounts(container).iter().map(mount_point).collect(),
            config,
            network_settings: network_settings(container),
            node: (!id.is_empty()).then_some(Node { id, name }),
            ..Self::default()
        }
    }
}

impl Summary {
    pub fn new(container: &v1::Container, now: Timestamp) -> Self {
        let details = Container::new(container);
        Self {
            id: details.id,
            names: [details.name],
            image: details.config.image,
            image_id: details.image,
            command: container.args.join(" "),
            created: container.created_at.map_or(0, |time| time.seconds),
            ports: if is_stopped(container) { Vec::new() } else { ports(container) },
            labels: details.config.labels,
            state: details.state.status,
            status: super::status(container, now),
            host_config: NetworkMode { network_mode: details.host_config.network_mode },
            network_settings: Networks { networks: details.network_settings.networks },
            mounts: details.mounts,
            size: details.size,
        }
    }
}

/// Returns the settings with what the image and the node have added.
fn settings(container: &v1::Container) -> (Config, HostConfig) {
    let run = container.run.as_ref();
    // Before the runtime has the container, there is only the spec that was asked for.
    let spec = container.spec.clone().or_else(|| run?.container.clone()).unwrap_or_default();
    let cmd = container.args.strip_prefix(&spec.entrypoint[..]).unwrap_or(&container.args).to_vec();
    let (given, mut host) = show::settings(spec, run);
    let published = bindings(container).map(|(port, _)| port);
    let config = Config {
        hostname: container.hostname.clone(),
        user: container.user.clone(),
        volumes: show::anonymous_volumes(mounts(container), run),
        env: container.env.clone(),
        cmd,
        image: container.image.clone(),
        working_dir: container.workdir.clone(),
        labels: container.labels.clone(),
        exposed_ports: show::set(container.exposed.iter().cloned().chain(published)),
        ..given
    };
    host.limits = Limits::new(container.limits.unwrap_or_default());
    if host.network_mode.is_empty() {
        // Terraform replaces a container whose mode is not the one that it was created with.
        let given = run.and_then(|run| run.networks.first()).map(|it| &it.network);
        let first = given.or(container.networks.first().map(|it| &it.network_name));
        host.network_mode = first.map_or("none", String::as_str).into();
    }
    if run.is_none() {
        host.port_bindings = show::by_port(bindings(container));
    }
    (config, host)
}

fn state(container: &v1::Container) -> State {
    let probe = |probe: &v1::HealthProbe| Probe {
        start: rfc3339(probe.started_at.as_ref()),
        end: rfc3339(probe.finished_at.as_ref()),
        exit_code: probe.exit_code,
        output: probe.output.clone(),
    };
    let status = container.status.as_str();
    State {
        status: status.into(),
        running: matches!(status, "running" | "paused" | "restarting"),
        paused: status == "paused",
        restarting: status == "restarting",
        oom_killed: container.oom_killed,
        dead: status == "dead",
        pid: container.pid,
        exit_code: container.exit_code.unwrap_or(0),
        error: container.error.clone(),
        started_at: rfc3339(container.started_at.as_ref()),
        finished_at: rfc3339(container.finished_at.as_ref()),
        health: container.health.as_ref().map(|health| Health {
            status: health.status.clone(),
            failing_streak: health.failing_streak,
            log: health.log.iter().map(probe).collect(),
        }),
    }
}

fn mount_point(mount: &v1::Mount) -> MountPoint {
    let is_volume = mount.r#type == "volume";
    MountPoint {
        kind: mount.r#type.clone(),
        source: mount.source.clone(),
        destination: mount.target.clone(),
        mode: if mount.read_only { "ro" } else { "" },
        writable: !mount.read_only,
        propagation: match mount.propagation.as_str() {
            "" if mount.r#type == "bind" => "rprivate".into(),
            given => given.into(),
        },
        volume: is_volume.then(|| mount.source.clone()),
        driver: if is_volume { "local" } else { "" }.into(),
    }
}

/// Returns the published ports, each with its container port.
fn bindings(container: &v1::Container) -> impl Iterator<Item = (String, PortBinding)> {
    container.ports.iter().map(|port| {
        let (host_ip, host_port) = (port.host_ip.clone(), port.host_port.to_string());
        (format!("{}/{}", port.container_port, port.protocol), PortBinding { host_ip, host_port })
    })
}

fn network_settings(container: &v1::Container) -> NetworkSettings {
    let Ordered(published) = show::by_port(bindings(container));
    let is_published = |port: &String| published.binary_search_by(|(it, _)| it.cmp(port)).is_ok();
    let exposed = container.exposed.iter().filter(|port| !is_published(port));
    let ports = published.iter().map(|(port, bindings)| (port.clone(), Some(bindings.clone())));
    let networks = container.networks.iter().map(|it| (it.network_name.clone(), Endpoint::new(it)));
    let bridge = container.networks.iter().find(|network| network.network_name == "bridge");
    let bridge = bridge.map(Endpoint::new).unwrap_or_default();
    NetworkSettings {
        // A sandbox has the ID of its container.
        sandbox_id: if container.netns_path.is_empty() { "" } else { &container.id }.into(),
        sandbox_key: container.netns_path.clone(),
        ports: Ordered(ports.chain(exposed.map(|port| (port.clone(), None))).collect()),
        networks: Ordered(networks.collect()),
        endpoint_id: bridge.endpoint_id,
        gateway: bridge.gateway,
        address6: bridge.address6,
        prefix_len6: bridge.prefix_len6,
        address: bridge.address,
        prefix_len: bridge.prefix_len,
        gateway6: bridge.gateway6,
        mac_address: bridge.mac_address,
    }
}

fn ports(container: &v1::Container) -> Vec<Port> {
    let published = container.ports.iter().map(|port| Port {
        ip: Some(port.host_ip.clone()),
        private: port.container_port,
        public: Some(port.host_port),
        protocol: port.protocol.clone(),
    });
    let exposed = container.exposed.iter().filter_map(|port| {
        let (number, protocol) = port.split_once('/')?;
        let private = number.parse::<u16>().ok()?.into();
        Some(Port { ip: None, private, public: None, protocol: protocol.into() })
    });
    published.chain(exposed).collect()
}
