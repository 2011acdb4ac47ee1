//! Network faults between hosts. Their rules are in the switch, separate from the rules of the
//! product, so a host that flushes its rules does not remove a fault.

use super::{
    Lab,
    switch::{network, port},
};

impl Lab {
    /// Drops all packets from and to host `n`.
    pub fn cut(&self, n: usize) {
        network(&self.switch).cut(&port(n)).expect("a rule in the switch");
    }

    /// Drops all packets from host `from` to host `to`, in this direction only.
    pub fn cut_one_way(&self, from: usize, to: usize) {
        network(&self.switch).cut_one_way(&port(from), &port(to)).expect("a rule in the switch");
    }

    /// Drops the packets from one host to another that an expression of `nft` matches, in place of
    /// those of the last call.
    pub fn lose(&self, ways: &[(usize, usize, &str)]) {
        let rule = |&(from, to, which): &(usize, usize, &str)| {
            format!("iifname {} oifname {} {which} drop;", port(from), port(to))
        };
        let rules = String::from_iter(ways.iter().map(rule));
        self.switch.sh(&format!(
            "nft 'add table bridge lost; flush table bridge lost
             table bridge lost {{ chain ways {{ type filter hook forward priority 0; {rules} }}; }}'"
        ));
    }

    pub fn heal(&self) {
        network(&self.switch).heal_all().expect("a change in the switch");
    }
}
