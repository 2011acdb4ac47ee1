//! Changes to the published and the named ports of a service.

use weft_docker_types::{text::escape::what, values::port::Ports};
use weft_model::spec::SERVICE_PORTS_MAX;
use weft_proto::v1;

use crate::error::{CliError, Result};

pub fn all(flags: &[Ports]) -> Vec<v1::ServicePort> {
    flags.iter().flat_map(|ports| ports.0.clone()).collect()
}

/// Applies `--publish-rm` and `--publish-add`. An added port replaces one with the same number.
pub fn change(ports: &mut Vec<v1::ServicePort>, add: &[Ports], remove: &[Ports]) -> Result {
    let (add, remove) = (all(add), all(remove));
    if let Some(unknown) = remove.iter().find(|it| !ports.iter().any(|port| selects(it, port))) {
        let what = format!("--publish-rm {}/{}", unknown.target_port, unknown.protocol);
        let error = CliError::refused(what, "the service publishes no such target port");
        return Err(error.or_hint("give the port inside the container: 80 for -p 8080:80"));
    }
    ports.retain(|port| !remove.iter().any(|pattern| selects(pattern, port)));
    if add.len() > SERVICE_PORTS_MAX {
        let why = format!("a service has at most {SERVICE_PORTS_MAX} published ports");
        return Err(CliError::refused("--publish-add", why));
    }
    // A port that is added again unchanged keeps its position, so that the tasks are not replaced.
    for new in &add {
        match ports.iter().position(|old| replaces(new, old) && !add.contains(old)) {
            Some(at) => ports[at].clone_from(new),
            None if ports.contains(new) => {}
            None => ports.push(new.clone()),
        }
    }
    Ok(())
}

fn selects(pattern: &v1::ServicePort, port: &v1::ServicePort) -> bool {
    (&pattern.protocol, pattern.target_port) == (&port.protocol, port.target_port)
        && [0, port.published_port].contains(&pattern.published_port)
        && [v1::PublishMode::Unspecified, port.mode()].contains(&pattern.mode())
        && (pattern.host_ip.is_empty() || pattern.host_ip == port.host_ip)
}

fn replaces(new: &v1::ServicePort, old: &v1::ServicePort) -> bool {
    (&new.protocol, new.published_port) == (&old.protocol, old.published_port)
        && (new.published_port != 0 || new.target_port == old.target_port)
        && (new.host_ip == old.host_ip || new.host_ip.is_empty() || old.host_ip.is_empty())
}

/// Removes named ports, and adds others in the place of those with the same name and protocol.
pub(super) fn change_named(
    ports: &mut Vec<v1::NamedPort>,
    add: &[v1::NamedPort],
    remove: &[v1::NamedPort],
) -> Result {
    let selects = |given: &v1::NamedPort, port: &v1::NamedPort| {
        given.name == port.name && (given.protocol.is_empty() || given.protocol == port.protocol)
    };
    if let Some(unknown) = remove.iter().find(|it| !ports.iter().any(|port| selects(it, port))) {
        let flag = what("--named-port-rm", &unknown.name);
        return Err(CliError::refused(flag, "the service has no such named port"));
    }
    ports.retain(|port| !remove.iter().chain(add).any(|given| selects(given, port)));
    ports.extend_from_slice(add);
    Ok(())
}
