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

    pub fn heal(&self) {
        network(&self.switch).heal_all().expect("a change in the switch");
    }
}
