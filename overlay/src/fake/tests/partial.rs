//! A reconciliation of the changed members alone does what a full one does.

use std::net::SocketAddr;

use super::*;
use crate::kernel::watch::Changed;

const ON: NetworkKey = NetworkKey::Vni(65536);

/// Adds or removes one thing. With so few hosts and ports, many things yield the same object.
fn toggle(plane: &mut Dataplane, whole: &Dataplane, (what, number, other): (u8, u8, u8)) {
    fn flip<T: Ord>(set: &mut BTreeSet<T>, value: T) {
        if !set.remove(&value) {
            set.insert(value);
        }
    }
    fn flip_entry<K: Ord, V>(map: &mut BTreeMap<K, V>, key: K, value: V) {
        if map.remove(&key).is_none() {
            map.insert(key, value);
        }
    }
    let (key, address) = (format!("s{number}"), IpAddr::from([10, 0, 0, 10 + number]));
    let (mac, port, addresses) = (mac_for([address]), 80 + u16::from(other), vec![address]);
    let allowed = [Allowed { from: [10, 0, 0, other].into(), port: None }].into();
    match what {
        0 => flip_entry(&mut plane.sandboxes, key.clone(), whole.sandboxes[&key].clone()),
        1 => match plane.networks.get_mut(&ON).unwrap().kind.overlay_mut().unwrap() {
            Overlay::Plain(it) => flip(
                &mut it.remotes,
                Remote { addresses, mac, vtep: [192, 0, 2, 3 + other].into() },
            ),
            Overlay::Encrypted(it) => flip_entry(it, mac, Member { node: 2, addresses }),
        },
        2 => flip(
            &mut plane.ingress.ports.entry((Protocol::Udp, port)).or_default().backends,
            SocketAddr::new(address, 53),
        ),
        3 => flip(&mut plane.ingress.draining, address),
        4 => flip_entry(&mut plane.ingress.replicas, mac, other.into()),
        5 => flip_entry(&mut plane.protected, address, allowed),
        6 => flip_entry(&mut plane.protected_elsewhere, address, allowed),
        7 => flip_entry(&mut plane.restricted, address, Vec::new()),
        8 => flip(&mut plane.counted, address),
        9 => flip(&mut plane.administered, key),
        _ => {
            let host = Ipv4Addr::UNSPECIFIED.into();
            flip(
                &mut plane.publish,
                Publish {
                    protocol: Protocol::Udp,
                    host,
                    host_port: port,
                    network: ON,
                    target: address,
                    port,
                },
            );
        }
    }
}

/// Returns the operations in each namespace, and whether the host was read.
fn apply(
    reconciler: &mut KernelReconciler<FakeKernel>,
    desired: &Dataplane,
    scope: Scope,
) -> (BTreeSet<String>, bool) {
    reconciler.notify(Changed::default());
    let report = reconciler.reconcile(desired, Completeness::Complete, &scope);
    (report.executed.iter().map(ToString::to_string).collect(), report.read_host)
}

proptest! {
    #[test]
    fn partial_rounds_take_the_operations_of_full_ones(
        params in params(),
        steps in prop::collection::vec(prop::collection::vec((0..11u8, 0..3u8, 0..2u8), 1..5), 1..10),
    ) {
        let mut whole = dataplane(&Params { networks: [true; 3], backends: 1, ..params });
        whole.point_to_point.clear();
        whole.with_routers.insert(ON);
        whole.ingress.networks.insert(ON, IngressNetwork::default());
        whole.ingress.proxied = Some([10, 0, 0, 2].into());
        let (mut desired, mut kernel) = (whole.clone(), kernel());
        kernel.facts.foreign_forward = true;
        let mut both = [kernel.clone(), kernel].map(KernelReconciler::new);
        both.iter_mut().for_each(|it| drop(apply(it, &desired, Scope::Full)));
        for step in steps {
            step.iter().for_each(|change| toggle(&mut desired, &whole, *change));
            let (ops, read_host) = apply(&mut both[0], &desired, Scope::Changed([].into()));
            prop_assert_eq!(ops, apply(&mut both[1], &desired, Scope::Full).0);
            // A sandbox may be the first or the last on a parent device.
            prop_assert!(!read_host || step.iter().any(|change| change.0 == 0));
        }
    }

    #[test]
    fn stale_connections_end_although_a_partial_round_has_failed(params in params(), passing in 0..8usize) {
        let mut reconciler = KernelReconciler::new(kernel());
        let mut desired = dataplane(&Params { backends: 1, remotes: 0, ..params });
        apply(&mut reconciler, &desired, Scope::Full);
        let vips = std::sync::Arc::new(Vips::from([(ip("10.0.0.200".into()), Vec::new())]));
        desired.sandboxes.values_mut().for_each(|it| it.vips = vips.clone());
        reconciler.kernel().failures = std::iter::repeat_n(false, passing).chain([true; 99]).collect();
        apply(&mut reconciler, &desired, Scope::Changed([].into()));
        reconciler.kernel().failures.clear();
        let retried = reconciler.reconcile(&desired, Completeness::Complete, &Scope::Changed([].into())).executed;
        let ended = BTreeSet::from_iter(retried.iter().filter(|op| matches!(op.object, Object::Flows(_))).map(|op| &op.netns));
        // Each of the three sandboxes takes two operations: the element, then the connections.
        prop_assert_eq!(ended.len(), 3 - passing / 2);
    }

    #[test]
    fn slices_repair_silent_changes_in_every_sandbox(count in 1..12usize) {
        let (mut kernel, mut desired) = (kernel(), Dataplane::default());
        for key in (0..count).map(|number| format!("s{number}")) {
            kernel.open_sandbox(&key);
            let (attachments, vips) = Default::default();
            desired.sandboxes.insert(key.clone(), Sandbox { netns: NetnsRef(key.into()), attachments, vips, dns_port: Some(5353) });
        }
        let mut reconciler = KernelReconciler::new(kernel);
        apply(&mut reconciler, &desired, Scope::Slice);
        for objects in reconciler.kernel().state.namespaces.values_mut() {
            put(objects, setting("net/ipv4/ip_unprivileged_port_start", "1024"));
        }
        let repairs = [(); 3].map(|()| apply(&mut reconciler, &desired, Scope::Slice).0.len());
        prop_assert_eq!((repairs[0], repairs.iter().sum::<usize>()), (count.min(4), count));
    }
}

#[test]
fn unreadable_sandbox_stays_troubled_until_it_has_been_read() {
    let (attachments, vips, dns_port) = Default::default();
    let sandbox = Sandbox { netns: NetnsRef("s0".into()), attachments, vips, dns_port };
    let desired = Dataplane { sandboxes: [("s0".into(), sandbox)].into(), ..Dataplane::default() };
    let mut reconciler = KernelReconciler::new(kernel());
    apply(&mut reconciler, &desired, Scope::Full);
    reconciler.kernel().close_sandbox("s0");
    reconciler.notify(Changed { otherwise: ["s0".into()].into(), ..Changed::default() });
    for is_back in [false, false, true] {
        if is_back {
            reconciler.kernel().open_sandbox("s0");
        }
        let report =
            reconciler.reconcile(&desired, Completeness::Complete, &Scope::Changed([].into()));
        assert_eq!(report.is_settled(), is_back);
    }
}
