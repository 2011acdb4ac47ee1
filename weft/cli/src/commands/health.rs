//! Converts health check flags to a spec, for new and updated objects. Pure functions.

use weft_docker_types::protobuf::duration;
use weft_model::spec::ROOTFS;
use weft_proto::v1;

use crate::{
    args::run::HealthFlags,
    error::{CliError, Result},
};

/// First element of a health test, as in Docker.
const NO_TEST: &str = "NONE";
const SHELL_TEST: &str = "CMD-SHELL";

fn is_off(health: &v1::Health) -> bool {
    health.test.first().is_some_and(|word| word == NO_TEST)
}

/// Applies the flags to `known`, the current health check of an updated object. What they leave
/// out comes from `image`.
pub fn apply(
    known: Option<v1::Health>,
    flags: &HealthFlags,
    image: &str,
) -> Result<Option<v1::Health>> {
    let spans = [
        ("--health-interval", flags.health_interval.is_some()),
        ("--health-timeout", flags.health_timeout.is_some()),
        ("--health-retries", flags.health_retries.is_some()),
        ("--health-start-period", flags.health_start_period.is_some()),
        ("--health-start-interval", flags.health_start_interval.is_some()),
    ];
    let span = spans.iter().find(|(_, given)| *given).map(|(flag, _)| *flag);
    if flags.no_healthcheck {
        return match span {
            Some(flag) => Err(CliError::usage(flag, "cannot be combined with --no-healthcheck")),
            None => Ok(Some(v1::Health { test: vec![NO_TEST.to_owned()], ..Default::default() })),
        };
    }
    if flags.health_cmd.is_none() && span.is_none() {
        return Ok(known);
    }
    // As in Docker, an empty command removes the check.
    let cleared = known.is_some() && flags.health_cmd.as_deref() == Some("");
    if cleared && span.is_none() {
        return Ok(None);
    }
    let mut health = known.filter(|health| !is_off(health) && !cleared).unwrap_or_default();
    if let Some(line) = flags.health_cmd.as_ref().filter(|_| !cleared) {
        health.test = vec![SHELL_TEST.to_owned(), line.clone()];
    }
    if let Some(flag) = span.filter(|_| health.test.is_empty() && image.starts_with(ROOTFS)) {
        return Err(CliError::usage(
            flag,
            "requires --health-cmd: a directory has no health check",
        ));
    }
    let times = [
        (flags.health_interval, &mut health.interval),
        (flags.health_timeout, &mut health.timeout),
        (flags.health_start_period, &mut health.start_period),
        (flags.health_start_interval, &mut health.start_interval),
    ];
    for (given, field) in times {
        if let Some(span) = given {
            *field = Some(duration(span));
        }
    }
    if let Some(retries) = flags.health_retries {
        health.retries = retries;
    }
    Ok(Some(health))
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    fn flags(cmd: Option<&str>, interval: Option<u64>) -> HealthFlags {
        HealthFlags {
            health_cmd: cmd.map(str::to_owned),
            health_interval: interval.map(Duration::from_secs),
            ..Default::default()
        }
    }

    fn apply(known: Option<v1::Health>, flags: &HealthFlags) -> Result<Option<v1::Health>> {
        super::apply(known, flags, "rootfs:/")
    }

    #[test]
    fn settings_without_a_command_are_for_the_images_check() {
        let first = super::apply(None, &flags(None, Some(7)), "web").unwrap();
        let retries = HealthFlags { health_retries: Some(2), ..Default::default() };
        let both = super::apply(first, &retries, "web").unwrap().unwrap();
        assert_eq!((both.test.len(), both.interval.unwrap().seconds, both.retries), (0, 7, 2));
    }

    fn known() -> Option<v1::Health> {
        apply(None, &flags(Some("test -e /ok"), Some(5))).unwrap()
    }

    #[test]
    fn unset_flags_keep_the_current_values() {
        assert_eq!(apply(None, &flags(None, None)).unwrap(), None);
        assert_eq!(apply(known(), &flags(None, None)).unwrap(), known());
        let slower = apply(known(), &flags(None, Some(7))).unwrap().unwrap();
        assert_eq!(slower.test, ["CMD-SHELL", "test -e /ok"]);
        assert_eq!(slower.interval.unwrap().seconds, 7);
        let other = apply(known(), &flags(Some("true"), None)).unwrap().unwrap();
        assert_eq!((other.test[1].as_str(), other.interval.unwrap().seconds), ("true", 5));
        assert_eq!(apply(known(), &flags(Some(""), None)).unwrap(), None);
    }

    #[test]
    fn disable_and_enable_the_check() {
        let off = HealthFlags { no_healthcheck: true, ..Default::default() };
        let none = apply(known(), &off).unwrap();
        assert_eq!(none.as_ref().unwrap().test, ["NONE"]);
        let on = apply(none.clone(), &flags(Some("true"), None)).unwrap().unwrap();
        assert_eq!((on.test.len(), on.interval), (2, None));
        for (known, flags) in [
            (None, flags(None, Some(1))),
            (none, flags(None, Some(1))),
            (known(), flags(Some(""), Some(1))),
            (known(), HealthFlags { health_retries: Some(1), ..off }),
        ] {
            assert!(apply(known, &flags).is_err(), "{flags:?}");
        }
    }
}
