//! Compares the kernel's verdicts with those of the pure rules, on random stacks.

use std::{
    fs,
    io::ErrorKind,
    net::{IpAddr, SocketAddr, TcpStream, UdpSocket},
    thread,
    time::Duration,
};

use rand::{RngExt as _, SeedableRng as _, rngs::StdRng, seq::IndexedRandom as _};
use weft_model::spec::{
    Protocol,
    rules::{Destination, Rule},
};
use weft_tests::{TIMEOUT, eventually, inside, setting, soak};

use super::{cluster, pid, resolve, weft};

const SERVICES: [&str; 3] = ["a", "b", "c"];
const PEERS: [&str; 12] = [
    "host",
    "0.0.0.0/0",
    "[::/0]",
    "198.18.0.0/15",
    "198.18.0.0/24",
    "198.18.0.7",
    "10.99.0.0/24",
    "10.99.0.1",
    "[2001:db8::/64]",
    "169.254.7.7",
    "*.example",
    "*.alias.example",
];
const PORTS: [&str; 5] = ["", ":80", ":80-81", ":81", ":80/udp"];
const USED: [(Protocol, u16); 3] = [(Protocol::Tcp, 80), (Protocol::Tcp, 81), (Protocol::Udp, 80)];
/// Addresses, and the domains in which they have a name.
const OUTSIDE: [(&str, &str); 10] = [
    ("198.18.0.7", ""),
    ("198.19.0.7", ""),
    ("198.18.0.8", "example"),
    ("10.99.0.254", "alias.example"),
    ("169.254.7.7", "example"),
    ("2001:db8::7", ""),
    ("2001:db8:1::7", "example"),
    ("fd99::fe", ""),
    ("10.99.0.1", "example"),
    ("10.99.0.2", ""),
];

/// A refusal shows as well as an answer that the packet has passed.
fn passes(to: SocketAddr, protocol: Protocol, patience: Duration) -> bool {
    let exchange = || {
        let socket = UdpSocket::bind(if to.is_ipv4() { "0.0.0.0:0" } else { "[::]:0" })?;
        socket.set_read_timeout(Some(patience))?;
        socket
            .connect(to)
            .and_then(|()| socket.send(b"x"))
            .and_then(|_| socket.recv(&mut [0; 99]))
            .map(drop)
    };
    let result = if protocol == Protocol::Tcp {
        TcpStream::connect_timeout(&to, patience).map(drop)
    } else {
        exchange()
    };
    result.err().is_none_or(|it| it.kind() == ErrorKind::ConnectionRefused)
}

#[test]
#[ignore = "soak: a further case"]
fn verdicts_equal_those_of_the_model() {
    let (lab, _servers) = cluster("rules-model");
    let seed = setting("WEFT_SEED").unwrap_or_else(|| if soak() { rand::random() } else { 1 });
    let (mut random, file) = (StdRng::seed_from_u64(seed), lab.dir().join("stack.json"));
    let nodes = Vec::from_iter(lab.hosts().map(|it| it.ip().to_string()));
    for round in 0..if soak() { 40 } else { 6 } {
        // Another firewall makes bridged frames pass the host's chains.
        if round == 3 {
            lab.host(2).sh("nft 'table inet other { chain f { type filter hook forward priority 0; counter; }; }'; sysctl -w net.bridge.bridge-nf-call-iptables=1 net.bridge.bridge-nf-call-ip6tables=1").ok();
        }
        let mut list =
            |peers: &[&str]| {
                random.random_bool(0.8).then(|| {
                    Vec::from_iter((0..random.random_range(0..5)).map(|_| {
                        [peers, &PORTS].map(|it| *it.choose(&mut random).unwrap()).concat()
                    }))
                })
            };
        let lists = SERVICES.map(|_| [list(&["a", "b", "c", "*"]), list(&PEERS)]);
        let mut stack = serde_json::json!({ "networks": { "plain": { "enable_ipv6": true }, "secret": { "enable_ipv6": true, "driver_opts": { "encrypted": "" } } } });
        for (n, (key, lists)) in SERVICES.iter().zip(&lists).enumerate() {
            let placement = serde_json::json!({ "placement": { "constraints": [format!("node.hostname==n{}", n.min(1) + 1)] } });
            stack["services"][key] = serde_json::json!({ "image": lab.image(), "command": "peer serve 80", "networks": ["plain", "secret"], "deploy": placement });
            for (name, list) in
                ["x-weft-accept", "x-weft-egress"].iter().zip(lists).filter(|it| it.1.is_some())
            {
                stack["services"][key][name] = list.clone().into();
            }
        }
        fs::write(&file, stack.to_string()).unwrap();
        weft(&lab, &format!("stack deploy --open-access -c {} s", file.display())).ok();
        let check = |from: usize| {
            let mut cases = Vec::new();
            for (to, [accept, _]) in lists.iter().enumerate().filter(|(to, _)| *to != from) {
                for (network, ipv6) in
                    [("plain", false), ("plain", true), ("secret", false), ("secret", true)]
                {
                    let address = resolve(&format!("s_{}.s_{network}", SERVICES[to]), ipv6)
                        .ok_or("no virtual address")?;
                    let allows = |port| {
                        accept.as_ref().is_none_or(|it| {
                            it.iter().any(|it| {
                                Rule::accept(it).unwrap().accepts(SERVICES[from], Some(port))
                            })
                        })
                    };
                    cases.extend(USED.map(|port| (address, port, allows(port))));
                }
            }
            for (text, domain) in OUTSIDE {
                let address: IpAddr = text.parse().unwrap();
                let name = (!domain.is_empty())
                    .then(|| format!("{}.{domain}", text.replace(['.', ':'], "-")));
                name.iter().for_each(|name| _ = resolve(name, address.is_ipv6()));
                let to = Destination {
                    address,
                    name: name.as_deref(),
                    is_node: nodes.iter().any(|it| it == text),
                };
                let allows = |port| {
                    lists[from][1].as_ref().is_none_or(|it| {
                        it.iter().any(|it| Rule::egress(it).unwrap().opens(to, Some(port)))
                    })
                };
                // The server outside answers datagrams from its own addresses only.
                let used = USED.into_iter().filter(|it| {
                    it.0 == Protocol::Tcp || ["10.99.0.254", "fd99::fe"].contains(&text)
                });
                cases.extend(used.map(|port| (address, port, allows(port))));
            }
            thread::scope(|scope| {
                let probes =
                    Vec::from_iter(cases.iter().map(|&(to, (protocol, port), is_allowed)| {
                        scope.spawn(move || {
                            passes(
                                (to, port).into(),
                                protocol,
                                Duration::from_millis(if is_allowed { 3_000 } else { 500 }),
                            )
                        })
                    }));
                let wrong = Vec::from_iter(
                    cases
                        .iter()
                        .zip(probes)
                        .filter_map(|(case, it)| (it.join().unwrap() != case.2).then_some(case)),
                );
                if wrong.is_empty() {
                    Ok(())
                } else {
                    Err(format!(
                        "WEFT_SEED={seed}, round {round}: from {from}, expected {wrong:?} with {lists:?}"
                    ))
                }
            })
        };
        for (n, key) in SERVICES.iter().enumerate() {
            let pid = pid(&lab.host(n.min(1) + 1).container(&format!("s_{key}")));
            eventually("the kernel agrees", TIMEOUT, || inside(pid, || check(n)));
        }
    }
    for (key, line, word) in [
        ("accept", "\n      - a\n      - wbe:80", ":6"),
        ("egress", "\n      - a:0", ":5"),
        ("egress", "", "write []"),
    ] {
        fs::write(&file, format!("services:\n  a:\n    image: a\n    x-weft-{key}:{line}\n"))
            .unwrap();
        weft(&lab, &format!("stack deploy -c {} s", file.display())).refused(1, &[word]);
    }
}
