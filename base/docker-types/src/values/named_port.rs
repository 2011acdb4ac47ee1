//! Named ports: `NAME=PORT[/PROTOCOL][,all]`.

use weft_model::spec::Protocol;
use weft_proto::v1;

use crate::text::escape::shown;

const ALL: &str = "all";

/// Parses a named port. The managers check the name.
pub fn parse(text: &str) -> Result<v1::NamedPort, String> {
    let (name, value) =
        text.split_once('=').ok_or("expected NAME=PORT[/PROTOCOL], such as peer=2380")?;
    let (value, all_tasks) = match value.split_once(',') {
        None => (value, false),
        Some((value, option)) if option.trim().eq_ignore_ascii_case(ALL) => (value, true),
        Some((_, option)) => {
            return Err(format!("unknown option {}: only {ALL} may follow a port", shown(option)));
        }
    };
    let (number, protocol) = with_protocol(value)?;
    let port = number.parse::<u16>().ok().filter(|port| *port > 0);
    let port = port.ok_or_else(|| format!("{} is not a port from 1 to 65535", shown(number)))?;
    let (name, protocol) = (name.trim().to_ascii_lowercase(), protocol.unwrap_or_default());
    Ok(v1::NamedPort { name, port: port.into(), protocol: protocol.to_string(), all_tasks })
}

/// Parses `NAME[/PROTOCOL]`, or a whole named port. Without a protocol, that field is empty.
pub fn selector(text: &str) -> Result<v1::NamedPort, String> {
    if text.contains('=') {
        return parse(text);
    }
    let (name, protocol) = with_protocol(text)?;
    let protocol = protocol.map(|it| it.to_string()).unwrap_or_default();
    Ok(v1::NamedPort { name: name.to_ascii_lowercase(), protocol, ..Default::default() })
}

fn with_protocol(text: &str) -> Result<(&str, Option<Protocol>), String> {
    let Some((first, word)) = text.split_once('/') else { return Ok((text.trim(), None)) };
    let protocol = word.trim().parse().map_err(|why| format!("the protocol {why}"))?;
    Ok((first.trim(), Some(protocol)))
}

/// The inverse of [`parse`].
pub fn text(port: &v1::NamedPort) -> String {
    let all = if port.all_tasks { format!(",{ALL}") } else { String::new() };
    format!("{}={}/{}{all}", port.name, port.port, port.protocol)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn named_ports_are_read_and_written_back() {
        for (given, written) in
            [("Peer=2380", "peer=2380/tcp"), ("a = 53/UDP, ALL", "a=53/udp,all")]
        {
            assert_eq!(text(&parse(given).unwrap()), written);
        }
        for bad in ["", "2380", "a=", "a=0", "a=65536", "a=1-2", "a=1/icmp", "a=1,b=2"] {
            assert!(parse(bad).is_err(), "{bad}");
        }
    }
}
