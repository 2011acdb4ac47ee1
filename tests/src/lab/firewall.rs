//! Real firewalld and ufw on a host of the lab. They end with the lab.

use super::{TIMEOUT, command::Output, host::Host, wait::eventually};

impl Host {
    /// Starts firewalld with its default zones and the backend `nftables` or `iptables`. A host can
    /// have one firewall, which comes before its daemon.
    #[track_caller]
    pub fn firewalld(&self, backend: &str) {
        self.sh(include_str!("firewall.sh")).ok();
        let setting = format!("s/^FirewallBackend=.*/FirewallBackend={backend}/");
        self.run(&["sed", "-i", &setting, "/run/firewall/etc/firewalld/firewalld.conf"]).ok();
        self.start_firewalld();
    }

    #[track_caller]
    pub fn restart_firewalld(&self) {
        self.sh("kill $(cat /run/firewall/pid)").ok();
        eventually("firewalld has left the bus", TIMEOUT, || {
            self.firewall(
                "firewall-cmd --state 2>&1 | grep 'not running' && ! nft list table inet firewalld",
            )
            .text()
        });
        self.start_firewalld();
    }

    #[track_caller]
    fn start_firewalld(&self) {
        self.firewall("firewalld >>/run/firewall/log 2>&1 & echo $! >/run/firewall/pid").ok();
        eventually("firewalld runs", TIMEOUT, || self.firewall("firewall-cmd --state").text());
    }

    /// Enables ufw with its default rules.
    #[track_caller]
    pub fn ufw(&self) {
        self.sh(include_str!("firewall.sh")).ok();
        self.firewall("ufw --force enable").ok();
    }

    /// Runs a shell script that may call `firewall-cmd` and `ufw`.
    pub fn firewall(&self, script: &str) -> Output {
        self.sh(&format!("PATH=/run/firewall/bin:$PATH; {script}"))
    }
}
