//! Attachments of external network namespaces: names, crashes of the daemon, and complete removal.

use std::{
    io::{BufRead as _, BufReader},
    process::{Child, Stdio},
    time::Duration,
};

use serde_json::Value;
use weft_tests::{Host, Lab, Output, eventually};

/// Timeout for the cluster on a busy machine.
const PATIENCE: Duration = Duration::from_secs(30);

/// Milliseconds between the start of `weft attach` and a crash of the daemon. The whole call takes
/// about as long as the last value.
const MOMENTS: [u64; 12] = [0, 5, 10, 15, 20, 30, 40, 60, 80, 120, 200, 400];

/// An external network namespace with its own resolv.conf.
pub struct ExternalNetns<'a> {
    host: &'a Host,
    process: Child,
}

impl<'a> ExternalNetns<'a> {
    pub fn new(host: &'a Host, name: &str) -> Self {
        let conf = host.run_dir().with_file_name(format!("{name}.{}.conf", host.name()));
        std::fs::write(&conf, "nameserver 127.0.0.11\noptions ndots:0\n")
            .expect("the file can be written");
        let script = format!(
            "mount --bind {} /etc/resolv.conf && echo ready && exec sleep infinity",
            conf.display()
        );
        let mut process = host
            .command(&[
                "unshare",
                "--net",
                "--mount",
                "--propagation",
                "private",
                "sh",
                "-c",
                &script,
            ])
            .stdout(Stdio::piped())
            .spawn()
            .expect("unshare (util-linux) runs");
        let mut line = String::new();
        let out = process.stdout.take().expect("stdout is piped");
        BufReader::new(out).read_line(&mut line).expect("the process prints a line");
        assert_eq!(line.trim(), "ready");
        Self { host, process }
    }

    pub fn netns(&self) -> String {
        format!("/proc/{}/ns/net", self.process.id())
    }

    fn argv(&self, network: &str, name: &str, more: &[&str]) -> Vec<String> {
        let netns = self.netns();
        let argv = ["attach", "--netns", &netns, "--network", network, "--name", name];
        argv.iter().chain(more).map(|word| (*word).to_owned()).collect()
    }

    pub fn attach(&self, network: &str, name: &str, more: &[&str]) -> Output {
        let argv = self.argv(network, name, more);
        self.host.weft(&argv.iter().map(String::as_str).collect::<Vec<_>>())
    }

    pub fn sh(&self, script: &str) -> Output {
        let pid = self.process.id().to_string();
        self.host.run(&["nsenter", "-t", &pid, "-n", "-m", "sh", "-c", script])
    }

    #[track_caller]
    pub fn pings(&self, target: &str) {
        eventually(&format!("{} pings {target}", self.netns()), PATIENCE, || {
            self.sh(&format!("busybox ping -c1 -W1 {target} 2>&1")).text()
        });
    }

    pub fn links(&self) -> Vec<String> {
        let list = self.sh("ip -o link show").ok();
        let names = list.lines().filter_map(|line| line.split(": ").nth(1));
        names.map(|name| name.split('@').next().unwrap_or(name).to_owned()).collect()
    }
}

impl Drop for ExternalNetns<'_> {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

fn attachable(lab: &Lab) {
    let made = "network create -d overlay --attachable --subnet 10.20.0.0/24 shop";
    lab.host(1).cli(made).ok();
}

/// Returns the names of the network's members according to the leader.
fn members(lab: &Lab) -> Vec<String> {
    let shown = lab.host(1).cli("network inspect shop").json();
    let containers = shown[0]["Containers"].as_object().cloned().unwrap_or_default();
    containers.values().filter_map(|one| one["Name"].as_str().map(str::to_owned)).collect()
}

pub fn text(value: &Value, field: &str) -> String {
    value[field].as_str().unwrap_or_else(|| panic!("no {field} in {value}")).to_owned()
}

#[test]
fn external_namespaces_and_a_service_reach_each_other_by_name() {
    let lab = Lab::cluster("attach-names", 1, 1);
    attachable(&lab);
    lab.network("closed", "10.21.0.0/24");
    lab.serve("web", &["--network", "shop", "--constraint", "node.hostname==n2"]);
    let (one, two) =
        (ExternalNetns::new(lab.host(1), "one"), ExternalNetns::new(lab.host(2), "two"));
    let shown = one.attach("shop", "left", &["--alias", "lookout", "--ip", "10.20.0.77"]).json();
    assert_eq!(text(&shown, "IPAddress"), "10.20.0.77");
    assert_eq!(text(&shown, "Gateway"), "10.20.0.1");
    assert_eq!(text(&shown, "Network"), "shop");
    assert_eq!(text(&shown, "State"), "attached");
    assert!(one.sh("ip -o addr show dev eth0").ok().contains("10.20.0.77/24"));
    let shown = two.attach("shop", "right", &["--ifname", "weft1"]).json();
    assert_eq!(text(&shown, "Interface"), "weft1");
    let mac = text(&shown, "MacAddress");
    assert!(two.sh("ip -o link show dev weft1").ok().contains(&mac));

    one.pings("right");
    two.pings("left");
    two.pings("lookout");
    two.pings("left.shop");
    for external in [&one, &two] {
        external.pings("web");
        external.pings("tasks.web");
    }
    let task = lab.host(2).container("web");
    for name in ["left", "right", &text(&shown, "Id")[..12]] {
        task.pings(name);
    }
    assert_eq!(task.lookup("left").expect("an address"), ["10.20.0.77"]);

    // A namespace with a default route keeps it.
    let routed = ExternalNetns::new(lab.host(1), "routed");
    routed
        .sh("ip link add own0 type bridge && ip addr add 10.77.0.2/24 dev own0 && \
               ip link set own0 up && ip route add default via 10.77.0.1")
        .ok();
    let before = routed.sh("ip route show default").ok();
    let shown = routed.attach("shop", "routed", &[]).json();
    assert_eq!(text(&shown, "Gateway"), "");
    routed.pings("right");
    assert_eq!(routed.sh("ip route show default").ok(), before);
    lab.host(1).cli("detach routed").ok();
    assert_eq!(routed.sh("ip route show default").ok(), before);
    assert_eq!(routed.links(), ["lo", "own0"]);

    // Rejected requests change nothing.
    let other = ExternalNetns::new(lab.host(2), "other");
    other.attach("closed", "x", &[]).refused(1, &["not attachable", "hint:", "--attachable"]);
    other.attach("shop", "LEFT", &[]).refused(1, &["attachment LEFT already exists"]);
    other.attach("shop", "web", &[]).refused(1, &["service web already exists"]);
    other.attach("nowhere", "x", &[]).refused(1, &["no such network: nowhere"]);
    other.attach("shop", "x", &["--ip", "10.20.0.77"]).refused(1, &["10.20.0.77", "is taken"]);
    other.attach("shop", "x", &["--ip", "10.99.0.7"]).refused(1, &["cannot be assigned"]);
    other.attach("shop", "x", &["--ip", "fd00::1"]).refused(2, &["--ip6"]);
    other.attach("shop", "x", &["--ifname", "a/b"]).refused(1, &["--ifname"]);
    other.attach("shop", "x", &["--ifname", "lo"]).refused(1, &["--ifname"]);
    other.attach("shop", "x", &["--service", "web"]).refused(1, &["worker", "on a manager"]);
    other.attach("shop", "x", &["--tap", "t"]).refused(2, &["--tap", "--netns"]);
    two.attach("shop", "x", &["--ifname", "eth9"]).refused(1, &["already attached as right"]);
    for (path, words) in [
        ("/proc/self/ns/net", "host's own"),
        ("/proc/self/ns/mnt", "not a network namespace"),
        ("/run/netns/none", "No such file"),
        ("/etc/passwd", "not a network namespace"),
    ] {
        let argv = ["attach", "--netns", path, "--network", "shop"];
        lab.host(2).weft(&argv).refused(1, &[words]);
    }
    assert_eq!(other.links(), ["lo"], "a failed attach left a link");
    lab.host(1).cli("network rm shop").refused(1, &["attachment left"]);

    // After a detach, the name does not resolve and the address is free.
    assert_eq!(lab.host(1).cli("detach left").ok(), "left");
    assert_eq!(one.links(), ["lo"]);
    assert_eq!(one.sh("nft list tables 2>/dev/null").ok(), "", "nftables of Weft remain");
    task.eventually("the detached name does not resolve", 5, |c| c.denied("left.shop"));
    other.attach("shop", "left", &["--ip", "10.20.0.77"]).ok();
    task.pings("left");
    lab.host(1).cli("detach left").refused(1, &["no such attachment on this node"]);
    lab.host(2).cli("detach left right").ok();
    assert_eq!(members(&lab).len(), 1, "{:?}", members(&lab));
}

#[test]
#[ignore = "soak: a further case"]
fn external_namespace_on_a_manager_is_a_backend_of_a_service() {
    let lab = Lab::cluster("attach-service", 1, 1);
    attachable(&lab);
    lab.serve("web", &["--network", "shop", "--constraint", "node.hostname==n2"]);
    let client = lab.host(2).container("web");
    let helper = ExternalNetns::new(lab.host(1), "helper");
    let peer = lab.peer();
    let pid = helper.process.id().to_string();
    let mut server = lab
        .host(1)
        .command(&["nsenter", "-t", &pid, "-n", &peer, "serve", "80"])
        .stdout(Stdio::null())
        .spawn()
        .expect("nsenter");
    let shown = helper.attach("shop", "helper", &["--service", "web"]).json();
    let address = text(&shown, "IPAddress");
    assert_eq!(text(&shown, "Service"), "web");
    let both = client.eventually("web has two backends", 5, |c| {
        let found = c.lookup("tasks.web")?;
        if found.len() == 2 { Ok(found) } else { Err(format!("{found:?}")) }
    });
    assert!(both.contains(&address));
    let answers = client.eventually("the VIP reaches both backends", 10, |c| {
        let mut said: Vec<String> = (0..16).filter_map(|_| c.tcp("web", 80).ok()).collect();
        said.sort();
        said.dedup_by(|a, b| a.split(' ').next() == b.split(' ').next());
        if said.len() == 2 { Ok(said) } else { Err(format!("{said:?}")) }
    });
    assert_eq!(answers.len(), 2);
    // Whoever has the name of a service has its rules.
    lab.serve("guest", &["--network", "shop", "--constraint", "node.hostname==n2"]);
    let guest = lab.host(2).container("guest");
    guest.eventually("the backend answers", 10, |guest| guest.tcp("helper", 80));
    lab.host(1).cli("service update -d --accept web:80 web").ok();
    guest.eventually("the backend is closed", 10, |guest| match guest.tcp("helper", 80) {
        Ok(answer) => Err(answer),
        Err(_) => Ok(()),
    });
    client.tcp("helper", 80).expect("the rule allows it");
    lab.host(1).cli("service rm guest").ok();
    // The owner ends the namespace without detaching it.
    server.kill().expect("child process");
    server.wait().expect("child process");
    drop(helper);
    client.eventually("the ended backend is removed from the name", 10, |c| {
        let found = c.lookup("tasks.web")?;
        if found.len() == 1 { Ok(()) } else { Err(format!("{found:?}")) }
    });
    eventually("the ended namespace is detached", PATIENCE, || {
        let left = members(&lab);
        let processes = lab.host(1).sh("pgrep -fc 'weft-shim .*attachments' || true").ok();
        let links = lab.host(1).sh("ls /sys/class/net").ok();
        if left.len() == 1 { Ok(()) } else { Err(format!("{left:?} {processes} {links}")) }
    });
}

#[test]
#[ignore = "soak: a further case"]
fn external_namespace_is_unaffected_by_a_daemon_crash() {
    let lab = Lab::cluster_with_real_timers("attach-restart", 1, 1);
    attachable(&lab);
    lab.serve("web", &["--network", "shop", "--constraint", "node.hostname==n1"]);
    let host = lab.host(2);
    let external = ExternalNetns::new(host, "one");
    external.attach("shop", "probe", &[]).ok();
    external.pings("web");
    let inside = |what: &str| external.sh(what).ok();
    let commands = ["ip -o addr show | sed 's/tentative //'", "ip route", "nft list tables"];
    let before = (host.snapshot(), commands.map(inside));
    host.kill9();
    assert_eq!(commands.map(inside), before.1, "after the crash of the daemon");
    // A query waits for the next daemon.
    let script = format!("nsenter -t {} -n -m busybox ping -c1 -w20 web", external.process.id());
    let mut query =
        host.command(&["sh", "-c", &script]).stdout(Stdio::null()).spawn().expect("sh runs");
    host.start();
    host.eventually("the attachment is adopted", 10, |host| {
        let list = host.weft(&["info"]).text()?;
        let table = external.sh("ip -o addr show dev eth0").text()?;
        if table.contains("10.20.0.") { Ok(list) } else { Err(table) }
    });
    assert!(query.wait().expect("child process").success(), "the waiting query failed");
    external.pings("web");
    lab.host(1).container("web").pings("probe");
    assert_eq!(commands.map(inside), before.1);
    assert_eq!(before.0.changes(&host.snapshot()), Vec::<String>::new());
    host.cli("detach probe").ok();
    assert_eq!(external.links(), ["lo"]);
}

#[test]
#[ignore = "soak: a further case"]
fn daemon_crash_during_attach_leaves_it_complete_or_undone() {
    let lab = Lab::cluster_with_real_timers("attach-killed", 1, 1);
    attachable(&lab);
    let host = lab.host(2);
    let external = ExternalNetns::new(host, "one");
    let (mut complete, mut undone) = (0, 0);
    // A slow machine needs later crashes to complete an attachment.
    let later = [1_000, 2_000, 4_000, 8_000, 16_000];
    for (index, moment) in MOMENTS.iter().chain(&later).enumerate() {
        if index >= MOMENTS.len() && complete > 0 {
            break;
        }
        let name = format!("probe{index}");
        let argv = host.weft_argv(
            &external.argv("shop", &name, &[]).iter().map(String::as_str).collect::<Vec<_>>(),
        );
        let mut caller = host
            .command(&argv.iter().map(String::as_str).collect::<Vec<_>>())
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn()
            .expect("weft can be started");
        std::thread::sleep(Duration::from_millis(*moment));
        host.kill9();
        caller.kill().expect("child process");
        caller.wait().expect("child process");
        host.start();
        let ended = host.eventually(
            &format!("daemon killed after {moment} ms: attached or detached"),
            30,
            |_| {
                let known = members(&lab).contains(&name);
                let links = external.links();
                match (known, links.contains(&"eth0".to_owned())) {
                    (true, true) => {
                        external.sh("busybox ping -c1 -W1 10.20.0.1").text()?;
                        host.weft(&["detach", &name]).text().map(|_| true)
                    }
                    (false, false) => {
                        // Nothing prevents the next attach.
                        Ok(false)
                    }
                    other => Err(format!("member and link exist: {other:?}, links: {links:?}")),
                }
            },
        );
        if ended {
            complete += 1
        } else {
            undone += 1
        }
        eventually("the attachment is removed", PATIENCE, || {
            let (left, links) = (members(&lab), external.links());
            let stored = host.state_dir().join("attachments.json");
            let stored = std::fs::read_to_string(stored).unwrap_or_else(|_| "[]".to_owned());
            if left.is_empty() && links == ["lo"] && stored.trim() == "[]" {
                Ok(())
            } else {
                Err(format!("{left:?} {links:?} {stored}"))
            }
        });
    }
    assert!(
        complete > 0 && undone > 0,
        "the crashes do not cover both results: {complete} attached, {undone} detached"
    );
    let shown = external.attach("shop", "probe", &[]).json();
    assert_eq!(text(&shown, "State"), "attached");
}

#[test]
#[ignore = "soak: a further case"]
fn detach_without_a_manager_completes_when_one_returns() {
    let lab = Lab::cluster_with_real_timers("attach-alone", 1, 1);
    attachable(&lab);
    let host = lab.host(2);
    let external = ExternalNetns::new(host, "one");
    external.attach("shop", "probe", &[]).ok();
    lab.host(1).kill9();
    let argv = host.weft_argv(&["detach", "probe"]);
    let mut caller = host
        .command(&argv.iter().map(String::as_str).collect::<Vec<_>>())
        .stdout(Stdio::null())
        .spawn()
        .expect("weft can be started");
    eventually("the detach is stored", PATIENCE, || {
        let text = std::fs::read_to_string(host.state_dir().join("attachments.json"));
        let text = text.map_err(|error| error.to_string())?;
        if text.contains("Leaving") || text.trim() == "[]" { Ok(()) } else { Err(text) }
    });
    // The request is only stored on the node's disk.
    caller.kill().expect("child process");
    caller.wait().expect("child process");
    host.restart();
    lab.host(1).start();
    eventually("the attachment is removed on the node and on the manager", PATIENCE, || {
        let (left, links) = (members(&lab), external.links());
        if left.is_empty() && links == ["lo"] { Ok(()) } else { Err(format!("{left:?} {links:?}")) }
    });
}

#[test]
fn leaving_the_cluster_detaches_external_namespaces() {
    let lab = Lab::cluster("attach-leave", 1, 1);
    attachable(&lab);
    let host = lab.host(2);
    let external = ExternalNetns::new(host, "one");
    external.attach("shop", "probe", &[]).ok();
    host.cli("cluster leave").ok();
    assert_eq!(external.links(), ["lo"]);
    assert_eq!(external.sh("nft list tables 2>/dev/null").ok(), "", "nftables of Weft remain");
    for dir in [host.state_dir(), host.run_dir()] {
        let left = std::fs::read_dir(dir.join("attachments")).map(Iterator::count).unwrap_or(0);
        assert_eq!(left, 0, "files are left in {}", dir.display());
    }
    external
        .attach("shop", "probe", &[])
        .refused(1, &["not part of a cluster", "hint:", "weft cluster join"]);
    lab.host(1).cli("node rm --force n2").ok();
    assert_eq!(members(&lab), Vec::<String>::new());
}
