//! DNS watcher for the benchmarks: `weft-bench-watch SERVER NAME MILLISECONDS`. It queries the A
//! records of a name at this interval, and prints a line whenever they change: the time in
//! microseconds since 1970, the number of addresses, and the addresses.
//!
//! Starting a program for each query would take longer than the measured changes.
#![forbid(unsafe_code)]

use std::{
    collections::BTreeSet,
    io::{self, Write as _},
    net::{Ipv4Addr, UdpSocket},
    thread::sleep,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

/// Size of a DNS header in bytes (RFC 1035, section 4.1.1).
const HEADER: usize = 12;
/// Compression pointer to a name (RFC 1035, section 4.1.4).
const POINTER: u8 = 0xc0;
/// Maximum size of a response, as announced by EDNS (RFC 6891). It has space for many addresses.
const LARGEST: u16 = 4096;
const TIMEOUT: Duration = Duration::from_millis(100);
const TYPE_A: u16 = 1;

fn main() -> io::Result<()> {
    let args: Vec<String> = std::env::args().collect();
    let [_, server, name, pause] = args.as_slice() else {
        return Err(io::Error::other("usage: weft-bench-watch SERVER NAME MILLISECONDS"));
    };
    let pause = Duration::from_millis(pause.parse().map_err(io::Error::other)?);
    let socket = UdpSocket::bind("0.0.0.0:0")?;
    socket.connect((server.as_str(), 53))?;
    socket.set_read_timeout(Some(TIMEOUT))?;
    let mut buffer = [0; LARGEST as usize];
    // The first line shows the reader that the program is running.
    let mut last = BTreeSet::new();
    println!("{}", line(&last)?);
    io::stdout().flush()?;
    let mut number = 0_u16;
    loop {
        socket.send(&query(number, name))?;
        if let Ok(length) = socket.recv(&mut buffer)
            && let Some(found) = addresses(&buffer[..length], number)
            && last != found
        {
            println!("{}", line(&found)?);
            io::stdout().flush()?;
            last = found;
        }
        number = number.wrapping_add(1);
        sleep(pause);
    }
}

fn line(found: &BTreeSet<Ipv4Addr>) -> io::Result<String> {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).map_err(io::Error::other)?;
    let list: Vec<String> = found.iter().map(Ipv4Addr::to_string).collect();
    Ok(format!("{} {} {}", now.as_micros(), found.len(), list.join(",")))
}

fn query(number: u16, name: &str) -> Vec<u8> {
    let mut packet = number.to_be_bytes().to_vec();
    // Recursion desired, one question, one additional record.
    packet.extend([1, 0, 0, 1, 0, 0, 0, 0, 0, 1]);
    for label in name.trim_end_matches('.').split('.') {
        // The maximum length of a label is 63 bytes.
        packet.push(label.len().min(63) as u8);
        packet.extend(label.bytes().take(63));
    }
    packet.extend([0, 0, 1, 0, 1]);
    // OPT record: root name, type 41, maximum size, no flags, no data.
    packet.extend([0, 0, 41]);
    packet.extend(LARGEST.to_be_bytes());
    packet.extend([0; 6]);
    packet
}

/// Returns the A records of a response. Returns `None` if it is truncated or belongs to another
/// query.
fn addresses(packet: &[u8], number: u16) -> Option<BTreeSet<Ipv4Addr>> {
    let word = |at: usize| Some(u16::from_be_bytes([*packet.get(at)?, *packet.get(at + 1)?]));
    let truncated = packet.get(2)? & 2 != 0;
    if word(0)? != number || truncated {
        return None;
    }
    let mut at = HEADER;
    for _ in 0..word(4)? {
        at = skip_name(packet, at)? + 4;
    }
    let mut found = BTreeSet::new();
    for _ in 0..word(6)? {
        at = skip_name(packet, at)?;
        let (kind, length) = (word(at)?, usize::from(word(at + 8)?));
        let data = packet.get(at + 10..at + 10 + length)?;
        if kind == TYPE_A
            && let Ok(bytes) = <[u8; 4]>::try_from(data)
        {
            found.insert(Ipv4Addr::from(bytes));
        }
        at += 10 + length;
    }
    Some(found)
}

fn skip_name(packet: &[u8], mut at: usize) -> Option<usize> {
    loop {
        match *packet.get(at)? {
            0 => return Some(at + 1),
            length if length & POINTER == POINTER => return Some(at + 2),
            length => at += 1 + usize::from(length),
        }
    }
}
