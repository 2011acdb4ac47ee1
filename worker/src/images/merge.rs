//! Merging of a container's spec with the config of its image.

use std::{collections::BTreeSet, time::Duration};

use weft_image::config::{Healthcheck, NoCommand, Options, RunConfig, signal_number};
use weft_model::spec::{Access, ContainerSpec, Health, HealthTest, Mount, Protocol};

/// Returns the merged spec, and the ports that the image exposes.
pub(super) fn merge(
    spec: &ContainerSpec,
    image: &RunConfig,
) -> Result<(ContainerSpec, Vec<(u16, Protocol)>), NoCommand> {
    let merged = image.merge(&Options {
        entrypoint: (!spec.entrypoint.is_empty()).then(|| spec.entrypoint.clone()),
        args: spec.args.clone(),
        env: spec.env.clone(),
        user: Some(spec.user.clone()),
        working_dir: Some(spec.workdir.clone()),
        labels: spec.labels.clone(),
        healthcheck: spec.health.as_ref().map(healthcheck),
        ..Options::default()
    })?;
    let mut out = spec.clone();
    (out.entrypoint, out.args, out.env) = (merged.entrypoint, merged.cmd, merged.env);
    (out.user, out.labels) = (merged.user, merged.labels);
    out.workdir = match merged.working_dir.as_str() {
        "" => String::new(),
        path => format!("/{}", path.trim_start_matches('/')),
    };
    out.stop_signal = spec.stop_signal.or_else(|| signal_number(&merged.stop_signal));
    out.health = merged.healthcheck.as_ref().and_then(health);
    let mut targets: BTreeSet<_> = spec.mounts.iter().map(|mount| clean(mount.target())).collect();
    for path in merged.volumes.keys() {
        let target = clean(path);
        // A volume would hide the files of an archive.
        let is_sent = spec
            .secrets
            .iter()
            .any(|it| it.archive && std::path::Path::new(&target).starts_with(it.path()));
        if target != "/" && !is_sent && targets.insert(target.clone()) {
            out.mounts.push(Mount::Volume {
                name: String::new(),
                target,
                access: Access::ReadWrite,
                nocopy: false,
                subpath: String::new(),
                options: Default::default(),
                labels: Default::default(),
                driver: String::new(),
                scope: Default::default(),
            });
        }
    }
    let ranges = merged.exposed_ports.keys().filter_map(|ports| exposed(ports));
    // Ranges may overlap.
    let exposed: BTreeSet<_> = ranges.flatten().collect();
    Ok((out, exposed.into_iter().collect()))
}

/// Returns an absolute path without empty components.
fn clean(path: &str) -> String {
    let parts: Vec<&str> = path.split('/').filter(|part| !matches!(*part, "" | ".")).collect();
    format!("/{}", parts.join("/"))
}

/// Parses `80/tcp` or `5000-5005/udp`.
fn exposed(text: &str) -> Option<impl Iterator<Item = (u16, Protocol)> + use<>> {
    let (ports, protocol) = text.split_once('/').unwrap_or((text, "tcp"));
    let (first, last) = ports.split_once('-').unwrap_or((ports, ports));
    let number = |port: &str| port.parse::<u16>().ok().filter(|port| *port > 0);
    let protocol: Protocol = protocol.parse().ok()?;
    Some((number(first)?..=number(last)?).map(move |port| (port, protocol)))
}

pub(super) fn healthcheck(health: &Health) -> Healthcheck {
    let nanos = |time: Duration| u64::try_from(time.as_nanos()).unwrap_or(u64::MAX);
    Healthcheck {
        test: health.test.words(),
        interval: nanos(health.interval),
        timeout: nanos(health.timeout),
        start_period: nanos(health.start_period),
        start_interval: nanos(health.start_interval),
        retries: health.retries,
    }
}

/// Returns `None` for a check of an unknown kind.
fn health(check: &Healthcheck) -> Option<Health> {
    Some(Health {
        test: HealthTest::from_words(&check.test)?,
        interval: Duration::from_nanos(check.interval),
        timeout: Duration::from_nanos(check.timeout),
        start_period: Duration::from_nanos(check.start_period),
        start_interval: Duration::from_nanos(check.start_interval),
        retries: check.retries,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn image(json: &str) -> RunConfig {
        serde_json::from_str(json).unwrap()
    }

    #[test]
    fn image_fills_what_the_user_left_out() {
        let image = image(
            r#"{"Entrypoint": ["/run.sh"], "Cmd": ["serve"], "Env": ["A=1", "B=1"], "User": "33",
                "WorkingDir": "/srv", "StopSignal": "SIGQUIT", "Labels": {"a": "1"},
                "ExposedPorts": {"80/tcp": {}, "junk": {}}, "Volumes": {"/data": {}, "/own/": {}},
                "Healthcheck": {"Test": ["CMD-SHELL", "true"], "Interval": 5000000000}}"#,
        );
        let mut spec = ContainerSpec::new("web", &[]);
        spec.env = vec!["B=2".into()];
        spec.mounts = vec![Mount::Tmpfs {
            target: "/own".into(),
            size: None,
            mode: None,
            options: Vec::new(),
        }];
        let (merged, exposed) = merge(&spec, &image).unwrap();
        assert_eq!(
            (&merged.entrypoint[..], &merged.args[..]),
            (&["/run.sh".into()][..], &["serve".into()][..])
        );
        assert_eq!(merged.env[1..], ["A=1", "B=2"]);
        assert_eq!((&merged.user[..], &merged.workdir[..]), ("33", "/srv"));
        assert_eq!(merged.stop_signal, Some(libc::SIGQUIT));
        assert_eq!(exposed, [(80, Protocol::Tcp)]);
        let targets: Vec<_> = merged.mounts.iter().map(Mount::target).collect();
        assert_eq!(targets, ["/own", "/data"]);
        let health = merged.health.clone().unwrap();
        assert_eq!(health.test, HealthTest::Shell("true".into()));
        assert_eq!(health.interval, Duration::from_secs(5));
        assert_eq!(merged.check(), Ok(()));
    }

    #[test]
    fn health_check_is_turned_off() {
        let image = image(r#"{"Cmd": ["a"], "Healthcheck": {"Test": ["CMD", "true"]}}"#);
        let zero = Duration::ZERO;
        let off = Health {
            test: HealthTest::Off,
            interval: zero,
            timeout: zero,
            start_period: zero,
            start_interval: zero,
            retries: 0,
        };
        let spec = ContainerSpec { health: Some(off), ..ContainerSpec::new("web", &[]) };
        assert_eq!(merge(&spec, &image).unwrap().0.health, None);
    }
}
