//! Addresses of this node, given by value or by interface, or detected.

use std::net::{IpAddr, SocketAddr, UdpSocket};

use tonic::Status;
use weft_proto::tls::HostPort;
use weft_worker::facts;

use super::{
    membership::AddressSource,
    refusal::{failed, invalid},
};

/// Returns the address to advertise to other nodes: `IP|IFACE[:PORT]`, or the only address of the
/// machine if `text` is empty.
///
/// # Errors
/// If the address does not belong to this machine, or there is none or more than one to choose
/// from.
pub fn advertised(text: &str, port: u16) -> Result<SocketAddr, Status> {
    if text.is_empty() {
        return Ok(SocketAddr::new(only_address()?, port));
    }
    if let Ok(address) = text.parse::<SocketAddr>() {
        check_port(text, address.port())?;
        return Ok(SocketAddr::new(local("--advertise-addr", address.ip())?, address.port()));
    }
    if let Ok(ip) = text.parse::<IpAddr>() {
        return Ok(SocketAddr::new(local("--advertise-addr", ip)?, port));
    }
    let (link, port) = match text.rsplit_once(':') {
        Some((link, number)) => {
            let number = number.parse::<u16>().map_err(|_| {
                invalid(
                    format!("invalid --advertise-addr {text:?}: the port must be a number"),
                    "write it as IP, IP:PORT, INTERFACE or INTERFACE:PORT",
                )
            })?;
            (link, number)
        }
        None => (text, port),
    };
    check_port(text, port)?;
    Ok(SocketAddr::new(link_address("--advertise-addr", link)?, port))
}

/// Returns this host's source address for packets to a manager, advertised by default on hosts with
/// several addresses. Empty if unknown; no packet is sent.
pub async fn source_for_manager(manager: &HostPort) -> String {
    let found = tokio::net::lookup_host((manager.host(), manager.port())).await;
    let own = all().unwrap_or_default();
    let is_own = |ip: &IpAddr| own.iter().any(|(_, address)| address == ip);
    let mut sources = found.into_iter().flatten().filter_map(|to| source_towards(&to));
    sources.find(is_own).map(|ip| ip.to_string()).unwrap_or_default()
}

/// Asks the kernel for the source address of packets to `to`.
pub fn source_towards(to: &SocketAddr) -> Option<IpAddr> {
    let any: SocketAddr = if to.is_ipv4() { ([0; 4], 0).into() } else { ([0; 16], 0).into() };
    let socket = UdpSocket::bind(any).ok()?;
    socket.connect(to).ok()?;
    socket.local_addr().ok().map(|own| own.ip())
}

/// Checks that the daemon listens on the advertised address.
///
/// # Errors
/// If the daemon only listens on the other address family.
pub fn check_family(advertised: SocketAddr, listen: SocketAddr) -> Result<(), Status> {
    let both = listen.is_ipv6() && listen.ip().is_unspecified();
    if both || advertised.is_ipv4() == listen.is_ipv4() {
        return Ok(());
    }
    Err(invalid(
        format!("invalid --advertise-addr {advertised}: the daemon only listens on {listen}"),
        &format!(
            "start the daemon with --listen-addr [::]:{}, which accepts IPv4 as well",
            listen.port()
        ),
    ))
}

/// Returns the address for overlay traffic: `IP|IFACE`, or the advertised address if `text` is
/// empty.
///
/// # Errors
/// If the address does not belong to this machine.
pub fn data_path(text: &str, advertised: IpAddr) -> Result<IpAddr, Status> {
    if text.is_empty() {
        return Ok(advertised);
    }
    match text.parse::<IpAddr>() {
        Ok(ip) => local("--data-path-addr", ip),
        Err(_) => link_address("--data-path-addr", text),
    }
}

/// Records how an address was chosen; `text` is what the user gave.
pub fn source(text: &str, address: IpAddr) -> AddressSource {
    let addresses = facts::addresses().unwrap_or_default();
    let link = addresses.into_iter().find(|(_, own)| *own == address).map(|(link, _)| link);
    AddressSource { link: link.unwrap_or_default(), by_user: !text.is_empty() }
}

/// Checks `--listen-addr` of `cluster init` and `join`, `IP|IFACE[:PORT]`, against the daemon's
/// listen address. An empty text matches any address.
///
/// # Errors
/// If the address or port differs.
pub fn check_listen(text: &str, listen: SocketAddr) -> Result<(), Status> {
    if text.is_empty() {
        return Ok(());
    }
    let with_port = text.parse::<SocketAddr>();
    let asked = with_port.or_else(|_| text.parse().map(|ip| SocketAddr::new(ip, listen.port())));
    let asked = match asked {
        Ok(asked) => asked,
        Err(_) => {
            let (link, port) = text.rsplit_once(':').unwrap_or((text, ""));
            let port = port.parse().unwrap_or(listen.port());
            SocketAddr::new(link_address("--listen-addr", link)?, port)
        }
    };
    let everywhere = listen.ip().is_unspecified();
    if asked.port() == listen.port() && (everywhere || asked.ip() == listen.ip()) {
        return Ok(());
    }
    Err(invalid(
        format!("invalid --listen-addr {text:?}: the daemon listens on {listen}"),
        &format!("start it with weft daemon --listen-addr {asked}"),
    ))
}

fn check_port(text: &str, port: u16) -> Result<(), Status> {
    if port == 0 {
        return Err(invalid(
            format!("invalid --advertise-addr {text:?}: the port must be from 1 to 65535"),
            "omit the port to use 2377",
        ));
    }
    Ok(())
}

fn all() -> Result<Vec<(String, IpAddr)>, Status> {
    facts::addresses().map_err(|error| failed("cannot read the addresses of this machine", &error))
}

fn format_addresses(addresses: &[(String, IpAddr)]) -> String {
    let list: Vec<_> = addresses.iter().map(|(link, ip)| format!("{ip} on {link}")).collect();
    if list.is_empty() { "none".to_owned() } else { list.join(", ") }
}

fn local(flag: &str, ip: IpAddr) -> Result<IpAddr, Status> {
    if ip.is_unspecified() || ip.is_loopback() || ip.is_multicast() {
        return Err(invalid(
            format!("invalid {flag} {ip}: other nodes cannot reach it"),
            "give an address of this machine that other nodes can reach",
        ));
    }
    let addresses = all()?;
    if addresses.iter().any(|(_, own)| *own == ip) {
        return Ok(ip);
    }
    Err(invalid(
        format!("invalid {flag} {ip}: not an address of this machine"),
        &format!("its addresses: {}", format_addresses(&addresses)),
    ))
}

fn link_address(flag: &str, link: &str) -> Result<IpAddr, Status> {
    let addresses = all()?;
    let own: Vec<_> = addresses.iter().filter(|(name, _)| name == link).collect();
    let v4 = own.iter().find(|(_, ip)| ip.is_ipv4());
    v4.or(own.first()).map(|(_, ip)| *ip).ok_or_else(|| {
        invalid(
            format!("invalid {flag} {link:?}: not an address or an interface with an address"),
            &format!("this machine's addresses: {}", format_addresses(&addresses)),
        )
    })
}

fn only_address() -> Result<IpAddr, Status> {
    let mut addresses = all()?;
    addresses.retain(|(link, _)| !facts::is_guest_bridge(link));
    let v4: Vec<_> = addresses.iter().filter(|(_, ip)| ip.is_ipv4()).collect();
    let candidates = if v4.is_empty() { addresses.iter().collect() } else { v4 };
    match candidates.as_slice() {
        [(_, only)] => Ok(*only),
        [] => Err(invalid(
            "could not choose an address to advertise: this machine has none",
            "configure an address other nodes can reach, then give --advertise-addr",
        )),
        _ => Err(invalid(
            "could not choose an address to advertise: this machine has several",
            &format!("give one of them as --advertise-addr: {}", format_addresses(&addresses)),
        )),
    }
}
