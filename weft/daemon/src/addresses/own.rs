//! The choice of this node's addresses when it creates, joins or restores a cluster.

use std::net::{IpAddr, SocketAddr};

use tonic::Status;
use weft_model::{ClusterId, NodeId, object::NodeAddresses, spec::Role};

use super::{check_family, is_own, link_address, only_address, parse, source, source_towards};
use crate::{
    membership::{AddressSource, Closure, Member, Public},
    refusal::invalid,
};

/// The options of `cluster init`, `join` and `restore`, as the user gave them.
#[derive(Clone, Copy, Debug)]
pub struct Asked<'a> {
    pub listen: &'a str,
    pub advertise: &'a str,
    pub data_path: &'a str,
    pub public: &'a str,
}

/// Returns the [`Asked`] of a request. The three requests share the names of these fields.
macro_rules! asked {
    ($request:ident) => {
        $crate::addresses::Asked {
            listen: &$request.listen_addr,
            advertise: &$request.advertise_addr,
            data_path: &$request.data_path_addr,
            public: &$request.public_addr,
        }
    };
}
pub(crate) use asked;

#[derive(Clone, Debug)]
pub struct OwnAddresses {
    /// Addresses of the host's interfaces.
    pub local: NodeAddresses,
    pub public: Public,
    pub closure: Closure,
    /// See [`Member::extra_port`].
    pub extra_port: Option<u16>,
    /// Address of the cluster port.
    pub bound: SocketAddr,
    listen: Option<SocketAddr>,
    address_chosen: AddressSource,
    data_path_chosen: AddressSource,
}

impl OwnAddresses {
    /// Chooses the addresses. One that is on no interface is taken as a public one. `configured` is
    /// the daemon's listen address, and `detected` the source of packets to a manager.
    pub fn choose(
        asked: Asked<'_>,
        configured: SocketAddr,
        detected: Option<IpAddr>,
    ) -> Result<Self, Status> {
        let listen = super::listen(asked.listen, configured)?;
        let bound = super::bound(listen, configured);
        let (named, public) = control_addresses(asked, bound.port())?;
        let only_ip = listen.map(|listen| listen.ip()).filter(|ip| !ip.is_unspecified());
        let address = match (named, only_ip) {
            (Some(address), _) => address,
            (None, Some(ip)) => SocketAddr::new(listening(ip)?, bound.port()),
            (None, None) => SocketAddr::new(detect(detected, public, bound)?, bound.port()),
        };
        if only_ip.is_some_and(|ip| ip != address.ip()) {
            return Err(invalid(
                format!(
                    "invalid --advertise-addr {address}: this node would only listen on {bound}"
                ),
                "give the same address to --listen-addr and --advertise-addr",
            ));
        }
        check_family(address, bound)?;
        let (named_path, public_path) = data_path(asked.data_path, address.ip())?;
        let local = NodeAddresses { address, data_path: named_path.unwrap_or(address.ip()) };
        let mut own = Public::default();
        if let Some(public) = public {
            check_translation(public.ip(), address.ip())?;
            own = own.at(public, local);
        }
        if let Some(public) = public_path {
            check_translation(public, local.data_path)?;
            own.data_path = Some(public);
        }
        Ok(Self {
            local,
            public: own,
            closure: Closure::default(),
            extra_port: None,
            bound,
            listen,
            address_chosen: source(named.and(Some(asked.advertise)), address.ip()),
            data_path_chosen: source(named_path.and(Some(asked.data_path)), local.data_path),
        })
    }

    /// Returns the addresses that the other nodes are told.
    pub fn announced(&self) -> NodeAddresses {
        self.public.announced(self.local)
    }

    /// Replaces the addresses of a member. A data path of its own stays unless another is given.
    pub fn replace_in(self, member: &mut Member) {
        let is_given = self.data_path_chosen.by_user
            || self.public.data_path != self.public.address.map(|it| it.ip());
        if is_given || !member.data_path_chosen.by_user {
            (member.data_path, member.data_path_chosen) =
                (self.local.data_path, self.data_path_chosen);
            member.public.data_path = self.public.data_path;
        }
        (member.address, member.address_chosen) = (self.local.address, self.address_chosen);
        (member.public.address, member.public_name) = (self.public.address, None);
    }

    /// Returns the membership of a node with these addresses that knows no manager but itself.
    pub fn member(self, node: NodeId, cluster: ClusterId, number: u64, role: Role) -> Member {
        Member {
            node,
            cluster,
            number,
            role,
            managers: vec![self.announced().address],
            address: self.local.address,
            data_path: self.local.data_path,
            public: self.public,
            private_paths: Default::default(),
            address_chosen: self.address_chosen,
            data_path_chosen: self.data_path_chosen,
            listen: self.listen,
            closure: self.closure,
            extra_port: self.extra_port,
            contacts: Vec::new(),
            public_name: None,
            proxy: None,
        }
    }
}

/// Returns the host's own and the public address among `--advertise-addr` and `--public-addr`.
fn control_addresses(
    asked: Asked<'_>,
    port: u16,
) -> Result<(Option<SocketAddr>, Option<SocketAddr>), Status> {
    let (mut own, mut public) = (None, None);
    for (flag, text) in [("--advertise-addr", asked.advertise), ("--public-addr", asked.public)] {
        if text.is_empty() {
            continue;
        }
        let address = parse(flag, text, port)?;
        // A loopback address is for a cluster of one node.
        let is_alone = flag == "--advertise-addr" && address.ip().is_loopback();
        let (slot, both) = match is_alone || is_own(reachable(flag, address.ip())?)? {
            true => (&mut own, "both are addresses of this machine"),
            false => (&mut public, "neither is an address of this machine"),
        };
        if let Some(other) = slot.replace(address).filter(|other| *other != address) {
            return Err(invalid(
                format!("--advertise-addr {other} and --public-addr {address} conflict: {both}"),
                "give only --advertise-addr, with the address that all other nodes can reach",
            ));
        }
    }
    Ok((own, public))
}

/// Returns the address of `--data-path-addr` as the host's own, or as a public one.
fn data_path(text: &str, control: IpAddr) -> Result<(Option<IpAddr>, Option<IpAddr>), Status> {
    const FLAG: &str = "--data-path-addr";
    match text.parse::<IpAddr>() {
        Ok(ip) if ip == control || is_own(reachable(FLAG, ip)?)? => Ok((Some(ip), None)),
        Ok(ip) => Ok((None, Some(ip))),
        Err(_) if text.is_empty() => Ok((None, None)),
        Err(_) => Ok((Some(link_address(FLAG, text)?), None)),
    }
}

/// Returns the host's address if the user has named none.
fn detect(
    detected: Option<IpAddr>,
    public: Option<SocketAddr>,
    bound: SocketAddr,
) -> Result<IpAddr, Status> {
    let Some(public) = public else { return detected.map_or_else(only_address, Ok) };
    let candidates = [Some(bound.ip()), detected, source_towards(&public)];
    for ip in candidates.into_iter().flatten() {
        if ip.is_ipv4() == public.is_ipv4() && is_own(ip)? {
            return Ok(ip);
        }
    }
    only_address()
}

fn listening(ip: IpAddr) -> Result<IpAddr, Status> {
    if ip.is_loopback() || is_own(ip)? {
        return Ok(ip);
    }
    Err(invalid(
        format!("invalid --listen-addr {ip}: not an address of this machine"),
        "a public address that is on no interface belongs in --public-addr",
    ))
}

/// Refuses an address that can lead to no other machine.
pub fn reachable(flag: &str, ip: IpAddr) -> Result<IpAddr, Status> {
    let on_link_only = match ip {
        IpAddr::V4(ip) => ip.is_link_local() || ip.is_broadcast(),
        IpAddr::V6(ip) => ip.is_unicast_link_local(),
    };
    if ip.is_unspecified() || ip.is_loopback() || ip.is_multicast() || on_link_only {
        return Err(invalid(
            format!("invalid {flag} {ip}: other nodes cannot reach it"),
            "give an address of this machine that other nodes can reach",
        ));
    }
    Ok(ip)
}

fn check_translation(public: IpAddr, own: IpAddr) -> Result<(), Status> {
    if public.is_ipv4() == own.is_ipv4() && !own.is_loopback() {
        return Ok(());
    }
    Err(invalid(
        format!("{public} is not an address of this machine, and cannot stand for {own}"),
        "name the interface that it leads to with --advertise-addr, and itself with --public-addr",
    ))
}
