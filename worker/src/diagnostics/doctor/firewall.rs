//! Checks of the host's other firewalls.

use std::{collections::BTreeSet, fs, net::IpAddr};

use weft_overlay::Ingress;
use weft_overlay::kernel::{
    checkup::Checkup,
    firewall::{
        Chain, Hook, Syntax, chains,
        probe::{self, Outcome, Passage},
    },
};
use weft_proto::convert::port::{PASSES_FIREWALL_HINT, short_list};

use super::{Facts, Finding, facts::Firewall};
use crate::network::firewall::{FirewallStatus, Ports, commands, published};
use crate::worker::Worker;

const CHECK: &str = "firewall";
const BRIDGED_IPV6: &str = "/proc/sys/net/bridge/bridge-nf-call-ip6tables";

/// Sends the test packets. Takes up to a second.
pub async fn gather(worker: &Worker) -> Firewall {
    let Some(firewalls) = worker.firewalls() else { return Firewall::default() };
    let (status, dataplane) = (firewalls.settled().await, firewalls.dataplane());
    let translated = published::translated(&dataplane);
    let Ingress { networks, ports, .. } = &dataplane.ingress;
    let is_relayed = !ports.is_empty()
        && networks.values().any(|it| it.gateways.iter().flatten().any(IpAddr::is_ipv6));
    let filters_relayed_ipv6 =
        is_relayed && fs::read_to_string(BRIDGED_IPV6).is_ok_and(|it| it.trim() == "1");
    let test = move || probe::forwarding(&dataplane, &chains(Hook::Forward)?);
    let tested = weft_proto::task::spawn_blocking(test).await.map_err(|error| error.to_string());
    let tested = tested.and_then(|tested| tested.map_err(|error| error.to_string()));
    let untested = tested.as_ref().err().cloned();
    Firewall {
        passages: tested.unwrap_or_default(),
        untested,
        translated,
        filters_relayed_ipv6,
        status,
        ..Firewall::default()
    }
}

pub(super) fn examine(facts: &Facts) -> Vec<Finding> {
    let Ok(kernel) = &facts.host.kernel else { return Vec::new() };
    let Some(firewall) = facts.daemon.as_ref().map(|daemon| &daemon.firewall) else {
        return by_rules(kernel, |_| true).into_iter().collect();
    };
    let mut findings = match firewall.passages.is_empty() {
        true => {
            let is_left = |chain: &Chain| !(facts.host.policy.nftables && chain.is_kept_open);
            by_rules(kernel, is_left).into_iter().collect()
        }
        false => by_packets(&firewall.passages, facts.host.forwards != Some(false)),
    };
    findings.extend(firewall.untested.iter().map(|why| {
        let text = "cannot test whether packets of containers are forwarded";
        Finding::warning(CHECK, text, why, "weft run --rm busybox ping ADDRESS")
    }));
    findings.extend(firewall.status.errors.iter().map(|why| {
        let fix = "journalctl -u weft -u firewalld -n 50; it is retried every few seconds";
        Finding::warning(CHECK, "cannot change another firewall", why, fix)
    }));
    findings.extend(input(&kernel.input, firewall));
    if firewall.filters_relayed_ipv6 && kernel.input.iter().any(|it| it.syntax == Syntax::Firewalld)
    {
        findings.push(Finding::warning(
            CHECK,
            "firewalld may drop IPv6 clients that other nodes pass on to this one",
            "br_netfilter shows it bridged packets, which fail its check of the way back, unless \
             firewalld.conf has IPv6_rpfilter=no",
            "sysctl -w net.bridge.bridge-nf-call-ip6tables=0",
        ));
    }
    findings
        .extend(firewall.uncallable.map(|port| uncallable(port, &kernel.input, &firewall.status)));
    findings
}

/// Reports chains that would refuse our packets, where no packet could be sent.
fn by_rules(kernel: &Checkup, concerns: impl Fn(&Chain) -> bool) -> Option<Finding> {
    // The rules do not show which zone of firewalld has our bridges.
    let refuses = |it: &&Chain| it.refuses && it.syntax != Syntax::Firewalld && concerns(it);
    let chains: Vec<_> = kernel.forward.iter().filter(refuses).collect();
    let (first, used) = (chains.first()?, !kernel.bridges.is_empty());
    // A daemon adds its exception with the first network.
    (used || !first.is_kept_open).then(|| {
        let why = "its rules refuse what they do not name; no container could send a test packet";
        Finding::warning(CHECK, drops(&chains), why, commands::open_forwarding(&chains, None))
    })
}

fn drops(chains: &[&Chain]) -> String {
    let names: Vec<_> = chains.iter().map(|it| format!("chain {it} ({})", it.firewall())).collect();
    format!("another firewall drops forwarded packets: {}", names.join(" or "))
}

fn by_packets(passages: &[Passage], forwards: bool) -> Vec<Finding> {
    if passages.iter().all(|passage| passage.outcome == Outcome::Passed) {
        let bridges: BTreeSet<_> = passages.iter().map(|passage| passage.bridge.as_str()).collect();
        let bridges = bridges.into_iter().collect::<Vec<_>>().join(", ");
        return vec![Finding::ok(
            CHECK,
            format!("test packets from containers on {bridges} were forwarded"),
        )];
    }
    let mut fixes = BTreeSet::new();
    let findings = passages.iter().filter_map(|passage| lost(passage, forwards));
    findings.filter(|finding| fixes.insert(finding.fix.clone())).collect()
}

fn lost(passage: &Passage, forwards: bool) -> Option<Finding> {
    let packet = format!("a test packet from {} on {}", passage.source, passage.bridge);
    match &passage.outcome {
        Outcome::Passed => None,
        // The check of forwarding reports the cause.
        Outcome::NotRouted if !forwards => None,
        Outcome::NotRouted => Some(Finding::warning(
            CHECK,
            format!("{packet} was not routed to the outside"),
            "a rule before routing has dropped it, or the container has another gateway",
            "nft list ruleset | grep -A9 'hook prerouting'; ip rule",
        )),
        Outcome::Dropped(chains) if chains.is_empty() => Some(Finding::warning(
            CHECK,
            format!("{packet} was not forwarded"),
            "a rule in weft-user has dropped it, or a filter that Weft cannot read",
            "nft list chain inet weft weft-user",
        )),
        Outcome::Dropped(chains) => {
            let any_refuses = chains.iter().any(|chain| chain.refuses);
            let chains: Vec<_> = chains.iter().filter(|it| it.refuses || !any_refuses).collect();
            let why = format!("{packet} to the outside ended there, after Weft had accepted it");
            let fix = commands::open_forwarding(&chains, Some(passage));
            Some(Finding::problem(CHECK, drops(&chains), why, fix))
        }
    }
}

fn input(chains: &[Chain], firewall: &Firewall) -> Vec<Finding> {
    let Some(name) = published::refusing(chains) else { return Vec::new() };
    let Firewall { translated, untried, status, .. } = firewall;
    let passing = (!translated.is_empty()).then(|| {
        Finding::warning(
            CHECK,
            format!(
                "published ports are open whatever the input rules of {name} say: {}",
                short_list(translated)
            ),
            "their packets are forwarded to containers, and never meet those rules",
            PASSES_FIREWALL_HINT,
        )
    });
    let closed = status.still_closed(chains);
    let waiting = published::refusing(&closed).filter(|_| !untried.is_empty()).map(|name| {
        Finding::warning(
            CHECK,
            format!("{name} may keep other nodes from joining"),
            "it refuses the connections that no rule allows, and no other node has tried yet",
            commands::open_ports(&closed, &status.zones, untried, None),
        )
    });
    passing.into_iter().chain(waiting).collect()
}

fn uncallable(port: u16, chains: &[Chain], status: &FirewallStatus) -> Finding {
    let ports = [Ports::one("tcp", port)];
    let fix = match commands::open_ports(&status.still_closed(chains), &status.zones, &ports, None)
    {
        none if none.is_empty() => {
            "allow or forward it in the network (in a cloud: the security group)".to_owned()
        }
        command => command,
    };
    let text = format!("the managers cannot connect to TCP port {port} of this node");
    Finding::warning(CHECK, text, "they call it for logs, exec and diagnosis", fix)
}
