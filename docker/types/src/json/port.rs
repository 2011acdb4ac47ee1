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

    /// A port inherits Weft's own settings from its entry in `before`: one that is bound to an
    /// address must not become public.
    pub(crate) fn into_proto(
        self,
        before: &mut Vec<v1::ServicePort>,
        report: &mut Report,
    ) -> v1::ServicePort {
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
        let same = before.iter().position(|old| {
            (&old.protocol, old.target_port, old.published_port)
                == (&protocol, target_port, published_port)
        });
        // The client cannot see the address of the port, and must not open it by a new target.
        let same = same.or_else(|| {
            before.iter().position(|old| {
                published_port != 0
                    && (&old.protocol, old.published_port) == (&protocol, published_port)
            })
        });
        let old = same.map(|index| before.remove(index)).unwrap_or_default();
        let modes = [("ingress", PublishMode::Ingress), ("host", PublishMode::Host)];
        v1::ServicePort {
            protocol,
            target_port,
            published_port,
            mode: report.choice("PublishMode", &mode, &modes).into(),
            name,
            host_ip: old.host_ip,
            proxy_protocol: old.proxy_protocol,
            local: old.local,
            affinity: old.affinity,
        }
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
