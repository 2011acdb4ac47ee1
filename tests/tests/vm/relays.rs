//! Paths behind NAT for a node whose kernel has WireGuard.

use std::{fs, time::Duration};

use weft_tests::eventually;

use crate::lab::{Lab, minimal};

const PATIENCE: Duration = Duration::from_secs(120);
/// The VM's peers, with their kind of NAT and the path to them.
const PEERS: [(&str, &str, &str); 4] = [
    ("cloud", "open", "direct"),
    ("home", "home", "direct, punched"),
    ("mobile", "symmetric", "relay cloud"),
    ("office", "no-udp", "relay cloud, TLS"),
];

#[test]
#[ignore = "soak: emulates machines"]
fn wireguard_of_the_kernel_takes_every_path_and_changes_it_without_managers() {
    let (lab, image) = (Lab::new(), tempfile::tempdir().expect("a directory"));
    fs::copy("/bin/busybox", image.path().join("busybox")).expect("busybox-static");
    let echo = "command: /busybox nc -ll -p 7 -e /busybox cat, deploy: {mode: global}";
    let image = image.path().display();
    lab.write("shop.yml", &format!("services: {{echo: {{image: 'rootfs:{image}', {echo}}}}}"));
    let sites = PEERS.map(|(name, nat, _)| format!("at-{name}: {{nat: {nat}}}")).join(", ");
    let nodes = PEERS.map(|(name, ..)| format!("{name}: {{site: at-{name}}}")).join(", ");
    let lab = lab.up(&format!(
        "sites: {{{sites}, own: {{nat: home}}}}\n\
         nodes: {{{nodes}, vm1: {{site: own, vm: {}}}}}\n\
         cluster: {{encrypt-overlays: true}}\nstacks: {{shop: shop.yml}}",
        minimal()
    ));
    lab.sh("vm1", "weft doctor || true").prints(&["wireguard: kernel"]);
    lab.sh("cloud", "weft node update --down-after 10m vm1").ok();
    let has_path = |peer: &str, path: &str| {
        let links = format!("weft node links -f name={peer} --format {{{{.Path}}}}");
        eventually(&format!("{peer} is {path}"), PATIENCE, || lab.sh("vm1", &links).is(path));
    };
    // One connection to each peer lasts to the end, and echoes the lines of a file.
    for (peer, _, path) in PEERS {
        has_path(peer, path);
        let address = lab.sh(peer, "weft exec $(weft ps -q) /busybox hostname -i").ok();
        let task = "weft exec -i $(weft ps -q) /busybox";
        let client = format!("tail -f lines | {task} nc {address} 7");
        let start = format!("{task} ping -c 1 -w 60 {address}; touch lines");
        lab.sh("vm1", &format!("{start}; setsid sh -c '{client}' >{peer}.echo 2>&1 </dev/null &"))
            .ok();
    }
    let all_echo = |line: &str| {
        lab.sh("vm1", &format!("echo {line} >>lines")).ok();
        eventually(&format!("all peers echo {line}"), PATIENCE, || {
            lab.sh("vm1", "tail -qn 1 *.echo").is(&[line; PEERS.len()].join("\n"))
        });
    };
    all_echo("start");

    lab.sh("cloud", "weft node update --rotate-key vm1").ok();
    let key = "weft node inspect -f {{.Tunnel.Generation}}/{{.Tunnel.Rotation}} vm1";
    eventually("the key is replaced", PATIENCE, || lab.sh("cloud", key).is("2/idle"));
    all_echo("rotated");

    lab.sh("cloud", "kill -9 $(ss -Htlnp sport = :2377 | grep -oPm 1 'pid=\\K[0-9]+')").ok();
    // The routers of sites behind NAT have these addresses.
    let chain = "type filter hook input priority 0; ip saddr 198.18.0.0/24 drop;";
    lab.sh("home", &format!("nft 'table ip apart {{ chain in {{ {chain} }}; }}'")).ok();
    has_path("home", "relay cloud");
    all_echo("relayed");
    lab.sh("home", "nft delete table ip apart").ok();
    lab.run(&["forget", "own"]).ok();
    has_path("home", "direct, punched");
    all_echo("punched");
}

#[test]
#[ignore = "soak: emulates machines"]
fn wireguard_of_the_kernel_takes_a_detour_and_returns() {
    let (lab, image) = (Lab::new(), tempfile::tempdir().expect("a directory"));
    fs::copy("/bin/busybox", image.path().join("busybox")).expect("busybox-static");
    let idle = "command: /busybox sleep 9999, deploy: {mode: global}";
    lab.write(
        "shop.yml",
        &format!("services: {{idle: {{image: 'rootfs:{}', {idle}}}}}", image.path().display()),
    );
    let lab = lab.up(&format!(
        "nodes: {{cloud: {{}}, other: {{}}, vm1: {{vm: {}}}}}\n\
         cluster: {{encrypt-overlays: true}}\nstacks: {{shop: shop.yml}}",
        minimal()
    ));
    lab.sh("vm1", "weft doctor || true").prints(&["wireguard: kernel"]);
    lab.sh("cloud", "weft node update --down-after 10m vm1").ok();
    let address = lab.sh("vm1", "weft exec $(weft ps -q) /busybox hostname -i").ok();
    let takes = |path: &str| {
        eventually(path, PATIENCE, || {
            lab.sh("vm1", "weft node links -f name=other --format {{.Path}}").is(path)?;
            lab.sh("other", &format!("weft exec $(weft ps -q) /busybox ping -c 1 -W 2 {address}"))
                .text()
        })
    };
    takes("direct");
    lab.run(&["cut", "--between", "other", "vm1"]).ok();
    takes("relay cloud");
    lab.run(&["heal"]).ok();
    takes("direct");
}
