//! Published ports of services.

use weft_proto::v1::{self, PublishMode};

use super::meta::View;
use crate::{objects, report::Report};

objects! {
    pub struct PortConfig: Read {
        "Protocol" protocol: String,
        "TargetPort" target_port: u32,
        "PublishMode" mode: String,
        "PublishedPort" published_port: u32 [omitempty],
        "Name" name: String [omitempty],
        "HostIP" host_ip: String [omitempty unsupported],
        "ProxyProtocol" proxy_protocol: Option<&'static str> [omitempty unsupported],
        "Local" local: bool [omitempty unsupported],
        "Affinity" affinity: Option<&'static str> [omitempty unsupported],
    }
}

impl PortConfig {
    pub(crate) fn all(ports: &[v1::ServicePort], view: View<'_>) -> Vec<Self> {
        ports.iter().map(|port| Self::new(port, view)).collect()
    }

    fn new(port: &v1::ServicePort, view: View<'_>) -> Self {
        let v1::ServicePort {
            protocol,
            target_port,
            published_port,
            mode: _,
            name,
            host_ip,
            proxy_protocol,
            local,
            affinity,
        } = port.clone();
        Self {
            protocol,
            target_port,
            mode: if port.mode() == PublishMode::Host { "host" } else { "ingress" }.into(),
            published_port,
            name,
            host_ip: view.own(host_ip).unwrap_or_default(),
            proxy_protocol: view.own("v2").filter(|_| proxy_protocol),
            local: local && !view.is_api(),
            affinity: view.own("client").filter(|_| affinity),
        }
    }

    pub(crate) fn into_proto(self, report: &mut Report) -> v1::ServicePort {
        let Self {
            protocol,
            target_port,
            mode,
            published_port,
            name,
            host_ip: _,
            proxy_protocol: _,
            local: _,
            affinity: _,
        } = self;
        let protocol =
            if protocol.is_empty() { "tcp".into() } else { protocol.to_ascii_lowercase() };
        let modes = [("ingress", PublishMode::Ingress), ("host", PublishMode::Host)];
        v1::ServicePort {
            protocol,
            target_port,
            published_port,
            mode: report.choice("PublishMode", &mode, &modes).into(),
            name,
            ..Default::default()
        }
    }
}

/// Gives ports Weft's own settings from the entries in `before` that they replace. Docker's clients
/// cannot see the address of a port, and must not open it by a new target or published number.
pub(crate) fn inherit(ports: &mut [v1::ServicePort], mut before: Vec<v1::ServicePort>) {
    let best_first: [fn(&v1::ServicePort, &v1::ServicePort) -> bool; 3] = [
        |old, new| (old.target_port, old.published_port) == (new.target_port, new.published_port),
        |old, new| new.published_port != 0 && old.published_port == new.published_port,
        |old, new| old.target_port == new.target_port,
    ];
    let mut open = Vec::from_iter(ports);
    for replaces in best_first {
        open.retain_mut(|new| {
            let same =
                before.iter().position(|old| old.protocol == new.protocol && replaces(old, new));
            let Some(old) = same.map(|index| before.remove(index)) else { return true };
            new.host_ip = old.host_ip;
            new.proxy_protocol = old.proxy_protocol;
            new.local = old.local;
            new.affinity = old.affinity;
            false
        });
    }
}

/// Formats ports for a table: `*:8080->80/tcp, *:9000-9001->90-91/udp`.
pub fn text(ports: &[v1::ServicePort]) -> String {
    let mut sorted: Vec<_> = ports.iter().collect();
    sorted.sort_by_key(|port| (&port.protocol, &port.host_ip, port.published_port));
    let ranges = sorted.chunk_by(|a, b| {
        (&a.protocol, &a.host_ip, a.published_port + 1, a.target_port + 1)
            == (&b.protocol, &b.host_ip, b.published_port, b.target_port)
    });
    ranges.map(|range| range_text(range[0], range.len())).collect::<Vec<_>>().join(", ")
}

fn range_text(first: &v1::ServicePort, count: usize) -> String {
    let span = |start: u32| match count {
        1 => start.to_string(),
        _ => format!("{start}-{}", start as usize + count - 1),
    };
    let address = match first.host_ip.as_str() {
        "" => "*".to_owned(),
        v6 if v6.contains(':') => format!("[{v6}]"),
        v4 => v4.to_owned(),
    };
    let (published, target) = (span(first.published_port), span(first.target_port));
    format!("{address}:{published}->{target}/{}", first.protocol)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn port_inherits_from_the_one_that_it_replaces() {
        let port = |published_port, target_port| v1::ServicePort {
            published_port,
            target_port,
            ..Default::default()
        };
        let before = vec![v1::ServicePort { host_ip: "::1".into(), ..port(7001, 80) }];
        for (mut ports, expected) in [
            (vec![port(7001, 81)], vec!["::1"]),
            (vec![port(7002, 80)], vec!["::1"]),
            (vec![port(7002, 80), port(7001, 80)], vec!["", "::1"]),
            (vec![port(7002, 81)], vec![""]),
        ] {
            inherit(&mut ports, before.clone());
            assert_eq!(Vec::from_iter(ports.iter().map(|port| &port.host_ip)), expected);
        }
    }
}
