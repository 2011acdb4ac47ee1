//! Name resolution with a container's /etc/hosts and /etc/resolv.conf.

use std::{
    fs::File,
    io::{self, Read as _},
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket},
    path::Path,
};

use weft_dns::{
    codec::{CLASS_IN, Rcode, flag, name, record, rtype, u16_at},
    files::upstreams_from_resolv_conf,
};

use super::TIMEOUT;

/// The container can write to its files, so only this much is read.
const FILE_BYTES_MAX: u64 = 1 << 20;
/// Number of search domains that musl and older versions of glibc use.
const SEARCH_MAX: usize = 6;

/// Returns the addresses of `host`, and where they were found. They are of IPv4 if it has any,
/// unless `ipv6` is set.
pub(super) fn resolve(etc: &Path, host: &str, ipv6: bool) -> io::Result<(Vec<IpAddr>, String)> {
    if let Some(address) = in_hosts(&read(&etc.join("hosts"))?, host, ipv6) {
        return Ok((vec![address], "/etc/hosts".to_owned()));
    }
    let conf = read(&etc.join("resolv.conf"))?;
    let server = upstreams_from_resolv_conf(&conf).first().copied();
    let server = server.ok_or_else(|| io::Error::other("/etc/resolv.conf has no name server"))?;
    let search = conf.lines().filter_map(|line| line.strip_prefix("search "));
    let search = search.flat_map(str::split_whitespace).take(SEARCH_MAX);
    for name in [host.to_owned()].into_iter().chain(search.map(|it| format!("{host}.{it}"))) {
        for kind in [rtype::A, rtype::AAAA].into_iter().skip(ipv6.into()) {
            let addresses = query(server, &name, kind)?;
            if !addresses.is_empty() {
                return Ok((addresses, format!("DNS server {}", server.ip())));
            }
        }
    }
    let missing = if ipv6 { "no IPv6 address" } else { "no such name" };
    Err(io::Error::other(format!("{missing} on the container's networks or in DNS")))
}

fn read(path: &Path) -> io::Result<String> {
    let mut bytes = Vec::new();
    File::open(path)?.take(FILE_BYTES_MAX).read_to_end(&mut bytes)?;
    Ok(String::from_utf8_lossy(&bytes).into_owned())
}

fn in_hosts(hosts: &str, host: &str, ipv6: bool) -> Option<IpAddr> {
    hosts.lines().find_map(|line| {
        let mut words = line.split('#').next()?.split_whitespace();
        let address = words.next()?.parse().ok().filter(|it: &IpAddr| it.is_ipv6() || !ipv6)?;
        words.any(|name| name.eq_ignore_ascii_case(host)).then_some(address)
    })
}

/// Returns a socket with a route to `to`. No packet is sent.
pub(super) fn socket_to(to: SocketAddr) -> io::Result<UdpSocket> {
    let any: IpAddr =
        if to.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
    let socket = UdpSocket::bind((any, 0))?;
    socket.connect(to)?;
    socket.set_read_timeout(Some(TIMEOUT))?;
    Ok(socket)
}

fn query(server: SocketAddr, host: &str, kind: u16) -> io::Result<Vec<IpAddr>> {
    let name = name::encode(host).ok_or_else(|| io::Error::other("not a valid DNS name"))?;
    let header = [rand::random(), flag::RD, 1, 0, 0, 0].map(u16::to_be_bytes).concat();
    let question = [header, name, [kind, CLASS_IN].map(u16::to_be_bytes).concat()].concat();
    let failed = |what| {
        io::Error::other(format!(
            "not on the container's networks, and DNS server {} {what}",
            server.ip()
        ))
    };
    let socket = socket_to(server)?;
    socket.send(&question)?;
    let mut reply = [0; 512];
    let length = socket.recv(&mut reply).map_err(|_| failed("does not answer"))?;
    let reply = &reply[..length];
    let code = u16_at(reply, 2).map(|flags| flags & flag::RCODE);
    if ![Some(Rcode::NoError as u16), Some(Rcode::NxDomain as u16)].contains(&code) {
        return Err(failed("cannot resolve it"));
    }
    Ok(record::addresses(reply))
}
