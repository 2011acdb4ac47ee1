//! Rules of a service: whom it accepts on its networks, and where it may connect outside of them.

use std::{
    fmt,
    net::{IpAddr, Ipv4Addr},
    ops::RangeInclusive,
};

use ipnet::IpNet;
use serde::{Deserialize, Serialize};

use super::{Field, Invalid, Protocol, check_name, policy::POLICY_PORTS_MAX};

/// Maximum length of a list, with each port of a range counted.
pub const RULES_MAX: usize = 1_024;
/// The name that matches all others.
const ANY: &str = "*";
const NODES: &str = "host";
const LOOKUP: &str = "dns";
const DNS_PORT: u16 = 53;
/// Azure's WireServer, which is also its DNS server.
const AZURE: IpAddr = IpAddr::V4(Ipv4Addr::new(168, 63, 129, 16));

/// A missing list allows everything, and an empty one nothing.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NetworkRules {
    pub accept: Option<Vec<Rule>>,
    pub egress: Option<Vec<Rule>>,
    /// Whether the lists are only compared with the recorded flows.
    pub audit: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Rule {
    pub peer: RulePeer,
    pub ports: RulePorts,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum RulePeer {
    /// A member of a network or a DNS name, in lower case. A leading `*` matches any text.
    Name(String),
    Prefix(IpNet),
    /// All nodes of the cluster, with their published ports.
    Nodes,
    /// A prefix of a confined task, which opens no node even if it is a single address.
    Outside(IpNet),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum RulePorts {
    /// All ports and protocols.
    All,
    /// The first and the last port.
    Range(Protocol, u16, u16),
    /// None: the name may only be resolved.
    Lookup,
}

/// The port of a connection; `None` for a protocol without ports.
pub type UsedPort = Option<(Protocol, u16)>;

/// Where a connection leads outside of its sender's networks.
#[derive(Clone, Copy, Debug)]
pub struct Destination<'a> {
    pub address: IpAddr,
    /// The name for which the sender got the address.
    pub name: Option<&'a str>,
    pub is_node: bool,
}

/// Returns the prefixes that only a rule for a single address opens: the link-local ones, and the
/// other addresses at which clouds serve the credentials of a machine. The data sources of cloud-init
/// have most of these.
pub fn guarded_prefixes() -> [IpNet; 9] {
    [
        IpNet::new_assert([169, 254, 0, 0].into(), 16),
        IpNet::new_assert([100, 100, 100, 200].into(), 32),
        IpNet::new_assert([0xfe80, 0, 0, 0, 0, 0, 0, 0].into(), 10),
        IpNet::new_assert([0xfd00, 0xec2, 0, 0, 0, 0, 0, 0].into(), 64),
        AZURE.into(),
        // Google, Oracle, Scaleway and Akamai.
        IpNet::new_assert([0xfd20, 0xce, 0, 0, 0, 0, 0, 0x254].into(), 128),
        IpNet::new_assert([0xfd00, 0xc1, 0, 0, 0, 0, 0xa9fe, 0xa9fe].into(), 128),
        IpNet::new_assert([0xfd00, 0x42, 0, 0, 0, 0, 0, 0x42].into(), 128),
        IpNet::new_assert([0xfd00, 0xa9fe, 0xa9fe, 0, 0, 0, 0, 1].into(), 128),
    ]
}

pub fn is_guarded(address: IpAddr) -> bool {
    guarded_prefixes().iter().any(|prefix| prefix.contains(&address))
}

impl RulePorts {
    pub fn allow(self, port: UsedPort) -> bool {
        self.each().any(|own| own.is_none() || own == port)
    }

    /// Returns the ports one by one, or `None` for all.
    pub fn each(self) -> impl Iterator<Item = UsedPort> {
        let range: Option<(Protocol, RangeInclusive<u16>)> = match self {
            Self::Range(protocol, first, last) => Some((protocol, first..=last)),
            Self::All | Self::Lookup => None,
        };
        let ports =
            range.into_iter().flat_map(|(protocol, all)| all.map(move |it| Some((protocol, it))));
        ports.chain((self == Self::All).then_some(None))
    }

    fn parse(text: &str) -> Result<Self, String> {
        if text == LOOKUP {
            return Ok(Self::Lookup);
        }
        let (numbers, protocol) = text.split_once('/').unwrap_or((text, "tcp"));
        let protocol = protocol
            .parse()
            .ok()
            .filter(|it| *it != Protocol::Sctp)
            .ok_or("the protocol must be tcp or udp")?;
        let (first, last) = numbers.split_once('-').unwrap_or((numbers, numbers));
        match (first.parse::<u16>(), last.parse::<u16>()) {
            (Ok(first @ 1..), Ok(last)) if first <= last => {
                match usize::from(last - first) < POLICY_PORTS_MAX {
                    true => Ok(Self::Range(protocol, first, last)),
                    false => Err(format!(
                        "a range has at most {POLICY_PORTS_MAX} ports; a rule without a port allows all"
                    )),
                }
            }
            _ => Err("a port is a number from 1 to 65535".to_owned()),
        }
    }
}

impl Rule {
    /// Parses `NAME[:PORTS]`, where the name is that of a service, of an attachment, or `*`.
    pub fn accept(text: &str) -> Result<Self, Invalid> {
        let invalid = |why: &str| {
            Invalid::new(Field::Accept, text, why)
                .hint("write SERVICE or SERVICE:PORT, such as web:5432")
        };
        let (name, ports) = split(text).map_err(|why| invalid(&why))?;
        if prefix(&name).is_some() {
            return Err(invalid("clients are named, because their addresses change"));
        }
        if name != ANY {
            check_name(Field::Accept, &name).map_err(|error| invalid(&error.reason))?;
        }
        if ports == RulePorts::Lookup {
            return Err(invalid("a port is a number from 1 to 65535"));
        }
        Ok(Self { peer: RulePeer::Name(name), ports })
    }

    /// Parses `DESTINATION[:PORTS]`. An IPv6 destination with ports is in brackets.
    pub fn egress(text: &str) -> Result<Self, Invalid> {
        let hint =
            "write a name, address, prefix or host, such as api.example.com:443 or 10.1.0.0/16";
        let invalid = |why: &str| Invalid::new(Field::Egress, text, why).hint(hint);
        let (name, ports) = split(text).map_err(|why| invalid(&why))?;
        let peer = match prefix(&name) {
            Some(net) if net != net.trunc() => {
                return Err(invalid(&format!("the prefix begins at {}", net.network())));
            }
            Some(net)
                if net.prefix_len() < net.max_prefix_len()
                    && guarded_prefixes().iter().any(|it| it.contains(&net)) =>
            {
                return Err(invalid("link-local addresses are allowed one by one"));
            }
            Some(net) => RulePeer::Prefix(net),
            None if name == NODES => RulePeer::Nodes,
            None => RulePeer::Name(pattern(&name).map_err(invalid)?.to_owned()),
        };
        if ports == RulePorts::Lookup && !matches!(peer, RulePeer::Name(_)) {
            return Err(invalid("only a name can be resolved"));
        }
        Ok(Self { peer, ports })
    }

    pub fn has_name(&self, name: &str) -> bool {
        let RulePeer::Name(own) = &self.peer else { return false };
        match own.strip_prefix(ANY) {
            // In the text of a query, a dot inside a label is escaped.
            Some(suffix) => name.ends_with(suffix),
            None => own.eq_ignore_ascii_case(name),
        }
    }

    /// Like [`Self::has_name`], without wildcards.
    pub fn names_only(&self, name: &str) -> bool {
        matches!(&self.peer, RulePeer::Name(own) if own.eq_ignore_ascii_case(name))
    }

    /// Returns whether queries for a name are forwarded. A rule for all addresses would be of
    /// little use without names.
    pub fn resolves(&self, name: &str) -> bool {
        self.has_name(name)
            || matches!(self.peer, RulePeer::Prefix(net) | RulePeer::Outside(net) if net.prefix_len() == 0)
    }

    pub fn accepts(&self, client: &str, port: UsedPort) -> bool {
        self.has_name(client) && self.ports.allow(port)
    }

    pub fn opens(&self, to: Destination<'_>, port: UsedPort) -> bool {
        let is_ordinary = !to.is_node && !is_guarded(to.address);
        self.ports.allow(port)
            && match &self.peer {
                RulePeer::Nodes => to.is_node,
                RulePeer::Outside(net) => is_ordinary && net.contains(&to.address),
                RulePeer::Prefix(net) => {
                    *net == to.address.into() || is_ordinary && net.contains(&to.address)
                }
                RulePeer::Name(_) => is_ordinary && to.name.is_some_and(|name| self.has_name(name)),
            }
    }
}

/// Reads an address or CIDR.
pub fn prefix(text: &str) -> Option<IpNet> {
    text.parse().ok().or_else(|| text.parse::<IpAddr>().ok().map(IpNet::from))
}

fn split(text: &str) -> Result<(String, RulePorts), String> {
    let text = text.trim().to_ascii_lowercase();
    if text.contains("://") {
        return Err("is a URL".to_owned());
    }
    let (peer, ports) =
        match text.rsplit_once(':').filter(|_| !text.ends_with(']') && prefix(&text).is_none()) {
            Some((peer, ports)) => (peer, RulePorts::parse(ports.trim())?),
            None => (&*text, RulePorts::All),
        };
    Ok((peer.strip_circumfix('[', ']').unwrap_or(peer).to_owned(), ports))
}

fn pattern(text: &str) -> Result<&str, &'static str> {
    let text = text.strip_suffix('.').unwrap_or(text);
    let name = text.strip_prefix("*.").unwrap_or(text);
    let is_label = |it: &str| {
        (1..=63).contains(&it.len())
            && it.bytes().all(|it| it.is_ascii_alphanumeric() || b"-_".contains(&it))
    };
    let is_numeric =
        name.rsplit('.').next().is_some_and(|it| it.bytes().all(|it| it.is_ascii_digit()));
    match name {
        _ if text == ANY => Ok(text),
        _ if !name.is_ascii() => Err("an international name is written in its form with xn--"),
        _ if name.contains(ANY) => Err("* may only be the first label"),
        _ if name.len() > 253 || is_numeric || !name.split('.').all(is_label) => {
            Err("is neither a DNS name nor an address")
        }
        _ => Ok(text),
    }
}

impl fmt::Display for Rule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let peer = match &self.peer {
            RulePeer::Name(name) => name.clone(),
            RulePeer::Nodes => NODES.to_owned(),
            RulePeer::Prefix(net) if net.prefix_len() == net.max_prefix_len() => {
                net.addr().to_string()
            }
            RulePeer::Prefix(net) | RulePeer::Outside(net) => net.to_string(),
        };
        let (protocol, first, last) = match self.ports {
            RulePorts::All => return f.write_str(&peer),
            RulePorts::Lookup => return write!(f, "{peer}:{LOOKUP}"),
            RulePorts::Range(protocol, first, last) => (protocol, first, last),
        };
        match peer.contains(':') {
            true => write!(f, "[{peer}]:{first}")?,
            false => write!(f, "{peer}:{first}")?,
        }
        if last > first {
            write!(f, "-{last}")?;
        }
        if protocol == Protocol::Tcp { Ok(()) } else { write!(f, "/{protocol}") }
    }
}

impl NetworkRules {
    /// Returns the field of a list that is given.
    pub fn field(&self) -> Option<Field> {
        self.egress.as_ref().map(|_| Field::Egress).or(self.accept.as_ref().map(|_| Field::Accept))
    }

    pub fn is_enforced(&self) -> bool {
        !self.audit && self.field().is_some()
    }

    /// Returns the rules that allow what either of the two allows.
    pub(crate) fn union(&self, other: &Self) -> Self {
        let both = |a: &Option<Vec<Rule>>, b: &Option<Vec<Rule>>| {
            Some([a.as_deref()?, b.as_deref()?].concat())
        };
        Self {
            accept: both(&self.accept, &other.accept),
            egress: both(&self.egress, &other.egress),
            audit: self.audit || other.audit,
        }
    }

    /// Repeats the change from the `old` rules to the `new` ones.
    pub(crate) fn follow(&mut self, old: &Self, new: &Self) {
        if self.audit || old.audit {
            return self.clone_from(new);
        }
        for (own, old, new) in [
            (&mut self.accept, &old.accept, &new.accept),
            (&mut self.egress, &old.egress, &new.egress),
        ] {
            match (own, old, new) {
                _ if old == new => {}
                (Some(own), Some(old), Some(new)) => {
                    own.retain(|rule| old.contains(rule) == new.contains(rule));
                    own.extend(new.iter().filter(|rule| !old.contains(rule)).cloned());
                }
                (own, ..) => own.clone_from(new),
            }
        }
    }

    /// Closes the guarded addresses and the nodes, whatever the list says, except at the granted `ports`.
    pub(crate) fn confine(&mut self, ports: &[u16]) {
        let everything =
            || ["0.0.0.0/0", "::/0", NODES].into_iter().flat_map(Rule::egress).collect();
        let egress = self.egress.get_or_insert_with(everything);
        let is_listed = |port: &u16| {
            egress.iter().any(|rule| {
                rule.peer == RulePeer::Nodes && rule.ports.allow(Some((Protocol::Tcp, *port)))
            })
        };
        let open = Vec::from_iter(ports.iter().copied().filter(is_listed));
        egress.retain_mut(|rule| {
            if let RulePeer::Prefix(net) = rule.peer {
                rule.peer = RulePeer::Outside(net);
            }
            rule.peer != RulePeer::Nodes
        });
        egress.extend(open.into_iter().map(|port| Rule {
            peer: RulePeer::Nodes,
            ports: RulePorts::Range(Protocol::Tcp, port, port),
        }));
    }

    /// `servers` are the container's own DNS servers, which the node asks on its behalf.
    pub(super) fn check(&self, servers: &[IpAddr]) -> Result<(), Invalid> {
        for (field, list) in [(Field::Accept, &self.accept), (Field::Egress, &self.egress)] {
            let count: usize = list.iter().flatten().map(|it| it.ports.each().count().max(1)).sum();
            if count > RULES_MAX {
                return Err(Invalid::new(
                    field,
                    count,
                    format!("at most {RULES_MAX} rules and ports"),
                )
                .hint("combine them with a prefix or *.DOMAIN"));
            }
        }
        let Some(egress) = self.egress.as_ref().filter(|it| !it.is_empty()) else { return Ok(()) };
        for &address in servers {
            let to = Destination { address, name: None, is_node: false };
            let port = Some((Protocol::Udp, DNS_PORT));
            let is_in_prefix = |rule: &Rule| {
                matches!(rule.peer, RulePeer::Prefix(net) if net.contains(&address))
                    && rule.ports.allow(port)
            };
            if !egress
                .iter()
                .any(|rule| rule.opens(to, port) || address == AZURE && is_in_prefix(rule))
            {
                let hint = format!("add the rule {}", Self::for_dns_server(address));
                return Err(Invalid::new(
                    Field::Egress,
                    address,
                    "the service's DNS server is not allowed",
                )
                .hint(hint));
            }
        }
        Ok(())
    }

    pub fn for_dns_server(address: IpAddr) -> Rule {
        Rule {
            peer: RulePeer::Prefix(address.into()),
            ports: RulePorts::Range(Protocol::Udp, DNS_PORT, DNS_PORT),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rules_have_one_spelling() {
        for (text, shown) in [
            (" API.Example.com.:443/TCP", "api.example.com:443"),
            ("*.example.com:dns", "*.example.com:dns"),
            ("10.0.0.1/32:53/udp", "10.0.0.1:53/udp"),
            ("10.0.0.0/8:80-90", "10.0.0.0/8:80-90"),
            ("fd00::/8:443", "[fd00::/8]:443"),
            ("[fd00::1]", "fd00::1"),
            ("Host", "host"),
        ] {
            let rule = Rule::egress(text).unwrap();
            assert_eq!(
                (rule.to_string().as_str(), Rule::egress(shown).unwrap()),
                (shown, rule.clone())
            );
        }
        for bad in [
            "",
            "https://a.example",
            "a.*.example",
            "10.0.0.256",
            "10.0.0.1/8",
            "a:0",
            "a:1-99",
            "a:9-1",
            "a:1/icmp",
            "host:dns",
            "169.254.0.0/16",
        ] {
            assert!(Rule::egress(bad).is_err(), "{bad}");
        }
        assert!(["10.0.0.1", "web:dns", "*.web", ""].iter().all(|bad| Rule::accept(bad).is_err()));
    }

    #[test]
    fn names_and_prefixes_open_no_node_and_no_link_local_address() {
        let opens = |rule, address: &str, is_node| {
            let to = Destination {
                address: address.parse().unwrap(),
                name: Some("a.b.example"),
                is_node,
            };
            Rule::egress(rule).unwrap().opens(to, None)
        };
        for wide in ["0.0.0.0/0", "*", "*.example", "a.b.example"] {
            assert!(
                opens(wide, "10.0.0.1", false)
                    && !opens(wide, "10.0.0.1", true)
                    && !opens(wide, "169.254.1.1", false)
                    && !opens(wide, "168.63.129.16", false)
            );
        }
        assert!(opens("host", "10.0.0.1", true) && opens("10.0.0.1", "10.0.0.1", true));
        assert!(
            ["*.a.b.example", "b.example", "a.b.example:80", "host"]
                .iter()
                .all(|it| !opens(it, "10.0.0.1", false))
        );
    }
}
