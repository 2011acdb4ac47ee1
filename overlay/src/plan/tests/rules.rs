//! Single rules of the planner, on a few objects.

use super::*;
use crate::kernel::state::{
    Element, Fdb, Field, Integrity, Route, Set, Setting, Switch, SwitchPort,
};
use Completeness::{Complete, Partial};

fn ip(text: &str) -> IpAddr {
    text.parse().unwrap()
}

/// Returns the operations between two sets of objects in the host.
fn between(seen: &[Object], want: &[Object], completeness: Completeness) -> Vec<String> {
    let host = |objects: &[Object]| {
        let objects = objects.iter().map(|object| (object.key(), object.clone())).collect();
        KernelState { namespaces: [(Netns::Host, objects)].into() }
    };
    lines(&plan(&Wanted { state: host(want), ..Wanted::default() }, host(seen), completeness))
}

/// Like [`between`], but only the operations on tracked connections.
fn flows(seen: &[Object], want: &[Object], completeness: Completeness) -> String {
    let all = between(seen, want, completeness);
    all.iter().filter_map(|line| line.strip_prefix("conntrack ")).collect::<Vec<_>>().join("; ")
}

fn element(set: Set, key: &[Field], value: &[Field]) -> Object {
    Object::Element(Element { set, key: key.to_vec(), value: value.to_vec() })
}

fn bridge(name: &str, alias: &str) -> Object {
    let (kind, alias) = (LinkKind::Bridge, alias.into());
    let link = Link {
        kind,
        alias,
        mac: None,
        mtu: 1500,
        gso_max: 65_536,
        master: None,
        port: None,
        up: true,
    };
    Object::Link(name.into(), link)
}

#[test]
fn draining_backend_loses_its_datagrams_once_and_the_rest_when_it_leaves() {
    let [vip, task] = ["fd01::20", "fd01::3"].map(|text| [Field::from(ip(text))]);
    let of_vip = element(Set::DrainingBackends6, &[vip.clone(), task.clone()].concat(), &[]);
    for (serving, draining, target) in [
        (element(Set::Only6, &vip, &task), of_vip, "--orig-dst fd01::20"),
        (element(Set::Serving6, &task, &[]), element(Set::Draining6, &task, &[]), "--dst-nat"),
    ] {
        let (serving, draining) = (&[serving], &[draining]);
        let all = format!("{target} --reply-src fd01::3");
        assert_eq!(flows(serving, draining, Partial), format!("-D -p udp {all}"));
        assert_eq!(flows(draining, draining, Complete), "");
        assert_eq!(flows(draining, &[], Complete), format!("-D {all}"));
        assert_eq!(flows(serving, &[], Partial), "");
    }
}

#[test]
fn only_a_changed_udp_port_loses_its_flows() {
    let (host, port) = (Field::from(ip("192.0.2.1")), Field::Port(53));
    let [udp, tcp] = [Protocol::Udp, Protocol::Tcp].map(|it| Field::Protocol(it.number()));
    for (set, start, address) in [
        (Set::PublishedUdp4, vec![host.clone()], Some("192.0.2.1")),
        (Set::EverywhereUdp4, vec![], Some("0.0.0.0")),
        (Set::EverywhereUdp6, vec![], Some("::")),
        (Set::Balanced4, vec![host.clone(), udp.clone()], Some("192.0.2.1")),
        (Set::BalancedEverywhere4, vec![udp.clone()], Some("0.0.0.0")),
        (Set::BalancedEverywhere6, vec![udp], Some("::")),
        (Set::Balanced4, vec![host, tcp.clone()], None),
        (Set::BalancedEverywhere4, vec![tcp.clone()], None),
        (Set::BalancedEverywhere6, vec![tcp], None),
    ] {
        let key = [start, vec![port.clone()]].concat();
        let [old, new] = [1, 2].map(|target| [element(set, &key, &[Field::Port(target)])]);
        let stale = address.map(|it| format!("-D -p udp --orig-dst {it} --orig-port-dst 53"));
        let stale = stale.unwrap_or_default();
        assert_eq!(flows(&old, &new, Partial), stale, "{set:?}");
        assert_eq!(flows(&old, &[], Complete), stale, "{set:?}");
        assert_eq!(flows(&old, &[], Partial) + &flows(&old, &old, Complete), "", "{set:?}");
    }
}

#[test]
fn connections_are_marked_once_when_their_subnet_leaves_the_main_table() {
    let address = Object::Address("wb1".into(), "10.1.0.1/24".parse().unwrap());
    let (table, net) = (crate::names::OVERLAY_TABLE, "10.1.0.0/24".parse().unwrap());
    let route = Object::Route(Route { table, net, via: None, link: "wb1".into(), source: None });
    let both = [address, route];
    assert!(flows(&both[..1], &both, Complete).starts_with("-U --orig-src 10.1.0.0/24"));
    assert_eq!(flows(&both, &both, Complete), "");
}

#[test]
fn connections_with_a_silent_task_end_once_when_its_node_is_unreachable() {
    let (mut desired, mut handled) = (small(), BTreeSet::new());
    let (node, task, network) = (ip("192.0.2.2"), ip("10.1.0.3"), NetworkKey::Vni(65536));
    desired.silent.insert(SilentTask {
        network,
        node,
        mac: mac_for([task]),
        addresses: vec![task],
    });
    assert_eq!(lost_connections(&desired, &mut handled), []);
    desired.unreachable.insert(node);
    assert_eq!(lines(&lost_connections(&desired, &mut handled)), ["[t] ss -K -t dst 10.1.0.3"]);
    assert_eq!(lost_connections(&desired, &mut handled), []);
}

#[test]
fn entries_and_switches_of_others_are_kept() {
    let (name, sandbox) = ("eth1".to_owned(), String::new());
    let port = Object::SwitchPort(SwitchPort { name, bridge: "ovs0".into(), sandbox, works: true });
    let entry = Fdb::Copy { link: "eth1".into(), dst: ip("192.0.2.2") };
    let switch = |network: Option<&str>| {
        Object::Switch(Switch { name: "ovs0".into(), network: network.map(Into::into), mac: None })
    };
    let theirs = [bridge("eth1", ""), Object::Fdb(entry), port, switch(None)];
    assert_eq!(between(&theirs, &[], Complete), [""; 0]);
    assert_eq!(between(&[switch(Some("n"))], &[], Complete), ["ovs-vsctl del-br ovs0"]);
    for (seen, want, is_created) in
        [(Some("n"), None, false), (Some("n"), Some("n"), false), (None, Some("n"), true)]
    {
        let ops = between(&[switch(seen)], &[switch(want)], Complete);
        assert_eq!(ops.len(), usize::from(is_created), "{ops:?}");
    }
}

#[test]
fn parameter_is_written_only_if_its_value_is_wrong() {
    let parameter = |setting| [Object::Sysctl("net/core/somaxconn".into(), setting)];
    let ten = parameter(Setting::Is("10".into()));
    for (want, writes) in
        [(Setting::AtLeast(10), 0), (Setting::AtLeast(11), 1), (Setting::Is("9".into()), 1)]
    {
        assert_eq!(between(&ten, &parameter(want), Complete).len(), writes);
    }
}

#[test]
fn damaged_table_is_replaced_with_its_elements() {
    let table = |integrity| Object::Table(Table::Host, integrity);
    let [kept, stale] =
        ["wb1", "wb2"].map(|it| element(Set::Bridges, &[Field::Name(it.into())], &[]));
    let seen = [table(Integrity::Damaged), kept.clone(), stale];
    let expected = ["nft -f Host.nft", "nft add element inet weft bridges { \"wb1\" }"];
    assert_eq!(between(&seen, &[table(Integrity::Intact), kept], Complete), expected);
}

#[test]
fn pair_of_links_that_has_lost_an_end_is_created_again() {
    let mut desired = small();
    let other = Sandbox { attachments: [].into(), ..desired.sandboxes["t"].clone() };
    desired.sandboxes.insert("u".into(), other);
    let end = |sandbox: &str| PointToPointEnd {
        sandbox: sandbox.into(),
        ifname: "p0".into(),
        addresses: Vec::new(),
    };
    let without = compile(&desired, Facts::default());
    desired.point_to_point.insert("p".into(), PointToPointLink { ends: [end("t"), end("u")] });
    let wanted = compile(&desired, Facts::default());
    let count = |lines: &[String], verb| lines.iter().filter(|line| line.contains(verb)).count();
    for (sandbox, name) in [("t", "eth0"), ("t", "p0"), ("u", "p0")] {
        let mut seen = settled(&wanted);
        state::remove_link(seen.namespaces.get_mut(&Netns::Sandbox(sandbox.into())).unwrap(), name);
        let lines = lines(&plan(&wanted, seen, Complete));
        assert_eq!([count(&lines, "link del"), count(&lines, "link add")], [1, 1], "{lines:#?}");
    }
    let lines = lines(&plan(&without, settled(&wanted), Complete));
    assert_eq!(count(&lines, "link del"), 1, "one end takes the other along: {lines:#?}");
}
