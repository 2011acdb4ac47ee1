//! From any state, reconciling converges to the desired state, then plans nothing, and never
//! touches objects of others.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr};

use ipnet::IpNet;
use proptest::prelude::*;
use weft_wireguard::{Identity, Key, Member, Node, PeerIdentity};

use super::*;
use crate::compile::compile;
use crate::dataplane::*;
use crate::kernel::state::{Integrity, Route};
use crate::names::mac_for;
use crate::reconcile::{Completeness, KernelReconciler, Scope};

mod params;
mod parent;
mod partial;
mod repairs;
mod vips;
use params::{Params, Secret, dataplane, ip, lan, params, port, subnet};

#[derive(Clone, Debug)]
enum Step {
    Want(Params),
    Fail(Vec<bool>),
    Crash(usize),
    Restart,
    Hand(prop::sample::Index),
    Damage(prop::sample::Index),
    Reopen(usize),
    Engine { away: bool },
    Reconcile,
}

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        3 => params().prop_map(Step::Want),
        2 => prop::collection::vec(prop::bool::weighted(0.2), 1..60).prop_map(Step::Fail),
        2 => (0usize..60).prop_map(Step::Crash),
        1 => Just(Step::Restart),
        4 => any::<prop::sample::Index>().prop_map(Step::Hand),
        1 => any::<prop::sample::Index>().prop_map(Step::Damage),
        1 => (0usize..3).prop_map(Step::Reopen),
        1 => any::<bool>().prop_map(|away| Step::Engine { away }),
        4 => Just(Step::Reconcile),
    ]
}

const PARAMETERS: &[(&str, &str)] = &[
    ("net/ipv4/ip_forward", "0"),
    ("net/ipv6/conf/all/forwarding", "0"),
    ("net/bridge/bridge-nf-call-iptables", "1"),
    ("net/ipv4/neigh/default/gc_thresh1", "128"),
];

/// Objects of others: a bridge with an address, and one that has a name like ours but no mark.
fn foreign() -> Vec<Object> {
    let link = Link::new(LinkKind::Bridge, String::new(), 1500);
    vec![
        Object::Link("docker0".into(), link.clone()),
        Object::Address("docker0".into(), "172.17.0.1/16".parse().unwrap()),
        Object::Link("wbcafe00".into(), link),
        Object::Address("wbcafe00".into(), "172.18.0.1/16".parse().unwrap()),
    ]
}

/// Returns a host with the objects of others, and the sandboxes `s0` to `s2`.
fn kernel() -> FakeKernel {
    let mut kernel = FakeKernel::new(PARAMETERS.iter().copied());
    kernel.facts.underlay_mtu = Some(1500);
    (0..3).for_each(|number| kernel.open_sandbox(&format!("s{number}")));
    foreign().into_iter().for_each(|object| put(kernel.objects(&Netns::Host), object));
    kernel
}

fn is_foreign(object: &Object) -> bool {
    foreign().iter().any(|other| other.key() == object.key())
}

fn apply_step(reconciler: &mut KernelReconciler<FakeKernel>, desired: &mut Dataplane, step: Step) {
    let kernel = reconciler.kernel();
    match step {
        Step::Want(params) => *desired = dataplane(&params),
        Step::Fail(which) => kernel.failures = which.into(),
        Step::Crash(after) => {
            kernel.failures = std::iter::repeat_n(false, after).chain([true; 500]).collect();
            reconciler.reconcile(desired, Completeness::Complete, &Scope::Full);
            reconciler.kernel().failures.clear();
        }
        Step::Restart => {
            let mut kernel = kernel.clone();
            kernel.held.clear();
            *reconciler = KernelReconciler::new(kernel);
        }
        Step::Hand(index) => {
            let things: Vec<Op> = removable(kernel);
            if !things.is_empty() {
                kernel.execute_manually(index.get(&things)).unwrap();
            }
        }
        Step::Damage(index) => {
            let all = kernel.state.namespaces.values_mut().flat_map(|objects| objects.values_mut());
            let mut tables: Vec<&mut Object> =
                all.filter(|object| matches!(object, Object::Table(..))).collect();
            if !tables.is_empty() {
                let chosen = index.index(tables.len());
                if let Object::Table(_, integrity) = &mut *tables[chosen] {
                    *integrity = Integrity::Damaged;
                }
            }
        }
        Step::Reopen(number) => {
            kernel.close_sandbox(&format!("s{number}"));
            kernel.open_sandbox(&format!("s{number}"));
        }
        Step::Engine { away } => {
            kernel.engine.away = away;
            // The engine was restarted.
            kernel.engine.config = weft_wireguard::Config::default();
        }
        Step::Reconcile => {
            reconciler.reconcile(desired, Completeness::Complete, &Scope::Full);
        }
    }
}

/// Returns the removal of everything that a person could remove, except parameters, the loopback
/// device and objects of others.
fn removable(kernel: &FakeKernel) -> Vec<Op> {
    let all = kernel.state.namespaces.iter();
    let all = all.flat_map(|(netns, objects)| objects.values().map(move |object| (netns, object)));
    all.filter(|(_, object)| match object {
        Object::Sysctl(..) => false,
        Object::Link(_, link) => link.kind != LinkKind::Loopback && !is_foreign(object),
        other => !is_foreign(other),
    })
    .map(|(netns, object)| Op::remove(netns.clone(), object.clone()))
    .collect()
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 300, ..ProptestConfig::default() })]

    #[test]
    fn any_history_converges(steps in prop::collection::vec(step(), 1..14), last in params()) {
        let mut reconciler = KernelReconciler::new(kernel());
        let mut desired = Dataplane::default();
        for step in steps {
            apply_step(&mut reconciler, &mut desired, step);
        }
        let desired = dataplane(&last);
        reconciler.kernel().failures.clear();
        reconciler.kernel().engine.away = false;
        let report = reconciler.reconcile(&desired, Completeness::Complete, &Scope::Full);
        prop_assert!(report.is_settled(), "{:?}", report.failed);
        let again = reconciler.reconcile(&desired, Completeness::Complete, &Scope::Full);
        let ops: Vec<String> = again.executed.iter().map(ToString::to_string).collect();
        prop_assert!(ops.is_empty(), "a second look still plans {ops:#?}");
        check(reconciler.kernel(), &desired)?;
    }

    #[test]
    fn incomplete_state_removes_nothing(first in params(), second in params()) {
        let mut kernel = kernel();
        kernel.facts.underlay_mtu = None;
        let mut reconciler = KernelReconciler::new(kernel);
        // The same endpoint and names, because objects of the wrong kind are created anew in any
        // case.
        let (underlay, swapped, moved) = (first.underlay, first.swapped, first.moved);
        let secret = Secret { rotation: second.secret.rotation, ..first.secret.clone() };
        let second = Params { underlay, swapped, moved, secret, ..second };
        reconciler.reconcile(&dataplane(&first), Completeness::Complete, &Scope::Full);
        let keys = |kernel: &FakeKernel| -> BTreeSet<_> {
            let all = kernel.state.namespaces.iter();
            all.flat_map(|(netns, objects)| objects.keys().map(move |key| (netns.clone(), key.clone())))
                .collect()
        };
        let before = keys(reconciler.kernel());
        reconciler.reconcile(&dataplane(&second), Completeness::Partial, &Scope::Full);
        let after = keys(reconciler.kernel());
        let lost: Vec<_> = before.difference(&after).collect();
        prop_assert!(lost.is_empty(), "{lost:?}");
    }
}

/// A kernel that is checked after each operation.
struct CheckedKernel {
    inner: FakeKernel,
    /// Networks that are encrypted in the current desired state.
    encrypted: BTreeSet<u32>,
    /// Number of operations that are still executed before the process is killed.
    left: usize,
    seen: Vec<String>,
}

impl CheckedKernel {
    /// Checks that no device of an encrypted network sends in the clear, that its bridge has no
    /// ports except its device of the tunnel and those of its members, and that packets out of the
    /// tunnel are filtered before any can arrive.
    fn check(&mut self, op: &Op) {
        let host = &self.inner.state.namespaces[&Netns::Host];
        let bridges: BTreeSet<String> =
            self.encrypted.iter().map(|vni| names::bridge(NetworkKey::Vni(*vni))).collect();
        for object in host.values() {
            let Object::Link(name, link) = object else { continue };
            let clear = match &link.kind {
                LinkKind::Vxlan { vni, .. } => self.encrypted.contains(vni),
                LinkKind::Tunnelled { .. } | LinkKind::Tap | LinkKind::Veth => false,
                _ => link.master.as_ref().is_some_and(|master| bridges.contains(master)),
            };
            // Leftovers of a former state are removed before anything else happens.
            if clear && op.verb != Verb::Remove {
                self.seen.push(format!("{name} is there after {op}"));
            }
        }
        let Some(inside) = self.inner.state.namespaces.get(&Netns::Tunnel) else { return };
        let filtered = inside.contains_key(&state::Key::Table(state::Table::Tunnel));
        let speaks = inside.values().any(|object| matches!(object, Object::Peer(_)));
        if speaks && !filtered && !matches!(op.object, Object::Table(..)) {
            self.seen.push(format!("the tunnel is not filtered after {op}"));
        }
    }
}

impl Kernel for CheckedKernel {
    fn observe(&mut self, look: &Look) -> Observation {
        self.inner.observe(look)
    }

    fn execute(&mut self, ops: &[Op]) -> Vec<Result<(), KernelError>> {
        let one = |op: &Op| {
            let Some(left) = self.left.checked_sub(1) else { return Err(refused(libc::ESRCH)) };
            self.left = left;
            let result = self.inner.execute(std::slice::from_ref(op)).remove(0);
            self.check(op);
            result
        };
        ops.iter().map(one).collect()
    }

    fn release(&mut self, wanted: &BTreeMap<String, NetnsRef>) {
        self.inner.release(wanted);
    }

    fn held(&self) -> Vec<String> {
        self.inner.held()
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 300, ..ProptestConfig::default() })]

    /// From any state to any other, and killed at any point in between.
    #[test]
    fn encrypted_network_never_sends_in_the_clear(
        states in prop::collection::vec((params(), prop::option::of(0usize..80)), 2..6),
    ) {
        let watched =
            CheckedKernel { inner: kernel(), encrypted: BTreeSet::new(), left: 0, seen: Vec::new() };
        let mut reconciler = KernelReconciler::new(watched);
        for (params, killed) in states {
            let desired = dataplane(&params);
            let encrypted = desired.networks.iter().filter_map(|(key, network)| {
                match (key, network.kind.overlay()) {
                    (NetworkKey::Vni(vni), Some(Overlay::Encrypted(_))) => Some(*vni),
                    _ => None,
                }
            });
            reconciler.kernel().encrypted = encrypted.collect();
            reconciler.kernel().left = killed.unwrap_or(usize::MAX);
            reconciler.reconcile(&desired, Completeness::Complete, &Scope::Full);
            let seen = &reconciler.kernel().seen;
            prop_assert!(seen.is_empty(), "{seen:#?}");
        }
    }
}

/// The kernel has the desired objects, no others of ours, and those of others.
fn check(kernel: &FakeKernel, desired: &Dataplane) -> Result<(), TestCaseError> {
    let wanted = compile(desired, kernel.facts);
    for (netns, objects) in &kernel.state.namespaces {
        let want = wanted.state.namespaces.get(netns).cloned().unwrap_or_default();
        for (key, object) in &want {
            if let Object::Wire(config) = object {
                prop_assert_eq!(config, &kernel.engine.config);
                continue;
            }
            let known = !matches!(object, Object::Sysctl(..)) || objects.contains_key(key);
            let there =
                objects.get(key).is_some_and(|seen| crate::kernel::state::satisfies(object, seen));
            prop_assert!(!known || there, "{netns:?} lacks {object:?}");
        }
        for object in objects.values() {
            let expected = want.contains_key(&object.key())
                || is_foreign(object)
                || matches!(object, Object::Sysctl(..))
                || matches!(object, Object::Link(_, link) if link.kind == LinkKind::Loopback);
            prop_assert!(expected, "{netns:?} still has {object:?}");
        }
    }
    let namespaces =
        [&kernel.state, &wanted.state].map(|state| state.namespaces.contains_key(&Netns::Tunnel));
    prop_assert_eq!(namespaces[0], namespaces[1], "the tunnel's namespace");
    if !wanted.state.namespaces[&Netns::Host].contains_key(&state::Key::Wire) {
        prop_assert_eq!(&kernel.engine.config, &weft_wireguard::Config::default());
    }
    let host = &kernel.state.namespaces[&Netns::Host];
    for object in foreign() {
        prop_assert_eq!(host.get(&object.key()), Some(&object));
    }
    Ok(())
}

/// Attaching one more sandbox among many changes only its own objects; those of the others are not
/// even observed.
#[test]
fn attaching_one_of_200_sandboxes_only_changes_its_own_objects() {
    let mut kernel = FakeKernel::new(PARAMETERS.iter().copied());
    let (device, openings) = ("weft0".into(), BTreeSet::new());
    let kind = Kind::Bridge(Bridge { device, owned: true, icc: true, masquerade: true, openings });
    let subnets = vec![subnet("10.5.0.0/16", "10.5.0.1")];
    let network = Network { id: "many".into(), subnets, kind, ..Network::default() };
    let key = NetworkKey::Local([5; 6]);
    let mut desired = Dataplane { networks: [(key, network)].into(), ..Dataplane::default() };
    let add = |kernel: &mut FakeKernel, desired: &mut Dataplane, number: u8| {
        kernel.open_sandbox(&format!("s{number}"));
        let own: IpNet = format!("10.5.1.{number}/16").parse().unwrap();
        let sandbox = Sandbox {
            netns: NetnsRef(format!("/proc/{number}/ns/net").into()),
            attachments: [(key, port("eth0", vec![own]))].into(),
            vips: Default::default(),
            dns_port: Some(5353),
        };
        desired.sandboxes.insert(format!("s{number}"), sandbox);
        desired.publish.insert(Publish {
            protocol: Protocol::Tcp,
            host: ip("0.0.0.0".into()),
            host_port: 8000 + u16::from(number),
            network: key,
            target: own.addr(),
            port: 80,
        });
    };
    (0..200).for_each(|number| add(&mut kernel, &mut desired, number));
    let mut reconciler = KernelReconciler::new(kernel);
    let changed = Scope::Changed(BTreeSet::new());
    assert!(reconciler.reconcile(&desired, Completeness::Complete, &changed).is_settled());
    add(reconciler.kernel(), &mut desired, 200);
    let report = reconciler.reconcile(&desired, Completeness::Complete, &changed);
    let lines: Vec<String> = report.executed.iter().map(ToString::to_string).collect();
    let others: BTreeSet<&Netns> = report.executed.iter().map(|op| &op.netns).collect();
    assert_eq!(others, [&Netns::Host, &Netns::Sandbox("s200".into())].into());
    // The limits of the neighbour table grow with the members: six of these lines set them.
    assert!(lines.len() < 30, "{} {lines:#?}", lines.len());
}
