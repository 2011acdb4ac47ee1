//! Name server that resolves every name: `weft-lab-names LISTEN ADDRESS LOG`. It writes each
//! queried name to a line of LOG, so that a test can check which queries have left the cluster.
#![forbid(unsafe_code)]

use std::{
    fs::OpenOptions,
    io::Write as _,
    net::{IpAddr, UdpSocket},
};

/// Size of a DNS header in bytes (RFC 1035, section 4.1.1).
const HEADER: usize = 12;
const TYPE_A: u8 = 1;
const TYPE_CNAME: u8 = 5;
const TYPE_AAAA: u8 = 28;

fn main() -> std::io::Result<()> {
    let args: Vec<String> = std::env::args().collect();
    let [_, listen, address, log] = args.as_slice() else {
        return Err(std::io::Error::other("usage: weft-lab-names LISTEN ADDRESS LOG"));
    };
    let address: IpAddr = address.parse().map_err(std::io::Error::other)?;
    let mut log = OpenOptions::new().create(true).append(true).open(log)?;
    let socket = UdpSocket::bind(listen)?;
    let mut buffer = [0; 1500];
    loop {
        let (length, peer) = socket.recv_from(&mut buffer)?;
        if let Some((name, end)) = question(&buffer[..length]) {
            // Forwarders randomize the case of names to detect forged responses.
            writeln!(log, "{}", name.to_lowercase())?;
            // `192-0-2-1.example` and `fd00--1.example` name their own addresses.
            let label = name.split('.').next().unwrap_or_default();
            let own = label.replace('-', ".").parse().or(label.replace('-', ":").parse());
            socket.send_to(
                &answer(&buffer[..end], own.unwrap_or(address), name.contains(".alias.")),
                peer,
            )?;
        }
    }
}

/// Returns the name of the question and the offset of its end.
fn question(packet: &[u8]) -> Option<(String, usize)> {
    let (mut at, mut labels) = (HEADER, Vec::new());
    loop {
        let length = usize::from(*packet.get(at)?);
        at += 1;
        if length == 0 {
            // Type and class follow.
            return packet.get(at..at + 4).map(|_| (labels.join("."), at + 4));
        }
        labels.push(String::from_utf8_lossy(packet.get(at..at + length)?).into_owned());
        at += length;
    }
}

/// Returns a response with one A record, or without records for other types.
fn answer(question: &[u8], address: IpAddr, is_alias: bool) -> Vec<u8> {
    let (kind, data) = match address {
        IpAddr::V4(v4) => (TYPE_A, v4.octets().to_vec()),
        IpAddr::V6(v6) => (TYPE_AAAA, v6.octets().to_vec()),
    };
    let known = question[question.len() - 4..question.len() - 2] == [0, kind];
    let mut packet = question.to_vec();
    packet[2..HEADER].copy_from_slice(&[
        0x81,
        0x80,
        0,
        1,
        0,
        u8::from(known) + u8::from(is_alias),
        0,
        0,
        0,
        0,
    ]);
    let mut add = |owner: &[u8], kind, data: &[u8]| {
        packet.extend([owner, &[0, kind, 0, 1, 0, 0, 0, 60, 0, data.len() as u8], data].concat())
    };
    let (asked, target) = (&[0xc0, HEADER as u8][..], &b"\x03cdn\x07example\0"[..]);
    if is_alias {
        add(asked, TYPE_CNAME, target);
    }
    if known {
        add(if is_alias { target } else { asked }, kind, &data);
    }
    packet
}
