//! Probes of the tasks on silent nodes.

use std::collections::BTreeSet;

use weft_overlay::kernel::probe::SilentNodes;
use weft_overlay::*;

use super::lab::*;

#[test]
fn node_is_unreachable_only_while_its_tasks_do_not_answer() {
    for (subnet, gateway, own, theirs) in [
        ("10.1.0.0/24", "10.1.0.1", "10.1.0.2/24", "10.1.0.3/24"),
        ("fd01::/64", "fd01::1", "fd01::2/64", "fd01::3/64"),
    ] {
        let mut lab = Lab::with_overlay(2, &[(subnet, gateway)]);
        let a = lab.attach(0, "a", &[(VNI, &[own])]);
        let b = lab.attach(1, "b", &[(VNI, &[theirs])]);
        lab.settle();
        let Remote { addresses, mac, vtep } =
            overlay(&mut lab.nodes[0].desired, VNI).remotes.first().cloned().unwrap();
        assert!(a.reaches(&addresses[0].to_string()));
        let mut desired = lab.nodes[0].desired.clone();
        // Node 2 does not know these interfaces, and cannot answer them.
        for number in 0..12 {
            let mut newer = desired.sandboxes["a"].clone();
            newer.attachments.values_mut().for_each(|port| {
                port.mac = Mac([2, 0, 0, 0, 0, number]);
                port.addresses =
                    vec![own.replace("2/", &format!("{}/", 20 + number)).parse().unwrap()];
            });
            desired.sandboxes.insert(format!("{number}"), newer);
        }
        desired.silent =
            [SilentTask { network: NetworkKey::Vni(VNI), node: vtep, mac, addresses }].into();
        let mut probes = lab.nodes[0].space.run(move || {
            let mut probes = SilentNodes::default();
            probes.follow(&desired);
            probes
        });
        let mut verdict = || {
            for _ in 0..10 {
                probes.round();
                // Starting a program gives the answer time to arrive.
                a.sh("true");
            }
            probes.unreachable()
        };
        assert_eq!(verdict(), BTreeSet::new(), "{subnet}");
        b.sh("nft 'table netdev t { chain c { type filter hook ingress device eth0 priority 0; policy drop; }; }'");
        assert_eq!(verdict(), [vtep].into(), "{subnet}");
        b.sh("nft delete table netdev t");
        assert_eq!(verdict(), BTreeSet::new(), "{subnet}");
    }
}
