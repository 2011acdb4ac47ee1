//! Configuration of the daemon: flags take precedence over the file.

mod containers;
mod file;
mod network;
mod origin;

use std::{
    fs,
    io::IsTerminal as _,
    net::SocketAddr,
    os::unix::{ffi::OsStringExt, fs::PermissionsExt as _},
    path::{Path, PathBuf},
};

use anyhow::Context as _;
use file::{File, load, parse, place, read};
use network::{network, parsed};
use tracing_subscriber::EnvFilter;
use weft_docker_types::values;
use weft_model::WireguardBackend;
use weft_worker::{
    images,
    local::AddressPool,
    network::{
        defaults::{DEFAULT_BRIDGE, Defaults},
        tunnel::WireguardConfig,
    },
};

use crate::args::{DaemonArgs, DockerApi, LogFormat, NetworkDefaults, WireguardKind};

/// Default directories.
pub const STATE_DIR: &str = "/var/lib/weft";
pub const RUN_DIR: &str = "/run/weft";
/// Environment variable with the number of WireGuard lanes between two nodes, for benchmarks.
const LANES: &str = "WEFT_WIREGUARD_LANES";
/// Default listen address, for IPv4 and IPv6.
const LISTEN: &str = "[::]:2377";

#[derive(Debug, Clone)]
pub struct Settings {
    /// State directory, kept across reboots.
    pub state_dir: PathBuf,
    /// Directory for sockets and runtime state.
    pub run_dir: PathBuf,
    /// Node name, if it is not the hostname.
    pub node_name: Option<String>,
    pub labels: std::collections::BTreeMap<String, String>,
    /// Listen address for nodes and clients.
    pub listen: SocketAddr,
    /// Further port for nodes, on the same address.
    pub extra_port: Option<u16>,
    /// Listen address for the web page, if enabled.
    pub web: Option<SocketAddr>,
    /// Listen address for metrics, if enabled.
    pub metrics: Option<SocketAddr>,
    /// Sockets for Docker's clients.
    pub docker: DockerApi,
    /// Defaults for new networks and containers of this node.
    pub network: NetworkDefaults,
    pub containers: weft_worker::runtime::Defaults,
    /// WireGuard implementation for encrypted overlay networks.
    pub wireguard: WireguardConfig,
    /// How image registries are reached.
    pub registries: images::Settings,
    /// Use of the disk, in percent, above which unused images are removed.
    pub image_gc_threshold: u8,
    /// Only the migration of a state directory reads it.
    pub compatibility: Option<String>,
    log_level: String,
    log_json: bool,
}

impl Settings {
    /// Reads the configuration file, applies the flags, and creates the directories.
    pub fn new(args: DaemonArgs) -> anyhow::Result<Self> {
        let (path, text) = load(args.config.as_deref())?;
        let merge = |file| Self::merge(args.clone(), file);
        let settings =
            merge(parse(&text).with_context(|| place(path))?).map_err(
                |error| match origin::line(&text, &error, merge) {
                    Some(line) => error.context(format!("line {line}")).context(place(path)),
                    None => error,
                },
            )?;
        for directory in [&settings.state_dir, &settings.run_dir] {
            create_private_dir(directory)
                .with_context(|| format!("cannot use directory {}", directory.display()))?;
        }
        Ok(Self {
            state_dir: fs::canonicalize(&settings.state_dir)?,
            run_dir: fs::canonicalize(&settings.run_dir)?,
            ..settings
        })
    }

    /// Applies the flags to the keys of the file and validates the result.
    fn merge(args: DaemonArgs, file: File) -> anyhow::Result<Self> {
        let network = network(&args.network, &file)?;
        let settings = Self {
            containers: containers::defaults(args.containers, &file)?,
            state_dir: args.state_dir.or(file.state_dir).unwrap_or_else(|| STATE_DIR.into()),
            run_dir: args.run_dir.or(file.run_dir).unwrap_or_else(|| RUN_DIR.into()),
            node_name: args.node_name.or(file.node_name),
            labels: given(args.label, file.label)
                .iter()
                .map(|text| parsed("label", text, values::label))
                .collect::<Result<_, _>>()?,
            listen: match args.listen_addr.or(file.listen_addr) {
                Some(listen) => listen,
                None => LISTEN.parse().context("the default listen address")?,
            },
            extra_port: args.extra_port.or(file.extra_port),
            web: args.web_addr.or(file.web_addr),
            metrics: args.metrics_addr.or(file.metrics_addr),
            docker: DockerApi {
                docker_socket: args.docker.docker_socket.or(file.docker_socket),
                docker_group: args.docker.docker_group.or(file.docker_group),
                docker_read_socket: args.docker.docker_read_socket.or(file.docker_read_socket),
                docker_read_group: args.docker.docker_read_group.or(file.docker_read_group),
            },
            network,
            wireguard: wireguard(args.wireguard, file.wireguard.as_deref())?,
            registries: images::Settings {
                insecure: given(args.insecure_registry, file.insecure_registry),
                mirrors: given(args.registry_mirror, file.registry_mirror),
                ..images::Settings::default()
            }
            .checked()?,
            image_gc_threshold: gc_threshold(args.image_gc_threshold.or(file.image_gc_threshold))?,
            compatibility: args.compatibility.or(file.compatibility),
            log_level: args.log_level.or(file.log_level).unwrap_or_else(|| "info".to_owned()),
            log_json: match (args.log_format, file.log_format.as_deref()) {
                (Some(LogFormat::Json), _) | (None, Some("json")) => true,
                (Some(LogFormat::Text), _) | (None, None | Some("text")) => false,
                (None, Some(other)) => anyhow::bail!("log-format {other:?}: must be text or json"),
            },
        };
        let name = settings.node_name.as_deref().unwrap_or("n");
        let clean = name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"_.-".contains(&byte));
        anyhow::ensure!(
            clean && !name.is_empty() && name.len() <= 64,
            "node name {name:?}: must be 1 to 64 letters, digits, dots, dashes or underscores"
        );
        if let Some(port) = settings.extra_port {
            anyhow::ensure!(
                port != 0 && port != settings.listen.port(),
                "extra-port {port}: must be 1 to 65535, and not the port of listen-addr"
            );
        }
        settings.filter()?;
        Ok(settings)
    }

    fn filter(&self) -> anyhow::Result<EnvFilter> {
        EnvFilter::try_new(log_filter(&self.log_level))
            .with_context(|| format!("log level {:?}", self.log_level))
    }

    /// Returns the worker's defaults for local networks and containers.
    pub fn defaults(&self) -> Defaults {
        let (network, plain) = (&self.network, Defaults::default());
        let pools = network.default_address_pool.iter();
        Defaults {
            bridge: network.bridge.clone().filter(|bridge| bridge != DEFAULT_BRIDGE),
            bip: network.bip,
            fixed_cidr: network.fixed_cidr,
            mtu: network.mtu,
            icc: network.icc.unwrap_or(plain.icc),
            ip: network.ip,
            ip_forward: network.ip_forward.unwrap_or(plain.ip_forward),
            forward_all: network.ip_forward_no_drop.unwrap_or(plain.forward_all),
            overlay_routes: network.overlay_routes.unwrap_or(plain.overlay_routes),
            nftables: network.nftables.unwrap_or(plain.nftables),
            flows: network.flows.unwrap_or(plain.flows),
            preload_vips: network.preload_vips.unwrap_or(plain.preload_vips),
            dns: network.dns.clone(),
            dns_search: network.dns_search.clone(),
            dns_options: network.dns_opt.clone(),
            pools: pools.map(|pool| AddressPool { base: pool.base, size: pool.size }).collect(),
            respects_firewall: network
                .publish_respects_host_firewall
                .unwrap_or(plain.respects_firewall),
        }
    }

    /// Returns the path of the API socket.
    pub fn socket(&self) -> PathBuf {
        socket(&self.run_dir)
    }

    /// Returns the command line of this process.
    pub fn arguments(&self) -> Vec<Vec<u8>> {
        std::env::args_os().map(OsStringExt::into_vec).collect()
    }

    /// Starts logging to standard error.
    pub fn start_log(&self) -> anyhow::Result<()> {
        let log = tracing_subscriber::fmt()
            .with_env_filter(self.filter()?)
            .with_ansi(std::io::stderr().is_terminal())
            .with_writer(std::io::stderr);
        let started = if self.log_json { log.json().try_init() } else { log.try_init() };
        started.map_err(|error| anyhow::anyhow!("cannot start the log: {error}"))
    }

    /// Takes what neither a flag nor the file sets from the defaults in the state directory.
    pub fn add_stored_defaults(&mut self) -> anyhow::Result<()> {
        let path = self.state_dir.join(weft_migrations::files::DEFAULTS);
        if path.exists() {
            self.network = network(&self.network, &read(Some(&path))?)?;
            tracing::info!(file = %path.display(), "using the defaults that a migration has set");
        }
        Ok(())
    }
}

fn gc_threshold(given: Option<u8>) -> anyhow::Result<u8> {
    let percent = given.unwrap_or(images::GC_THRESHOLD);
    anyhow::ensure!(
        (1..=100).contains(&percent),
        "image-gc-threshold {percent}: must be 1 to 100; with 100 no image is removed"
    );
    Ok(percent)
}

/// Returns the values of a flag, or else those of the file.
fn given(flag: Vec<String>, key: Vec<String>) -> Vec<String> {
    if flag.is_empty() { key } else { flag }
}

/// Returns the path of the API socket in a run directory.
pub fn socket(run_dir: &Path) -> PathBuf {
    run_dir.join("weft.sock")
}

/// Returns the configured state and run directories without creating them.
pub fn directories(args: &DaemonArgs) -> anyhow::Result<(PathBuf, PathBuf)> {
    let file = read(args.config.as_deref())?;
    let state_dir = args.state_dir.clone().or(file.state_dir);
    let run_dir = args.run_dir.clone().or(file.run_dir);
    Ok((state_dir.unwrap_or_else(|| STATE_DIR.into()), run_dir.unwrap_or_else(|| RUN_DIR.into())))
}

/// A plain level applies to Weft only; libraries log errors. Targets match by prefix.
fn log_filter(level: &str) -> String {
    match level.bytes().all(|byte| byte.is_ascii_alphabetic()) {
        true => format!("error,weft={level}"),
        false => level.to_owned(),
    }
}

/// Returns the WireGuard settings from the flag or the file, and the number of lanes from the
/// environment.
fn wireguard(flag: Option<WireguardKind>, key: Option<&str>) -> anyhow::Result<WireguardConfig> {
    let engine = match (flag, key) {
        (Some(WireguardKind::Kernel), _) | (None, Some("kernel")) => Some(WireguardBackend::Kernel),
        (Some(WireguardKind::Userspace), _) | (None, Some("userspace")) => {
            Some(WireguardBackend::Userspace)
        }
        (None, None) => None,
        (None, Some(other)) => {
            anyhow::bail!("wireguard {other:?}: must be kernel or userspace")
        }
    };
    let lanes = std::env::var(LANES)
        .ok()
        .map(|text| text.parse().with_context(|| format!("environment variable {LANES}={text}")));
    Ok(WireguardConfig { engine, lanes: lanes.transpose()? })
}

/// Checks flags like [`Settings::new`] without a configuration file, and creates nothing.
pub fn check_flags(args: DaemonArgs) -> anyhow::Result<()> {
    Settings::merge(args, parse("")?).map(drop)
}

/// Checks a configuration file like [`Settings::new`], and returns its network defaults.
pub fn check_text(text: &str) -> anyhow::Result<NetworkDefaults> {
    let file = parse(text)?;
    containers::defaults(Default::default(), &file)?;
    wireguard(None, file.wireguard.as_deref())?;
    network(&NetworkDefaults::default(), &file)
}

/// Settings from the default configuration file, read without side effects.
#[derive(Debug, Clone)]
pub struct FileSettings {
    /// State directory, kept across reboots.
    pub state_dir: PathBuf,
    /// Directory for sockets and runtime state.
    pub run_dir: PathBuf,
    /// Listen address for nodes and clients.
    pub listen: SocketAddr,
    /// Whether the daemon adds nftables rules to the host.
    pub nftables: bool,
    /// Whether the daemon enables IP forwarding.
    pub ip_forward: bool,
    /// Whether that includes packets between the host's own links.
    pub forward_all: bool,
}

/// Reads the default configuration file.
pub fn file_settings() -> anyhow::Result<FileSettings> {
    let (file, plain) = (read(None)?, Defaults::default());
    Ok(FileSettings {
        state_dir: file.state_dir.unwrap_or_else(|| STATE_DIR.into()),
        run_dir: file.run_dir.unwrap_or_else(|| RUN_DIR.into()),
        listen: match file.listen_addr {
            Some(listen) => listen,
            None => LISTEN.parse().context("the default listen address")?,
        },
        nftables: file.nftables.unwrap_or(plain.nftables),
        ip_forward: file.ip_forward.unwrap_or(plain.ip_forward),
        forward_all: file.ip_forward_no_drop.unwrap_or(plain.forward_all),
    })
}

/// Creates a directory that only root can access, because it contains keys.
fn create_private_dir(directory: &Path) -> std::io::Result<()> {
    fs::create_dir_all(directory)?;
    fs::set_permissions(directory, fs::Permissions::from_mode(0o700))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Configuration file of the package.
    const EXAMPLE: &str = include_str!("../../../deploy/weft.toml");

    #[test]
    fn plain_log_level_applies_only_to_weft() {
        assert_eq!(log_filter("debug"), "error,weft=debug");
        assert_eq!(log_filter("info,weft_manager=debug"), "info,weft_manager=debug");
    }

    #[test]
    fn errors_are_one_line_with_the_line_number() {
        for (text, wanted) in [
            ("mtu = 1400\nbipp = \"x\"\n", "line 2: unknown field `bipp`"),
            (
                "insecure-registries = []",
                "line 1: unknown field `insecure-registries`; did you mean `insecure-registry`?",
            ),
            ("mtu = 1400\n\nicc = maybe\n", "line 3: "),
            ("mtu = \"high\"", "line 1: invalid type: string \"high\", expected a number"),
            ("icc = \"no\"", "line 1: invalid type: string \"no\", expected true or false"),
            (
                "dns = \"192.0.2.53\"",
                "line 1: invalid type: string \"192.0.2.53\", expected a list",
            ),
        ] {
            let error = format!("{:#}", check_text(text).unwrap_err());
            assert!(error.starts_with(wanted) && !error.contains('\n'), "{error}");
        }
    }

    #[test]
    fn errors_mention_typographic_characters() {
        for (text, typeset) in [
            ("mtu = 1400\nnode-name = “host1”\n", "U+201C"),
            ("mtu = 1400\nnode-name\u{a0}= \"host1\"\n", "U+00A0"),
        ] {
            let error = format!("{:#}", check_text(text).unwrap_err());
            assert!(error.starts_with("line 2: ") && error.contains(typeset), "{error}");
        }
    }

    #[test]
    fn setting_without_effect_is_accepted() {
        check_text("fast-path = false").unwrap();
        check_text("compatibility = \"0.4\"").unwrap();
    }

    #[test]
    fn packaged_configuration_lists_every_flag_and_sets_none() {
        toml::from_str::<File>(EXAMPLE).unwrap();
        let daemon = crate::args::add_to(clap::Command::new("daemon"));
        let flags = daemon.get_arguments().filter_map(clap::Arg::get_long);
        for flag in
            flags.filter(|flag| !["config", "help", "fast-path", "compatibility"].contains(flag))
        {
            let start = format!("#{flag} = ");
            let line = EXAMPLE.lines().find(|line| line.starts_with(&start));
            let line = line.unwrap_or_else(|| panic!("no line {start}"));
            check_text(&line[1..]).unwrap_or_else(|error| panic!("{line}: {error:#}"));
        }
    }
}
