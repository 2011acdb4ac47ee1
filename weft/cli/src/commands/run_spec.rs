//! Converts the flags of `run` and `create` to a spec. Reads the files named by the flags.

use std::{
    collections::BTreeSet,
    path::{Path, PathBuf},
};

use weft_client::text_file;
use weft_docker_types::values::env_file::{self, Syntax, Variable};
use weft_docker_types::{protobuf::duration, text::escape::shown, values::run::NetworkArg};
use weft_proto::v1;

use super::health;
use crate::{
    args::run::{NetworkFlags, ProcessFlags, SpecArgs},
    error::{CliError, Result},
    stack_file::secure,
};

pub fn spec(args: &SpecArgs) -> Result<v1::RunSpec> {
    let (network_mode, networks) = networks(&args.network)?;
    let publishes = args.network.publish_all || !args.network.publish.is_empty();
    if publishes && network_mode.starts_with("container:") {
        let why = format!(
            "cannot be combined with --network {network_mode}: publish the ports of that container"
        );
        return Err(CliError::usage("--publish", why));
    }
    // Ports can only be published for a container with its own network.
    let published = network_mode.is_empty();
    Ok(v1::RunSpec {
        name: args.name.clone().unwrap_or_default().trim_start_matches('/').to_owned(),
        container: Some(container(args)?),
        network_mode,
        networks,
        publish: if published { args.network.publish.clone() } else { Vec::new() },
        publish_all: published && args.network.publish_all,
        expose: args.network.expose.clone(),
        restart: args.restart.clone(),
        auto_remove: args.rm,
        volumes_from: args.files.volumes_from.clone(),
        long_mounts: args.files.mount.iter().map(|mount| mount.target.clone()).collect(),
        links: args.network.link.clone(),
    })
}

/// Returns whether ports are published although the container uses the host network.
pub fn discards_ports(args: &SpecArgs) -> bool {
    let host = NetworkArg::Mode("host".to_owned());
    let flags = &args.network;
    flags.network.contains(&host) && (flags.publish_all || !flags.publish.is_empty())
}

/// Starts from no default, so that a new option does not compile until it has a place here.
fn container(args: &SpecArgs) -> Result<v1::ContainerSpec> {
    let (image, command) = args.image_and_args.split_first().map_or(("", &[][..]), |(i, c)| (i, c));
    let SpecArgs { process, network, security, sharing, .. } = args;
    let mut volumes = args.files.volume.clone();
    let driver = args.files.volume_driver.as_deref().unwrap_or_default();
    weft_docker_types::values::mount::set_driver(&mut volumes, driver);
    let mounts = [&volumes, &args.files.mount, &args.files.tmpfs];
    let (entrypoint, command) = entrypoint(image, process.entrypoint.as_deref(), command);
    let mut env = environment(&process.env_file, &process.env)?;
    env.retain(|entry| has_effect(entry, image));
    let mut spec = v1::ContainerSpec {
        image: self::image(image)?,
        args: command,
        entrypoint,
        env,
        hostname: network.hostname.clone().unwrap_or_default(),
        labels: labels(process)?.into_iter().collect(),
        mounts: mounts.into_iter().flatten().cloned().collect(),
        secrets: args.files.secrets.secret.clone(),
        configs: args.files.secrets.config.clone(),
        hosts: network.add_host.clone(),
        dns: network.dns.iter().map(ToString::to_string).collect(),
        dns_search: network.dns_search.clone(),
        dns_options: network.dns_option.clone(),
        stop_grace_period: process
            .stop_timeout
            .map(|seconds| duration(std::time::Duration::from_secs(seconds.into()))),
        limits: Some(args.resources.limits()),
        cgroup: args.resources.cgroup(),
        workdir: process.workdir.clone().unwrap_or_default(),
        user: process.user.clone().unwrap_or_default(),
        stop_signal: process.stop_signal.unwrap_or(0),
        tty: args.tty,
        open_stdin: args.interactive,
        cap_add: security.cap_add.clone(),
        cap_drop: security.cap_drop.clone(),
        privileged: security.privileged,
        sysctls: security.sysctl.iter().cloned().collect(),
        read_only: args.files.read_only,
        init: process.init,
        health: health::apply(None, &args.health, image)?,
        shm_size: args.files.shm_size.unwrap_or(0),
        ulimits: process.ulimit.clone(),
        devices: args.files.device.clone(),
        groups: process.group_add.clone(),
        pid_mode: sharing.pid.clone().unwrap_or_default(),
        ipc_mode: sharing.ipc.clone().unwrap_or_default(),
        gpus: sharing.gpus.iter().flat_map(|gpus| gpus.0.clone()).collect(),
        oom_score_adj: sharing.oom_score_adj.unwrap_or(0),
        // Set below.
        log: None,
        no_new_privileges: false,
        seccomp_unconfined: false,
        seccomp_profile: String::new(),
        system_paths_unconfined: false,
        apparmor_profile: String::new(),
        // No flag sets these.
        init_declined: false,
        addresses: Vec::new(),
        network_of: String::new(),
        one_off: String::new(),
        image_pin: None,
        image_id: String::new(),
    };
    weft_docker_types::values::mount::set_image_driver(&mut spec, driver);
    args.log.apply(&mut spec);
    security.security_opt.iter().try_for_each(|option| secure(&mut spec, option))?;
    Ok(spec)
}

/// Returns the image as the daemon needs it, which has another working directory.
pub(super) fn image(text: &str) -> Result<String> {
    weft_docker_types::values::image(text).map_err(|why| CliError::usage("IMAGE", why))
}

/// Whether an entry of the environment matters. A name without a value unsets the image's variable;
/// a directory has none.
pub(super) fn has_effect(entry: &str, image: &str) -> bool {
    entry.contains('=') || !image.starts_with(weft_model::spec::ROOTFS)
}

/// Returns the entrypoint and the arguments. An empty program removes the image's entrypoint.
fn entrypoint(
    image: &str,
    program: Option<&str>,
    command: &[String],
) -> (Vec<String>, Vec<String>) {
    let program = program.map(str::to_owned);
    // A directory has no entrypoint to replace.
    if image.starts_with(weft_model::spec::ROOTFS) {
        let program = program.filter(|program| !program.is_empty());
        return (Vec::new(), program.into_iter().chain(command.iter().cloned()).collect());
    }
    (program.into_iter().collect(), command.to_vec())
}

/// Returns the network mode and the networks. Flags like `--ip` apply to the first network.
fn networks(flags: &NetworkFlags) -> Result<(String, Vec<v1::EndpointSpec>)> {
    let modes: Vec<&String> = flags
        .network
        .iter()
        .filter_map(|network| match network {
            NetworkArg::Mode(mode) => Some(mode),
            NetworkArg::Network(_) => None,
        })
        .collect();
    let mut networks: Vec<v1::EndpointSpec> = flags
        .network
        .iter()
        .filter_map(|network| match network {
            NetworkArg::Network(spec) => Some(spec.clone()),
            NetworkArg::Mode(_) => None,
        })
        .collect();
    if let Some(mode) = modes.first() {
        if modes.len() + networks.len() > 1 {
            let why = format!("{mode} cannot be combined with another network");
            return Err(CliError::usage("--network", why));
        }
        let endpoint = [
            ("--network-alias", !flags.network_alias.is_empty()),
            ("--ip", flags.ip.is_some()),
            ("--ip6", flags.ip6.is_some()),
            ("--mac-address", flags.mac_address.is_some()),
        ];
        if let Some((flag, _)) = endpoint.iter().find(|(_, given)| *given) {
            return Err(CliError::usage(
                *flag,
                format!("cannot be combined with --network {mode}"),
            ));
        }
        return Ok(((*mode).clone(), Vec::new()));
    }
    let mut seen = BTreeSet::new();
    if let Some(spec) = networks.iter().find(|spec| !seen.insert(spec.network.clone())) {
        let why = format!("{} is given twice", shown(&spec.network));
        return Err(CliError::usage("--network", why));
    }
    let asked = flags.ip.is_some()
        || flags.ip6.is_some()
        || flags.mac_address.is_some()
        || !flags.network_alias.is_empty();
    if networks.is_empty() && asked {
        networks.push(v1::EndpointSpec { network: "bridge".to_owned(), ..Default::default() });
    }
    if let Some(first) = networks.first_mut() {
        first.aliases.extend(flags.network_alias.iter().cloned());
        let addresses = flags.ip.into_iter().chain(flags.ip6);
        first.addresses.extend(addresses.map(|address| address.to_string()));
        if let Some(mac) = &flags.mac_address {
            first.mac_address.clone_from(mac);
        }
    }
    Ok((String::new(), networks))
}

pub(super) fn environment(files: &[PathBuf], pairs: &[String]) -> Result<Vec<String>> {
    let mut all = Vec::new();
    for file in files {
        each_line("--env-file", file, |line| variable(line).map(|found| all.extend(found)))?;
    }
    all.extend_from_slice(pairs);
    Ok(all)
}

/// Parses a line of `--env-file`. The name of an unset variable is skipped, as in Docker.
fn variable(line: &str) -> Result<Option<String>, String> {
    Ok(env_file::variable(line, Syntax::Raw)?.and_then(|Variable { name, value }| {
        let value = value.map(str::to_owned).or_else(|| std::env::var(name).ok())?;
        Some(format!("{name}={value}"))
    }))
}

fn labels(flags: &ProcessFlags) -> Result<Vec<(String, String)>> {
    let mut all = Vec::new();
    for file in &flags.label_file {
        let label = |line: &str| match line.trim_start() {
            line if line.is_empty() || line.starts_with('#') => Ok(()),
            line => weft_docker_types::values::label(line).map(|label| all.push(label)),
        };
        each_line("--label-file", file, label)?;
    }
    all.extend(flags.label.iter().cloned());
    Ok(all)
}

/// Passes on the lines of a file. An error has the number of its line and not the text, which may
/// be a part of a password.
fn each_line(flag: &str, file: &Path, mut take: impl FnMut(&str) -> Result<(), String>) -> Result {
    let text = text_file::read(file)
        .map_err(|source| CliError::io(format!("{flag} {}", file.display()), source))?;
    for (line, number) in text.lines().zip(1_usize..) {
        let at = |why| CliError::usage(flag, format!("{}:{number}: {why}", file.display()));
        take(line).map_err(at)?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(text: &str) -> Result<Vec<String>, String> {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(file.path(), text).unwrap();
        environment(&[file.path().into()], &[]).map_err(|error| error.to_string())
    }

    #[test]
    fn env_file_takes_export_and_shows_no_line() {
        assert_eq!(read("export A=1\r\n# b\r\nexport=2\r").unwrap(), ["A=1", "export=2"]);
        let error = read("\nKEY=\"first\nsecond hunter2\"\n").unwrap_err();
        assert!(
            error.contains(":3: invalid variable name") && !error.contains("hunter2"),
            "{error}"
        );
        let error = read("\u{feff}A=1\n\u{feff}B=2\n").unwrap_err();
        assert!(error.contains(":2: invalid variable name") && error.contains("U+FEFF"), "{error}");
    }
}
