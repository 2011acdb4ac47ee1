//! The key `sites`.

use std::{net::Ipv4Addr, ops::RangeInclusive};

use ipnet::Ipv4Net;
use weft_compose::{
    Node, Result,
    Shape::{self, List, Object, Text},
};
use weft_docker_types::values;
use weft_overlay::kernel::fault::Effect;

use super::{OUTSIDE, in_order, value};
use crate::{
    nat::Nat,
    plan::{SWITCH, SitePlan},
    site::CARRIER,
};

pub(super) const SITE: Shape = Object(&[
    ("nat subnet delay jitter loss rate", Text),
    ("latency", Shape::Refused("use `delay`")),
    ("bandwidth", Shape::Refused("use `rate`")),
    ("forward", List(&Text)),
    ("internet outside", OUTSIDE),
]);
/// Prefix lengths of a site's subnet.
const PREFIXES: RangeInclusive<u8> = 8..=30;

pub(super) fn read(root: &Node) -> Result<Vec<SitePlan>> {
    let entries = in_order(root, "sites")?.into_iter().zip(1..);
    entries.map(|((name, node), number)| site(name, number, node)).collect()
}

/// Returns a site without any key.
pub(super) fn plain(name: &str, number: u8, nat: Nat) -> SitePlan {
    let [a, b] = if nat.translates() { [192, 168] } else { [198, 19] };
    let subnet = Ipv4Net::new_assert(Ipv4Addr::new(a, b, number, 0), 24);
    SitePlan {
        name: name.to_owned(),
        number,
        nat,
        subnet,
        link: Effect::default(),
        forward: vec![],
    }
}

fn site(name: &str, number: u8, node: &Node) -> Result<SitePlan> {
    let kinds = format!("use one of {}", Nat::ALL.map(Nat::name).join(", "));
    let mut site = plain(name, number, value(node, "nat", nat, &kinds)?.unwrap_or(Nat::Open));
    site.subnet =
        value(node, "subnet", subnet, "write it as 192.168.1.0/24")?.unwrap_or(site.subnet);
    site.link = link(node)?;
    if let Some(ports) = node.get("forward") {
        if site.nat != Nat::Forwarded {
            return Err(ports
                .diagnostic("this router forwards no ports")
                .hint("add `nat: forwarded`"));
        }
        let hint = "write a port as 8080, and a range as 8000-8010";
        site.forward = ports.parse_items(port_range).map_err(|error| error.hint(hint))?;
    }
    Ok(site)
}

fn link(node: &Node) -> Result<Effect> {
    let time = |key| value(node, key, values::duration, "write it as 20ms");
    let link = Effect {
        cut: None,
        delay: time("delay")?.unwrap_or_default(),
        jitter: time("jitter")?.unwrap_or_default(),
        loss: value(node, "loss", str::parse, "write it as 1%")?.unwrap_or_default(),
        rate: value(node, "rate", str::parse, "write it as 50mbit")?,
    };
    link.check().map(|()| link).map_err(|invalid| {
        let key = if link.jitter > link.delay { "jitter" } else { "delay" };
        let error = node.get(key).unwrap_or(node).diagnostic(invalid.reason);
        error.hint(invalid.hint.unwrap_or_else(|| "write it as 20ms".to_owned()))
    })
}

fn nat(text: &str) -> std::result::Result<Nat, String> {
    let word = match text.to_ascii_lowercase().replace(['_', ' '], "-").as_str() {
        "1:1" => Nat::OneToOne.name().to_owned(),
        "none" => Nat::Open.name().to_owned(),
        other => other.to_owned(),
    };
    let found = Nat::ALL.into_iter().find(|nat| nat.name() == word);
    found.ok_or_else(|| format!("unknown kind of NAT {:?}", format!("{text:.60}")))
}

fn subnet(text: &str) -> std::result::Result<Ipv4Net, String> {
    let ipnet::IpNet::V4(net) = values::subnet(text)? else {
        return Err("this key takes only IPv4; a node gets IPv6 with `ip: dual`".to_owned());
    };
    if !PREFIXES.contains(&net.prefix_len()) {
        return Err(format!(
            "the prefix length must be {} to {}",
            PREFIXES.start(),
            PREFIXES.end()
        ));
    }
    match net.addr().octets() {
        [0 | 127 | 224.., ..] | [169, 254, ..] => Err(format!("{net} is not for hosts")),
        _ => Ok(net.trunc()),
    }
}

fn port_range(text: &str) -> std::result::Result<RangeInclusive<u16>, String> {
    let (first, last) = text.split_once('-').unwrap_or((text, text));
    match (first.trim().parse(), last.trim().parse()) {
        (Ok(first @ 1..), Ok(last)) if first <= last => Ok(first..=last),
        _ => Err("not a port or a range of ports".to_owned()),
    }
}

/// Refuses subnets that would hide a public address. Private ones may be the same.
pub(super) fn check_subnets(root: &Node, sites: &[SitePlan]) -> Result<()> {
    let overlap = |a: Ipv4Net, b: Ipv4Net| a.contains(&b.network()) || b.contains(&a.network());
    for site in sites {
        let node = root.get("sites").and_then(|all| all.get(&site.name)?.get("subnet"));
        let Some(node) = node else { continue };
        let mut taken = vec![(SWITCH.trunc(), "the network between the sites".to_owned())];
        if root.flag("internet") {
            taken.push((crate::internet::SUBNET, "the network of `internet`".to_owned()));
        }
        if site.nat == Nat::Double || !site.nat.translates() {
            taken.push((CARRIER.trunc(), "the network between two routers".to_owned()));
        }
        for other in sites {
            let owner = format!("site {}", other.name);
            if other.nat == Nat::OneToOne {
                taken.push((plain("", other.number, Nat::Open).subnet, owner.clone()));
            }
            if other.name != site.name && !(other.nat.translates() && site.nat.translates()) {
                taken.push((other.subnet, owner));
            }
        }
        if let Some((net, owner)) = taken.iter().find(|(net, _)| overlap(*net, site.subnet)) {
            let hint = "only sites behind NAT can have the same addresses";
            return Err(node.diagnostic(format!("it overlaps {net} of {owner}")).hint(hint));
        }
    }
    Ok(())
}
