//! Lab files, good and bad.

use std::{collections::BTreeMap, io, net::Ipv4Addr, time::Duration};

use super::*;
use crate::{Nat, plan::Role};

fn parse(text: &str) -> Result<LabFile> {
    let options = Options {
        files: &["lab.yml".into()],
        env_files: &[],
        profiles: &[],
        skip_interpolation: false,
        environment: &BTreeMap::from([("OLD".into(), "/bin/sh".into())]),
        current_dir: Path::new(env!("CARGO_MANIFEST_DIR")),
        read: &|path| match path == Path::new("lab.yml") {
            true => Ok(text.to_owned()),
            false => Err(io::ErrorKind::NotFound.into()),
        },
    };
    read(&options, &mut Vec::new())
}

#[test]
fn choices_follow_the_order_of_the_file() {
    let file = parse(
        "name: shop
sites:
  home: {nat: Symmetric, subnet: 192.168.1.0/24, delay: 20ms, jitter: 1ms, loss: 1%, rate: 5mbit}
  cloud: {nat: '1:1', subnet: 192.168.1.0/24}
  office: {nat: https_only}
nodes:
  pi: {site: home, labels: [disk=sd]}
  z: {site: cloud, program: $OLD}
  a: {site: cloud, address: 192.168.1.1, daemon: {dns: [1.1.1.1, 8.8.8.8], log_level: debug}}
  desk: {site: office}
  spare: {role: none}
cluster: {encrypt-overlays: true}
images: [alpine, ./Cargo.toml]
stacks: {web: src/../Cargo.toml}",
    )
    .unwrap();
    let plan = &file.plan;
    let nodes = plan.nodes.iter().map(|it| {
        format!("{} {} {} {}", it.name, it.role.name(), it.address, plan.public_address(it))
    });
    let expected = [
        "pi worker 192.168.1.1 198.18.0.1",
        "z manager 192.168.1.2 198.19.2.2",
        "a worker 192.168.1.1 198.19.2.3",
        "desk worker 192.168.3.1 198.18.0.3",
        "spare none 198.19.4.1 198.19.4.1",
    ];
    assert_eq!(Vec::from_iter(nodes), expected);
    let home = &plan.sites[0];
    assert_eq!((home.nat, home.link.delay), (Nat::Symmetric, Duration::from_millis(20)));
    assert_eq!(home.link.to_string(), "20ms ±1ms, 1% loss, 5mbit");
    assert_eq!(plan.nodes[0].labels, ["disk=sd"]);
    assert_eq!(plan.nodes[1].daemon, ["--listen-addr=0.0.0.0:443"]);
    assert_eq!(plan.nodes[1].program.as_deref(), Some(Path::new("/bin/sh")));
    assert_eq!(plan.nodes[2].daemon, ["--dns=1.1.1.1", "--dns=8.8.8.8", "--log-level=debug"]);
    assert_eq!(plan.cluster, ["--encrypt-overlays=true"]);
    let manifest = Path::new(env!("CARGO_MANIFEST_DIR")).join("Cargo.toml");
    assert_eq!((&file.images.archives[0], &file.stacks[0].file), (&manifest, &manifest));
    assert_eq!((file.name.as_deref(), file.images.names.len()), (Some("shop"), 1));
}

#[test]
fn cards_get_their_addresses() {
    let text = "sites: {a: {}, b: {}}
nodes:
  n1: {site: a, ip: dual, mtu: 1400, second_card: b}
  n2: {site: b, ip: v6}";
    let plan = parse(text).unwrap().plan;
    let (n1, n2) = (&plan.nodes[0], &plan.nodes[1]);
    assert_eq!((n1.mtu, n1.second), (Some(1400), Some((1, Ipv4Addr::new(198, 19, 2, 2)))));
    assert_eq!(plan.cluster_address(n2, n1).to_string(), "2001:2:0:1::1");
}

#[test]
fn nodes_need_no_keys() {
    let plan = parse("nodes:\n  n1:\n  n2:\n").unwrap().plan;
    assert_eq!(Vec::from_iter(plan.nodes.iter().map(|it| it.role)), [Role::Manager, Role::Worker]);
    assert_eq!(Vec::from_iter(plan.sites.iter().map(|it| it.nat)), [Nat::Open]);
}

#[test]
fn mistakes_have_their_line_and_a_hint() {
    let site = |keys: &str| format!("nodes: {{n1: {{site: a}}}}\nsites:\n  a: {{{keys}}}");
    let node = |keys: &str| format!("nodes:\n  n1: {{}}\n  n2: {{{keys}}}");
    let top = |line: &str| format!("nodes:\n  n1: {{}}\n{line}");
    let many = String::from_iter((0..=MAX).map(|n| format!("n{n}: {{}},")));
    let third = |rest: &str| format!("\n\n{rest}");
    for (text, words) in [
        (site("nat: cone"), "use one of open, firewall"),
        (site("dealy: 1ms"), "did you mean `delay`?"),
        (site("delay: 20"), "20ms"),
        (site("delay: 2h"), "at most 1m"),
        (site("delay: 1ms, jitter: 2ms"), "must not exceed the delay"),
        (site("loss: 101%"), "100%"),
        (site("rate: 5mb"), "50mbit"),
        (site("subnet: fd00::/64"), "only IPv4"),
        (site("subnet: 10.0.0.0/31"), "8 to 30"),
        (site("subnet: 127.0.0.0/24"), "not for hosts"),
        (site("subnet: 198.18.0.0/16"), "between the sites"),
        (site("subnet: 192.168.2.0/24}\n  b: {nat: home"), "of site b"),
        (site("forward: 80"), "nat: forwarded"),
        (site("nat: forwarded, forward: [9-1]"), "8000-8010"),
        (site("internet: true"), "at the top of the file"),
        (node("site: moon"), "no such site: moon"),
        (node("mtu: 9000"), "576 to 1500"),
        (node("ip: dual, mtu: 1000"), "1280 to 1500"),
        (node("ip: v6"), "n1 of the cluster has no IPv6"),
        (node("ip: v6, address: 198.19.1.9"), "has no IPv4"),
        (node("vm: {image: /bin/sh}"), "neither a qcow2 image nor"),
        (node("vm: {image: /bin/sh}, packages: [curl]"), "its own system"),
        (node("vm: {firmware: /bin/sh}"), "needs an `image`"),
        (node("second_card: moon"), "no such site: moon"),
        (node("second_card: default"), "overlaps"),
        (node("site: a, ip: dual") + "\nsites: {a: {nat: home}}", "behind `nat: home`"),
        (node("role: boss"), "one of manager, worker, none"),
        (node("address: 10.0.0.1"), "198.19.1.0/24"),
        (node("address: 198.19.1.254"), "the router has"),
        (
            node("address: 198.19.1.9}\n  n3: {address: 198.19.1.9").replacen("  n1: {}\n", "", 1),
            "n2 has it",
        ),
        (node("program: ./Cargo.toml"), "not an executable file"),
        (node("daemon: {state-dir: /x}"), "the lab sets this"),
        (node("role: none, labels: [a=b]"), "only nodes of a cluster"),
        (top("  ../up: {}"), "invalid name"),
        (top("  N1: {}"), "the same as n1"),
        (site("latency: 1ms"), "use `delay`"),
        (top("  default: {}"), "a site has the same name"),
        (top("name: a/b"), "letters, digits"),
        (top("images: [gone.tar]"), "starts at the lab file"),
        (top("images: ['rootfs:/srv']"), "need not be loaded"),
        (top("stacks: {shop: gone.yml}"), "is not a file"),
        (third("nodes: {}"), "has no nodes"),
        (third("nodes: {n1: {role: worker}}"), "needs a manager"),
        (third("cluster: {autolock: true}\nnodes: {n1: {role: none}}"), "has no cluster"),
        (
            third("nodes: {m: {site: a, role: manager}, w: {}}\nsites: {a: {nat: home}}"),
            "w cannot reach",
        ),
        (
            third("nodes: {m: {site: a}, w: {site: a}}\nsites: {a: {subnet: 10.0.0.0/30}}"),
            "no address left",
        ),
        (third(&format!("nodes: {{{many}}}")), "at most 250 nodes"),
    ] {
        let error = parse(&text).expect_err(&text);
        let all = format!("{error}; {}", error.hint.as_deref().unwrap_or_default());
        assert!(error.line == 3 && all.contains(words), "{text}\n{all}");
        assert!(error.hint.is_some() || error.message.contains("one of"), "{all}");
    }
}
