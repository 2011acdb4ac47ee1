//! Addresses of this node, given by value or by interface, or detected.

mod own;

use std::net::{IpAddr, SocketAddr, UdpSocket};

use tonic::Status;
use weft_identity::HostPort;
use weft_model::object::NodeAddresses;
use weft_worker::host::facts;

use super::{
    membership::AddressSource,
    refusal::{failed, invalid},
};

pub(crate) use own::asked;
pub use own::{Asked, OwnAddresses, reachable};

/// Returns this host's source address for packets to a manager, advertised by default on hosts with
/// several addresses. No packet is sent.
pub async fn source_for_manager(manager: &HostPort) -> Option<IpAddr> {
    let mut sources = manager.resolve().await.into_iter().filter_map(|to| source_towards(&to));
    sources.find(|ip| is_own(*ip).unwrap_or(false))
}

/// Returns an address of the other IP version on the interface that carries all of the node's traffic.
pub fn of_other_family(own: NodeAddresses) -> Option<IpAddr> {
    let all = facts::addresses().ok().filter(|_| own.data_path == own.address.ip())?;
    let (link, _) = all.iter().find(|(_, ip)| *ip == own.data_path)?;
    let others = all.iter().filter(|(on, ip)| on == link && ip.is_ipv4() != own.address.is_ipv4());
    others.filter_map(|(_, ip)| reachable("", *ip).ok()).min()
}

/// Returns whether an interface of this host has the address.
pub fn is_own(ip: IpAddr) -> Result<bool, Status> {
    Ok(all()?.iter().any(|(_, own)| *own == ip))
}

/// Asks the kernel for the source address of packets to `to`.
pub fn source_towards(to: &SocketAddr) -> Option<IpAddr> {
    let any: SocketAddr = if to.is_ipv4() { ([0; 4], 0).into() } else { ([0; 16], 0).into() };
    let socket = UdpSocket::bind(any).ok()?;
    socket.connect(to).ok()?;
    socket.local_addr().ok().map(|own| own.ip())
}

/// Checks that the daemon listens on the advertised address.
fn check_family(advertised: SocketAddr, listen: SocketAddr) -> Result<(), Status> {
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

/// Records how an address was chosen. `given` is the user's text, if that has named it.
fn source(given: Option<&str>, address: IpAddr) -> AddressSource {
    let addresses = facts::addresses().unwrap_or_default();
    let link = addresses.iter().find(|(_, own)| *own == address).map(|(link, _)| link.clone());
    let link = link.unwrap_or_default();
    let by_value = given.is_some_and(|text| !text.starts_with(&link));
    let others = addresses.iter().filter(|(on, ip)| by_value && *on == link && *ip != address);
    let passed_over = others.map(|(_, ip)| *ip).collect();
    AddressSource { link, by_user: given.is_some(), original: Some(address), passed_over }
}

/// Reads `--listen-addr` of `cluster init`, `join` and `restore`, `IP|IFACE[:PORT]`. Returns `None`
/// if the daemon's setting `configured` applies.
pub fn listen(text: &str, configured: SocketAddr) -> Result<Option<SocketAddr>, Status> {
    if text.is_empty() {
        return Ok(None);
    }
    let asked = parse("--listen-addr", text, configured.port())?;
    if !configured.ip().is_unspecified() && asked.ip() != configured.ip() {
        return Err(invalid(
            format!("invalid --listen-addr {text:?}: the daemon is restricted to {configured}"),
            &format!("start it with weft daemon --listen-addr {asked}"),
        ));
    }
    Ok(Some(asked).filter(|asked| bound(Some(*asked), configured) != configured))
}

/// Returns the address of the cluster port, given that of `--listen-addr`.
pub fn bound(asked: Option<SocketAddr>, configured: SocketAddr) -> SocketAddr {
    match asked {
        // "All addresses" are those of the setting, which may have been restricted since.
        Some(asked) if asked.ip().is_unspecified() => {
            SocketAddr::new(configured.ip(), asked.port())
        }
        Some(asked) => asked,
        None => configured,
    }
}

/// Parses `IP|IFACE[:PORT]`.
fn parse(flag: &str, text: &str, port: u16) -> Result<SocketAddr, Status> {
    let plain = text.parse().or_else(|_| text.parse().map(|ip| SocketAddr::new(ip, port)));
    let address = match (plain, text.rsplit_once(':')) {
        (Ok(address), _) => address,
        (Err(_), None) => SocketAddr::new(link_address(flag, text)?, port),
        (Err(_), Some((link, number))) => {
            let number = number.parse::<u16>().map_err(|_| {
                invalid(
                    format!("invalid {flag} {text:?}: the port must be a number"),
                    "write it as IP, IP:PORT, INTERFACE or INTERFACE:PORT",
                )
            })?;
            SocketAddr::new(link_address(flag, link)?, number)
        }
    };
    if address.port() == 0 {
        return Err(invalid(
            format!("invalid {flag} {text:?}: the port must be from 1 to 65535"),
            "omit the port to use 2377",
        ));
    }
    Ok(address)
}

fn all() -> Result<Vec<(String, IpAddr)>, Status> {
    facts::addresses().map_err(|error| failed("cannot read the addresses of this machine", &error))
}

fn format_addresses(addresses: &[(String, IpAddr)]) -> String {
    let list: Vec<_> = addresses.iter().map(|(link, ip)| format!("{ip} on {link}")).collect();
    if list.is_empty() { "none".to_owned() } else { list.join(", ") }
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
