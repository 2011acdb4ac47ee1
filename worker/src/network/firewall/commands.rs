//! Commands for the administrator that open other firewalls, each in that firewall's own words.

use std::{collections::BTreeSet, net::IpAddr};

use weft_overlay::{
    kernel::firewall::{Chain, Syntax, probe::Passage},
    names::PASSED_MARK,
};

use super::Ports;

/// Returns the commands that let packets through these input chains, from one address or from all;
/// empty if there is no chain. `zones` are those of firewalld that other nodes arrive in.
pub fn open_ports(
    chains: &[Chain],
    zones: &BTreeSet<String>,
    ports: &[Ports],
    from: Option<IpAddr>,
) -> String {
    let concerned = chains.iter().filter(|it| from.is_none_or(|from| it.sees(from.is_ipv6())));
    let concerned: Vec<_> = concerned.collect();
    // If some chains refuse by default, the others need no rule.
    let any_refuses = concerned.iter().any(|chain| chain.refuses);
    let closed = concerned.into_iter().filter(|chain| chain.refuses || !any_refuses);
    joined(closed.flat_map(|chain| ports.iter().map(move |it| open_port(chain, zones, it, from))))
}

fn open_port(
    chain: &Chain,
    zones: &BTreeSet<String>,
    ports: &Ports,
    from: Option<IpAddr>,
) -> String {
    let (protocol, dashed, colon) = (ports.protocol, ports.numbers('-'), ports.numbers(':'));
    let source = |word: &str| from.map(|from| format!(" {word} {from}")).unwrap_or_default();
    match chain.syntax {
        Syntax::Ufw => format!("ufw allow proto {protocol}{} to any port {colon}", source("from")),
        Syntax::Firewalld => {
            let add = |zone: String| firewall_cmd(&format!("{zone}--add-port={dashed}/{protocol}"));
            match zones.is_empty() {
                true => add(String::new()),
                false => joined(zones.iter().map(|zone| add(format!("--zone={zone} ")))),
            }
        }
        Syntax::Iptables(program) => {
            let (program, source) = (iptables(program, chain), source("-s"));
            format!("{program} -I INPUT{source} -p {protocol} --dport {colon} -j ACCEPT")
        }
        Syntax::Nft => {
            let source =
                source(if from.is_some_and(|it| it.is_ipv6()) { "ip6 saddr" } else { "ip saddr" });
            format!("nft insert rule {chain}{source} {protocol} dport {dashed} accept")
        }
        Syntax::Owned => format!("allow {ports} in the program that owns table {}", chain.table),
    }
}

/// Returns the commands that let our packets through these forward chains. `passage` is a packet
/// that was dropped there.
pub fn open_forwarding(chains: &[&Chain], passage: Option<&Passage>) -> String {
    let bridge = passage.map_or("BRIDGE", |passage| &passage.bridge);
    let mark = format!("{PASSED_MARK:#x}");
    joined(chains.iter().map(|chain| match chain.syntax {
        Syntax::Firewalld => firewall_cmd(&match passage.filter(|it| !it.is_own_bridge) {
            Some(passage) => format!("--zone=trusted --add-source={}", passage.source),
            None => format!("--zone=trusted --change-interface={bridge}"),
        }),
        Syntax::Ufw => format!("ufw route prepend allow in on {bridge}"),
        Syntax::Iptables(program) => {
            let insert = format!("{} -I FORWARD", iptables(program, chain));
            match chain.sees_mark() {
                true => format!("{insert} -m mark --mark {mark}/{mark} -j ACCEPT"),
                false => format!("{insert} -i {bridge} -j ACCEPT; {insert} -o {bridge} -j ACCEPT"),
            }
        }
        Syntax::Nft => {
            let insert = format!("nft insert rule {chain}");
            match chain.sees_mark() {
                true => format!("{insert} meta mark and {mark} == {mark} accept"),
                false => {
                    format!("{insert} iifname {bridge} accept; {insert} oifname {bridge} accept")
                }
            }
        }
        Syntax::Owned => {
            format!(
                "accept packets with the mark {mark}/{mark} in the program that owns table {}",
                chain.table
            )
        }
    }))
}

/// Changes the runtime and the permanent configuration. A reload would discard the runtime rules of
/// other programs.
fn firewall_cmd(options: &str) -> String {
    format!("firewall-cmd {options}; firewall-cmd --permanent {options}")
}

fn iptables(program: &str, chain: &Chain) -> String {
    match chain.table.as_str() {
        "filter" => program.to_owned(),
        table => format!("{program} -t {table}"),
    }
}

/// Joins commands; ufw and firewalld have one for both families.
fn joined(commands: impl Iterator<Item = String>) -> String {
    let mut seen = BTreeSet::new();
    commands.filter(|command| seen.insert(command.clone())).collect::<Vec<_>>().join("; ")
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    pub(crate) fn chain(family: &'static str, table: &str, syntax: Syntax) -> Chain {
        let (table, name) = (table.to_owned(), "base".to_owned());
        Chain { family, table, name, priority: 0, syntax, refuses: true, is_kept_open: false }
    }

    #[test]
    fn suggested_command_matches_the_hosts_firewall() {
        let ports = [Ports { protocol: "udp", first: 51820, last: 51821 }];
        let accepting = Chain { refuses: false, ..chain("inet", "other", Syntax::Nft) };
        for (chains, command) in [
            (vec![chain("ip6", "filter", Syntax::Iptables("ip6tables"))], ""),
            (
                vec![chain("ip", "filter", Syntax::Ufw), accepting.clone()],
                "ufw allow proto udp from 10.0.0.9 to any port 51820:51821",
            ),
            (
                vec![chain("inet", "firewalld", Syntax::Firewalld)],
                "firewall-cmd --zone=work --add-port=51820-51821/udp; \
                 firewall-cmd --permanent --zone=work --add-port=51820-51821/udp",
            ),
            (
                vec![chain("ip", "filter", Syntax::Iptables("iptables-legacy"))],
                "iptables-legacy -I INPUT -s 10.0.0.9 -p udp --dport 51820:51821 -j ACCEPT",
            ),
            (
                vec![accepting.clone()],
                "nft insert rule inet other base ip saddr 10.0.0.9 udp dport 51820-51821 accept",
            ),
        ] {
            let (zones, from) = (["work".to_owned()].into(), Some([10, 0, 0, 9].into()));
            assert_eq!(open_ports(&chains, &zones, &ports, from), command);
        }
    }
}
