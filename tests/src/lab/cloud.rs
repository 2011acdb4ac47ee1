//! Private networks behind address translation, as clouds and homes have them.

use super::{Lab, namespaces::Namespaces};

/// Translates mapped addresses one to one and masquerades all others. Nothing else comes in, and
/// the site's own public addresses do not work from the inside.
const RULES: &str = "table ip cloud {
    map inward { type ipv4_addr : ipv4_addr; }
    map outward { type ipv4_addr : ipv4_addr; }
    chain arriving {
        type nat hook prerouting priority -100;
        iifname uplink dnat to ip daddr map @inward
    }
    chain leaving {
        type nat hook postrouting priority 100;
        oifname uplink snat to ip saddr map @outward
        oifname uplink masquerade
    }
    chain forward {
        type filter hook forward priority 0; policy drop;
        ct state established,related accept
        iifname uplink ct status dnat accept
        iifname lan ip daddr @inward drop
        iifname lan accept
    }
}";

/// The network 172.31.0.0/24 with its router. Every site uses the same private addresses.
pub struct Site<'a> {
    lab: &'a Lab,
    router: Namespaces,
    /// Address of the router on the switch.
    uplink: String,
}

impl Lab {
    /// Creates site `number`, counted from 1. The switch stands for the internet.
    pub fn site(&self, number: usize) -> Site<'_> {
        let name = format!("site{number}");
        let router = Namespaces::new(&name, &self.dir, self.cgroups.child(&name));
        let uplink = format!("10.99.0.{}", 200 + number);
        self.switch.sh(&format!(
            "ip link add {name} type veth peer name uplink netns {}; ip link set {name} master br0 up
             sysctl -qw net.ipv4.ip_forward=1 net.ipv4.conf.all.send_redirects=0 \
                 net.ipv4.conf.br0.send_redirects=0",
            router.pid()
        ));
        router.sh(&format!(
            "ip addr add {uplink}/24 dev uplink; ip link set uplink up
             ip route add default via 10.99.0.254
             ip link add lan type bridge; ip addr add 172.31.0.1/24 dev lan; ip link set lan up
             sysctl -qw net.ipv4.ip_forward=1
             sysctl -qew net.bridge.bridge-nf-call-iptables=0
             nft '{RULES}'"
        ));
        Site { lab: self, router, uplink }
    }
}

impl Site<'_> {
    /// Moves host `n` into the site, at a private address such as 172.31.0.10.
    pub fn place(&self, n: usize, private: &str) {
        self.lab.switch.sh(&format!("ip link set v{n} netns {}", self.router.pid()));
        self.router.sh(&format!("ip link set v{n} master lan up"));
        let script = format!(
            "set -e; ip -6 route flush default; ip addr flush dev eth0
             ip addr add {private}/24 dev eth0; ip route replace default via 172.31.0.1"
        );
        self.lab.host(n).sh(&script).ok();
    }

    /// Gives a private address a public one, in place of the one that it had.
    pub fn map(&self, private: &str, public: &str) {
        self.router.sh(&format!(
            "old=$(nft list map ip cloud outward | sed -n 's/.*{private} : \\([0-9.]*\\).*/\\1/p')
             if [ -n \"$old\" ]; then
                 nft \"delete element ip cloud outward {{ {private} }}\"
                 nft \"delete element ip cloud inward {{ $old }}\"
             fi
             nft 'add element ip cloud outward {{ {private} : {public} }}'
             nft 'add element ip cloud inward {{ {public} : {private} }}'
             conntrack -F"
        ));
        self.lab.switch.sh(&format!("ip route replace {public} via {}", self.uplink));
    }
}
