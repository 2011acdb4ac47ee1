//! Networks on a device of the host.

use super::*;

/// A tagged sub-interface is created if it is missing, and removed with its last user; an existing
/// one belongs to its owner. A kernel without ipvlan says so, once for each look.
#[test]
fn only_our_parent_devices_go_with_their_last_member() {
    let parent = Some("docker0.10".to_owned());
    let key = NetworkKey::Local([3; 6]);
    let sandbox = Sandbox {
        netns: NetnsRef("/proc/1/ns/net".into()),
        attachments: [(key, port("eth0", vec!["10.3.0.2/24".parse().unwrap()]))].into(),
        vips: Default::default(),
        dns_port: None,
    };
    let mode = MacvlanMode::Bridge;
    let wanted = Dataplane {
        networks: [(key, lan(Kind::Macvlan(Macvlan { parent: parent.clone(), mode })))].into(),
        sandboxes: [("s".to_owned(), sandbox)].into(),
        ..Dataplane::default()
    };
    let mut kernel = kernel();
    kernel.open_sandbox("s");
    let mut reconciler = KernelReconciler::new(kernel);
    let look = |desired: &Dataplane, reconciler: &mut KernelReconciler<FakeKernel>| {
        reconciler.reconcile(desired, Completeness::Complete, &Scope::Full)
    };
    let vlan = |reconciler: &mut KernelReconciler<FakeKernel>| {
        let host = reconciler.kernel().state.namespaces[&Netns::Host].clone();
        state::link(&host, "docker0.10").cloned()
    };
    assert!(look(&wanted, &mut reconciler).is_settled());
    let made = vlan(&mut reconciler).unwrap();
    assert_eq!(made.kind, LinkKind::Vlan { parent: "docker0".into(), tag: 10 });
    let without = Dataplane { sandboxes: BTreeMap::new(), ..wanted.clone() };
    assert!(look(&without, &mut reconciler).is_settled());
    assert_eq!(vlan(&mut reconciler), None, "removed with its last user");
    let theirs = Link { alias: "mine".into(), ..made };
    let host = reconciler.kernel().state.namespaces.get_mut(&Netns::Host).unwrap();
    put(host, Object::Link("docker0.10".into(), theirs.clone()));
    assert!(look(&wanted, &mut reconciler).is_settled());
    assert!(look(&without, &mut reconciler).is_settled());
    assert_eq!(vlan(&mut reconciler), Some(theirs), "its owner's stays as it is");
    let mut ipvlan = wanted;
    let mode = IpvlanMode::L3;
    ipvlan.networks.insert(key, lan(Kind::Ipvlan(Ipvlan { parent, mode })));
    reconciler.kernel().without = vec!["ipvlan"];
    let report = look(&ipvlan, &mut reconciler);
    let why = &report.troubled()["s"];
    assert!(why.ends_with("this kernel has no ipvlan (CONFIG_IPVLAN)"), "{why}");
    reconciler.kernel().without.clear();
    assert!(look(&ipvlan, &mut reconciler).is_settled());
    let inside = &reconciler.kernel().state.namespaces[&Netns::Sandbox("s".into())];
    let default = inside.values().find(|object| matches!(object, Object::Route(_)));
    assert!(matches!(default, Some(Object::Route(Route { via: None, .. }))), "{default:?}");
}
