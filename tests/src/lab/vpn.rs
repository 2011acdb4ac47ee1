//! A second network, which stands for a VPN between sites: host N has 10.98.0.N on `vpn0`.

use super::{Lab, switch::port};

impl Lab {
    /// Connects all hosts to the VPN. On `eth0` they then reach only the switch.
    pub fn add_vpn(&self) {
        self.switch.sh("ip link add vpn up type bridge");
        for n in 1..=self.hosts.len() {
            self.switch.sh(&format!("bridge link set dev {} isolated on", port(n)));
            self.connect_vpn(n);
        }
    }

    /// Undoes [`Self::cut_vpn`], and creates the interface of host `n` if it is missing.
    pub fn connect_vpn(&self, n: usize) {
        let host = self.host(n);
        if host.run(&["ip", "link", "show", "vpn0"]).code != 0 {
            let peer = format!("name vpn0 address 02:00:00:00:00:{n:02x} netns {}", host.holder());
            self.switch.sh(&format!("ip link add vpn{n} type veth peer {peer}"));
            host.sh(&format!("ip address add 10.98.0.{n}/24 dev vpn0; ip link set vpn0 up")).ok();
        }
        self.switch.sh(&format!("ip link set vpn{n} master vpn up"));
    }

    /// Drops the packets of host `n` in the VPN, if it has the interface.
    pub fn cut_vpn(&self, n: usize) {
        self.outside(&format!("ip link set vpn{n} nomaster"));
    }

    /// Drops a share of the packets that the VPN carries to host `n`.
    pub fn lose_in_vpn(&self, n: usize, percent: u32) {
        self.switch.sh(&format!(
            "nft 'add table bridge lossy{n}; flush table bridge lossy{n}
             table bridge lossy{n} {{ chain ways {{ type filter hook forward priority 0
               oifname vpn{n} numgen random mod 100 < {percent} drop; }}; }}'"
        ));
    }

    /// Removes the interface of host `n`, if it has one.
    pub fn stop_vpn(&self, n: usize) {
        self.outside(&format!("ip link del vpn{n}"));
    }
}
