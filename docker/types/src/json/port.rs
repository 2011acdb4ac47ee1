//! Published ports of services.

use serde_json::{Value, json};
use weft_proto::v1;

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

/// Adds the key `Ports` to an object, unless there are none.
pub fn with_ports(mut object: Value, ports: &[v1::ServicePort]) -> Value {
    if !ports.is_empty() {
        object["Ports"] = ports.iter().map(inspect).collect();
    }
    object
}

/// Formats a port like Docker's `PortConfig`.
fn inspect(port: &v1::ServicePort) -> Value {
    let mut value = json!({
        "Protocol": port.protocol,
        "TargetPort": port.target_port,
        "PublishMode": if port.mode() == v1::PublishMode::Host { "host" } else { "ingress" },
    });
    let optional = [
        ("PublishedPort", port.published_port != 0, json!(port.published_port)),
        ("Name", !port.name.is_empty(), json!(port.name)),
        ("HostIP", !port.host_ip.is_empty(), json!(port.host_ip)),
        ("ProxyProtocol", port.proxy_protocol, json!("v2")),
        ("Local", port.local, json!(true)),
        ("Affinity", port.affinity, json!("client")),
    ];
    for (key, _, field) in optional.into_iter().filter(|(_, is_set, _)| *is_set) {
        value[key] = field;
    }
    value
}
