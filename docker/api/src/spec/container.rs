//! Bodies of `/containers/create` and `/containers/ID/update`.

use std::time::Duration;

use weft_docker_types::{protobuf::duration, values};
use weft_proto::v1;

use super::{host, network::endpoint, parts};
use crate::fields::Fields;

pub fn create(body: &mut Fields<'_>) -> v1::RunSpec {
    let (mut run, mut container) = (v1::RunSpec::default(), process(body));
    let (volume_driver, mode) = body.within("HostConfig", |config| {
        (host::read(config, &mut run, &mut container), config.text("NetworkMode"))
    });
    values::mount::set_image_driver(&mut container, &volume_driver);
    networks(body, &mode, &mut run);
    run.expose = body.set("ExposedPorts");
    for target in body.set("Volumes") {
        let same =
            |mount: &v1::Mount| mount.target.trim_end_matches('/') == target.trim_end_matches('/');
        if !container.mounts.iter().any(same) {
            container.mounts.push(v1::Mount {
                r#type: "volume".into(),
                target,
                volume_driver: volume_driver.clone(),
                ..Default::default()
            });
        }
    }
    v1::RunSpec { container: Some(container), ..run }
}

fn process(body: &mut Fields<'_>) -> v1::ContainerSpec {
    // The request to attach selects the streams. The others are for builders, or repeat the URL.
    body.skip(&["AttachStdin", "AttachStdout", "AttachStderr", "StdinOnce"]);
    body.skip(&["ArgsEscaped", "OnBuild", "name"]);
    body.ignore("Shell", "health checks use /bin/sh");
    let grace = body.optional("StopTimeout").map(Duration::from_secs);
    v1::ContainerSpec {
        image: body.text("Image"),
        // An empty list removes the image's entrypoint, like an empty word.
        entrypoint: body.optional_words("Entrypoint").map_or_else(Vec::new, |words| {
            if words.is_empty() { vec![String::new()] } else { words }
        }),
        args: body.words("Cmd"),
        env: body.words("Env"),
        hostname: body.text("Hostname"),
        labels: body.get("Labels"),
        workdir: body.text("WorkingDir"),
        user: body.text("User"),
        tty: body.get("Tty"),
        open_stdin: body.get("OpenStdin"),
        stop_signal: body.parsed("StopSignal", values::signal).unwrap_or(0),
        stop_grace_period: grace.map(duration),
        health: parts::health(body),
        ..Default::default()
    }
}

fn network_name(name: &str) -> &str {
    if matches!(name, "" | "default") { "bridge" } else { name }
}

/// Sets the network mode, or the networks with that of `NetworkMode` first.
fn networks(body: &mut Fields<'_>, mode: &str, run: &mut v1::RunSpec) {
    let mut endpoints: Vec<_> = body.within("NetworkingConfig", |config| {
        config.within("EndpointsConfig", |all| {
            let names = all.keys().into_iter();
            names.map(|name| all.within(&name, |one| endpoint(one, network_name(&name)))).collect()
        })
    });
    let first = if body.get("NetworkDisabled") { "none" } else { network_name(mode) };
    let plain = v1::EndpointSpec { network: first.to_owned(), ..Default::default() };
    if matches!(first, "host" | "none") || first.starts_with("container:") {
        if endpoints.iter().any(|endpoint| *endpoint != plain) {
            body.refuse(
                "NetworkingConfig",
                &format!("cannot be combined with network mode {first}"),
            );
        }
        if !first.starts_with("container:") && (run.publish_all || !run.publish.is_empty()) {
            body.warn("HostConfig.PortBindings", &format!("the network mode is {first}"));
            (run.publish, run.publish_all) = (Vec::new(), false);
        }
        run.network_mode = plain.network;
        return;
    }
    // As in Docker, endpoints take precedence: the mode may be the ID of one of their networks.
    if endpoints.is_empty() {
        endpoints.push(plain);
    }
    endpoints.sort_by_key(|endpoint| endpoint.network != first);
    if let Some(mac) = body.parsed("MacAddress", values::run::mac) {
        endpoints[0].mac_address = mac;
    }
    run.networks = endpoints;
}

pub fn update(body: &mut Fields<'_>) -> v1::UpdateContainerRequest {
    let mut request = host::resources(body);
    request.restart = host::restart_policy(body);
    request
}
