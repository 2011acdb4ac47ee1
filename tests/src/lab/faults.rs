//! Network faults between hosts. Their rules are in the switch, separate from the rules of the
//! product, so a host that flushes its rules does not remove a fault.

use super::Lab;

const TABLE: &str = "table bridge chaos {
    set dead { type ifname; }
    set oneway { type ifname . ifname; }
    chain forward {
        type filter hook forward priority -300; policy accept;
        iifname @dead drop
        oifname @dead drop
        iifname . oifname @oneway drop
    }
    chain input {
        type filter hook input priority -300; policy accept;
        iifname @dead drop
    }
    chain output {
        type filter hook output priority -300; policy accept;
        oifname @dead drop
    }
}";

impl Lab {
    /// Drops all packets from and to host `n`.
    pub fn cut(&self, n: usize) {
        self.change_rules(&format!("add element bridge chaos dead {{ \"v{n}\" }}"));
    }

    /// Drops all packets from host `from` to host `to`, in this direction only.
    pub fn cut_one_way(&self, from: usize, to: usize) {
        self.change_rules(&format!(
            "add element bridge chaos oneway {{ \"v{from}\" . \"v{to}\" }}"
        ));
    }

    pub fn heal(&self) {
        self.change_rules("flush set bridge chaos dead; flush set bridge chaos oneway");
    }

    fn change_rules(&self, change: &str) {
        // The first fault creates the table.
        let script =
            format!("nft list table bridge chaos >/dev/null 2>&1 || nft '{TABLE}'; nft '{change}'");
        self.switch.sh(&script);
    }
}
