//! Parser for the published ports of services.

use weft_model::spec::SERVICE_PORTS_MAX;
use weft_proto::v1;

use super::run;
use crate::{text::escape::shown, values::boolean};

/// The ports of one `--publish`: several for a range.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Ports(pub Vec<v1::ServicePort>);

/// Parses the forms of [`run::publish`], with the settings that only services have.
pub fn publish(text: &str) -> Result<Ports, String> {
    let mut settings = v1::ServicePort::default();
    let mut common = Vec::new();
    for part in text.split(',').map(str::trim) {
        let lower = part.to_ascii_lowercase();
        match lower.split_once('=') {
            Some(("mode", "ingress")) => settings.set_mode(v1::PublishMode::Ingress),
            Some(("mode", "host")) => settings.set_mode(v1::PublishMode::Host),
            Some(("mode", _)) => return Err(format!("{:?}: use ingress or host", shown(part))),
            Some(("affinity", value @ ("client" | "none"))) => {
                settings.affinity = value == "client"
            }
            Some(("affinity", _)) => return Err(format!("{:?}: use client or none", shown(part))),
            Some(("proxy-protocol", "v2")) => settings.proxy_protocol = true,
            Some(("proxy-protocol", _)) => return Err(format!("{:?}: use v2", shown(part))),
            Some(("local", value)) => settings.local = boolean(value)?,
            Some(("name", _)) => settings.name = part["name=".len()..].to_owned(),
            Some(("published", "0")) => {}
            // As in Docker, port 0 stands for an automatic one.
            _ => common.push(lower.strip_prefix("0:").unwrap_or(&lower).to_owned()),
        }
    }
    if common.is_empty() {
        return Err("missing target port".to_owned());
    }
    expand(&run::publish(&common.join(","))?, &settings)
}

/// Returns one port for each of a range. Several published ports may have one target.
fn expand(range: &v1::PortSpec, settings: &v1::ServicePort) -> Result<Ports, String> {
    let last = (range.container_port_end - range.container_port)
        .max(range.host_port_end - range.host_port);
    if last as usize >= SERVICE_PORTS_MAX {
        return Err(format!("at most {SERVICE_PORTS_MAX} ports; use --network host for more"));
    }
    let port = |offset: u32| v1::ServicePort {
        protocol: range.protocol.clone(),
        target_port: (range.container_port + offset).min(range.container_port_end),
        published_port: (range.host_port + offset).min(range.host_port_end),
        host_ip: range.host_ip.clone(),
        ..settings.clone()
    };
    Ok(Ports((0..=last).map(port).collect()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ranges_and_automatic_ports() {
        let table: [(&str, &[(u32, u32)]); 6] = [
            ("80", &[(0, 80)]),
            ("0:80", &[(0, 80)]),
            ("80-81", &[(0, 80), (0, 81)]),
            ("[::1]:90-91:80-81/UDP", &[(90, 80), (91, 81)]),
            ("90-91:80", &[(90, 80), (91, 80)]),
            ("Mode=HOST, Target=80, published=0", &[(0, 80)]),
        ];
        for (text, expected) in table {
            let Ports(ports) = publish(text).unwrap();
            let pairs: Vec<_> =
                ports.iter().map(|it| (it.published_port, it.target_port)).collect();
            assert_eq!(pairs, expected, "{text}");
        }
    }
}
