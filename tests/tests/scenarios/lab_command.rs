//! `weft lab`, as its users run it.

use std::{
    fs,
    io::{BufRead as _, BufReader, Write as _},
    os::unix::process::ExitStatusExt as _,
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
};

use nix::{
    sys::signal::{Signal, kill},
    unistd::Pid,
};
use serde_json::Value;
use tempfile::TempDir;
use weft_tests::{Cgroups, Lab, Output, TIMEOUT, eventually, teardown, weft_binary};

/// A command that exits with 9 at SIGTERM.
const UNTIL_TERM: &str =
    "/bin/busybox sh -c 'trap \"exit 9\" TERM; echo here; while :; do sleep 999 & wait; done'";

/// A user with a home of their own, no daemon, and no programs in the `PATH`.
struct User {
    home: TempDir,
    /// Name of the lab, which is unique on the machine.
    name: String,
    labs: PathBuf,
}

impl User {
    fn new(file: &str) -> Self {
        let home = tempfile::Builder::new().prefix("wu").tempdir().expect("a directory");
        let name = home.path().file_name().expect("a name").to_string_lossy().into_owned();
        // The paths of sockets below it are too long.
        let labs = home.path().join("a long path ".repeat(9));
        let user = Self { home, name, labs };
        user.write("lab.yml", &format!("name: {}\n{file}", user.name));
        user
    }

    fn write(&self, name: &str, text: &str) {
        fs::write(self.home.path().join(name), text).expect("the home can be written");
    }

    fn command(&self, line: &str) -> Command {
        let mut command = Command::new(weft_binary());
        command.args(shlex::split(line).expect("a command line")).current_dir(self.home.path());
        command.env_clear().env("HOME", self.home.path()).env("PATH", self.home.path());
        command.env("WEFT_HOST", format!("unix://{}/no.sock", self.home.path().display()));
        command.env("WEFT_LAB_DIR", &self.labs).stdin(Stdio::null());
        command
    }

    fn weft(&self, line: &str) -> Output {
        Output::of(&mut self.command(line), &[line])
    }

    /// Runs a script of busybox on a node.
    fn on(&self, node: &str, script: &str) -> Output {
        self.weft(&format!("lab exec {node} -- /bin/busybox sh -c '{script}'"))
    }

    /// Starts a command, and returns when it has printed a line.
    fn spawn(&self, line: &str) -> Child {
        let mut command = self.command(line);
        let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().expect("weft");
        let mut first = String::new();
        BufReader::new(child.stdout.as_mut().expect("a pipe")).read_line(&mut first).expect("text");
        assert_eq!(first, "here\n", "{line}");
        child
    }

    fn node(&self, name: &str) -> Value {
        let list = self.weft(&format!("lab ls --name {} --format json", self.name)).ok();
        let mut nodes = list.lines().map(|line| serde_json::from_str(line).expect("JSON"));
        nodes.find(|node: &Value| node["Name"] == name).expect("the node is listed")
    }

    /// Fails with the files, cgroups, processes and contexts of the lab.
    fn nothing_is_left(&self) -> Result<(), String> {
        let pattern = format!("*{}*", self.name);
        let mut find = Command::new("find");
        let cgroups = Output::of(find.args(["/sys/fs/cgroup", "-name", &pattern]), &[]).stdout;
        let files = fs::read_dir(&self.labs).into_iter().flatten().count();
        let processes = teardown::processes(self.home.path(), &Cgroups::found(Vec::new()));
        let contexts = self.weft("context ls -q").ok();
        match (cgroups.as_str(), files, &processes[..], contexts.as_str()) {
            ("", 0, [], "default") => Ok(()),
            left => Err(format!("{left:?}")),
        }
    }
}

impl Drop for User {
    fn drop(&mut self) {
        for entry in fs::read_dir(&self.labs).into_iter().flatten().flatten() {
            self.weft(&format!("lab down --name {}", entry.file_name().display()));
        }
    }
}

fn signal(child: &Child, signal: Signal) {
    kill(Pid::from_raw(child.id().cast_signed()), signal).expect("the process exists");
}

#[test]
#[ignore = "soak: a further case"]
fn lab_of_three_sites_is_used_and_removed() {
    let user = User::new(
        "sites:
  cloud: {nat: one-to-one}
  home: {nat: symmetric, delay: 40ms}
  void: {loss: 100%}
nodes:
  n1: {site: cloud, role: manager}
  n2: {labels: {disk: ssd}, daemon: {label: [rack=7]}}
  pi: {site: home}
  lost: {site: void, role: none}
stacks: {shop: shop.yml}",
    );
    user.write(
        "shop.yml",
        "services:
  web:
    image: shop/web:1
    command: sleep 100000
    network_mode: host
    stop_grace_period: 100ms
    deploy: {placement: {constraints: [node.labels.disk==ssd, engine.labels.rack==7]}}",
    );
    let machine = Lab::alone("lab-store", 1);
    machine.run("source", &[], &["true"]);
    machine.host(1).cli("commit source shop/web:1").ok();
    let up = Output::of(user.command("lab up").env("WEFT_HOST", machine.host(1).uri()), &["up"]);
    let name = &user.name;
    assert_eq!(up.ok(), format!("4 nodes are ready, and shop runs. Context {name:?} is saved."));
    let cluster = |line: &str| user.weft(&format!("--context {name} {line}"));
    assert_eq!(cluster("node ls --format {{.Hostname}}").ok(), "n1\nn2\npi");
    assert_eq!(cluster("cluster inspect --format {{.Spec.AllowFaults}}").ok(), "true");
    user.weft("lab up").refused(1, &["no.sock", "shop/web:1", "lab.yml:11"]);
    // From here on, the lab does not depend on its file.
    user.write("lab.yml", "nodes: [");

    let pi = user.node("pi");
    assert_eq!([&pi["Site"], &pi["Role"], &pi["State"]], ["home", "worker", "running"]);
    let host = pi["Host"].as_str().expect("a URI");
    user.weft(&format!("-H {host} images")).prints(&["shop/web"]);
    let own =
        user.on("pi", "hostname; ls /sys/class/net/e*/address; weft info -f {{.Name}}; ls lab.yml");
    assert_eq!(own.ok(), "pi\n/sys/class/net/eth0/address\npi\nlab.yml");
    assert_eq!(user.on("pi", "exit 42").code, 42);
    user.weft("lab exec pi gone").refused(127, &["gone"]);
    user.weft("lab exec po true").refused(125, &["no such node", "n1, n2, pi"]);
    let mut reader = user.spawn("lab exec pi /bin/busybox sh -c 'echo here; read a; exit $a'");
    reader.stdin.take().expect("a pipe").write_all(b"7\n").expect("it reads");
    assert_eq!(reader.wait().expect("a child").code(), Some(7));
    let mut sleeper = user.spawn("lab exec pi /bin/busybox sh -c 'echo here; read a'");
    signal(&sleeper, Signal::SIGTERM);
    assert_eq!(sleeper.wait().expect("a child").signal(), Some(Signal::SIGTERM as i32));
    user.on("pi", "weft lab down").refused(1, &["inside the lab"]);

    let ping = |from: &str, to: &str| user.on(from, &format!("ping -c1 -W1 {to}")).text();
    let answer = eventually("pi reaches n1", TIMEOUT, || ping("pi", "n1"));
    let time = answer.split("time=").nth(1).and_then(|it| it.split(' ').next()?.parse().ok());
    assert!(time.is_some_and(|ms: f64| ms >= 80.0), "each direction is delayed: {answer}");
    assert!(ping("lost", "n1").is_err());
    user.weft("lab cut n2 moon").refused(1, &["moon"]);
    assert_eq!(user.node("n2")["Cut"], false);
    user.weft("lab cut home n2").ok();
    assert!(ping("pi", "n1").is_err() && ping("n1", "n2").is_err());
    user.weft("lab heal home").ok();
    assert_eq!([&user.node("pi")["Cut"], &user.node("n2")["Cut"]], [false, true]);
    eventually("pi reaches n1 again", TIMEOUT, || ping("pi", "n1"));
    user.weft("lab heal").ok();
    user.weft("lab forget home").ok();

    let task = || user.weft("lab exec n2 weft ps -q").text().and_then(not_empty);
    let before = eventually("the task runs", TIMEOUT, task);
    for (node, flag, code) in [("n2", "--power", None), ("pi", "", Some(9))] {
        let mut process = user.spawn(&format!("lab exec {node} {UNTIL_TERM}"));
        user.weft(&format!("lab stop {flag} {node}")).ok();
        assert_eq!(process.wait().expect("a child").code(), code, "the end of {node}");
    }
    assert_eq!(user.node("n2")["State"], "stopped");
    user.on("n2", "true").refused(125, &["stopped", "weft lab start"]);
    user.weft("lab start n2 pi").ok();
    assert_eq!(user.node("pi")["Host"], host);
    eventually("a new task runs after the reboot", TIMEOUT, || {
        task().and_then(|id| if id == before { Err(id) } else { Ok(()) })
    });
    eventually("all nodes are back", TIMEOUT, || {
        cluster("node ls --format {{.Status}}").is("Ready\nReady\nReady")
    });

    user.weft("lab down").prints(&["is removed"]);
    assert_eq!(user.nothing_is_left(), Ok(()));
    user.weft(&format!("lab ls --name {name}")).refused(1, &["not up"]);
}

#[test]
#[ignore = "soak: a further case"]
fn paths_are_cut_and_addresses_change() {
    let user = User::new(
        "sites: {x: {}, y: {}, z: {nat: one-to-one}}
nodes:
  a: {role: none, site: x, ip: dual, mtu: 1400}
  b: {role: none, site: y, ip: v6, second_card: z}
  c: {role: none, site: z}",
    );
    user.weft("lab up").ok();
    let ping = |from: &str, to: &str| user.on(from, &format!("ping -c1 -W1 {to}")).text();
    let reaches = |from: &str, to: &str| {
        eventually(&format!("{from} reaches {to}"), TIMEOUT, || ping(from, to));
    };
    assert_eq!(user.on("a", "cat /sys/class/net/eth0/mtu").ok(), "1400");
    reaches("a", "b");
    reaches("a", "c");

    let count =
        |node: &str, name: &str| user.on(node, &format!("grep -w {name} /proc/net/snmp6")).ok();
    let udp = || user.on("a", "traceroute6 -n -f9 -m9 -q1 -w2 b");
    let before = count("b", "Udp6NoPorts");
    user.weft("lab cut --between --udp a b").ok();
    udp();
    reaches("a", "b");
    assert_eq!(count("b", "Udp6NoPorts"), before);
    user.weft("lab heal b").ok();
    user.weft("lab cut --between --one-way b a").ok();
    eventually("UDP arrives in the other direction", TIMEOUT, || {
        udp();
        let now = count("b", "Udp6NoPorts");
        if now == before { Err(now) } else { Ok(()) }
    });
    assert!(ping("b", "a").is_err());

    user.weft("lab cut --between a a").refused(2, &["two different nodes"]);
    user.weft("lab readdress c 192.168.3.2").refused(1, &["not a free address"]);
    user.weft("lab cut --between a c").ok();
    assert_eq!(user.weft("lab readdress a").ok(), "198.19.1.2");
    user.weft("lab readdress c 192.168.3.9").ok();
    reaches("b", "192.168.3.9");
    assert!(ping("c", "a").is_err(), "the cut follows the addresses");
    user.weft("lab heal").ok();
    reaches("c", "a");
    reaches("a", "c");
    user.weft("lab stop --power b c").ok();
    user.weft("lab start b c").ok();
    reaches("b", "192.168.3.9");
}

#[test]
fn variable_in_the_name_selects_the_lab() {
    let user = User::new("");
    let name = &user.name;
    user.write("lab.yml", &format!("name: {name}${{WHO}}\nnodes: {{n1: {{role: none}}}}"));
    let by = |who: &str, line: &str| {
        Output::of(
            user.command(line).env("WHO", who).env("WEFT_KEY", "of another cluster"),
            &[line],
        )
    };
    by("a", "lab up").ok();
    by("c", "lab down").prints(&["is not up"]);
    by("b", "lab up").ok();
    user.weft("lab down").refused(1, &["several labs", "--name"]);
    by("b", "lab down").prints(&[&format!("\"{name}b\" is removed")]);
    user.weft("lab down").prints(&[&format!("\"{name}a\" is removed")]);
}

#[test]
fn closed_nodes_share_a_private_address_from_the_start_or_later() {
    let user = User::new(
        "sites: {hq: {}, x: &home {nat: home, subnet: 192.168.1.0/24}, y: *home, z: *home}
nodes:
  m: {site: hq, role: manager}
  a: {site: x, address: 192.168.1.10}
  b: {site: y, address: 192.168.1.10}
  c: {site: z, address: 192.168.1.20}",
    );
    user.weft("lab up").ok();
    user.weft("lab readdress c 192.168.1.10").ok();
    eventually("the node is back", TIMEOUT, || {
        let inspect = "lab exec m -- weft node inspect -f '{{.Status.State}} {{.Status.Addr}}' c";
        user.weft(inspect).has("ready 2")?;
        user.weft("lab exec m -- weft --node c ps").text()
    });
}

fn not_empty(text: String) -> Result<String, String> {
    if text.is_empty() { Err("nothing".to_owned()) } else { Ok(text) }
}

#[test]
#[ignore = "soak: starts many labs"]
fn killed_and_failed_commands_leave_nothing() {
    let user = User::new("sites: {a: {nat: double, delay: 1ms}}\nnodes: {n1: {}, n2: {site: a}}");
    let dir = user.labs.join(&user.name);
    for stage in ["", "weft-lab", "switch.pid", "nodes/n2/holder.pid", "nodes/n1/run/weft.sock"] {
        let mut up = user.command("lab up").stdout(Stdio::null()).spawn().expect("weft");
        // The usual pause between two looks would miss the early stages.
        while !dir.join(stage).exists() {
            assert_eq!(up.try_wait().expect("a child"), None, "`up` ended before {stage}");
            std::thread::yield_now();
        }
        up.kill().and_then(|()| up.wait()).expect("a child");
        user.weft("lab down").ok();
        eventually(&format!("nothing is left at {stage:?}"), TIMEOUT, || user.nothing_is_left());
    }

    user.write("lab.yml", &format!("name: {}\nnodes: {{n1: {{}}}}", user.name));
    let check = format!("{} node ls -q && test $WEFT_LAB = {}", weft_binary().display(), user.name);
    let run = user.weft(&format!("lab run -- /bin/sh -c '{check} && exit 3'"));
    assert_eq!((run.code, user.nothing_is_left()), (3, Ok(())), "{run}");
    let waiting = &format!("lab run {UNTIL_TERM}");
    let mut run = user.spawn(waiting);
    signal(&run, Signal::SIGTERM);
    assert_eq!((run.wait().expect("a child").code(), user.nothing_is_left()), (Some(9), Ok(())));
    let mut run = user.spawn(waiting);
    fs::rename(&dir, user.home.path().join("deleted")).expect("the lab's directory exists");
    run.kill().and_then(|()| run.wait()).expect("a child");
    eventually("a lab without its directory ends too", TIMEOUT, || user.nothing_is_left());
    let mut run = user.spawn(waiting);
    run.kill().and_then(|()| run.wait()).expect("a child");
    eventually("the lab ends with a killed run", TIMEOUT, || user.nothing_is_left());

    let broken = "nodes: {n1: {}, n2: {program: /bin/false}}";
    user.write("lab.yml", &format!("name: {}\n{broken}", user.name));
    user.weft("lab up").refused(1, &["node n2", "did not start"]);
    assert_eq!(user.nothing_is_left(), Ok(()));

    fs::create_dir(user.home.path().join("root")).expect("the home can be written");
    fs::copy("/bin/busybox", user.home.path().join("root/sh")).expect("the home can be written");
    user.write("root/start", "echo no licence; exit 1");
    user.write("app.yml", "services: {app: {image: 'rootfs:./root', command: /sh /start}}");
    let failing = "nodes: {n1: {}}\nstacks: {app: app.yml}";
    user.write("lab.yml", &format!("name: {}\n{failing}", user.name));
    let up = user.weft("lab up");
    up.refused(1, &["stack app", "| no licence"]);
    assert!(!up.stderr.contains("hint: weft"), "{up}");
    assert_eq!(user.nothing_is_left(), Ok(()));
}

#[test]
fn daemon_that_nobody_reaps_can_be_reset() {
    let user = User::new("nodes: {n1: {role: none}}");
    let weft = weft_binary();
    user.weft(&format!("lab run -- {weft:?} lab exec n1 -- weft system reset --force")).ok();
}

#[test]
fn labs_leave_each_other_and_the_users_files_alone() {
    let user = User::new("nodes: {n1: {role: none}}");
    let (name, other) = (&user.name, format!("{}-2", user.name));
    user.write("bad.yml", "services:\n  web:\n    imgae: x");
    for (file, words) in [
        ("nodes:\n  n1: {daemon: {colour: red}}", ["wrong.yml:2", "--colour"]),
        (
            "nodes:\n  n1:\n    daemon:\n      dns: 192.0.2.1\n      image-gc-threshold: 200",
            ["wrong.yml:5", "200"],
        ),
        ("nodes: {n1: {}}\ncluster: {cert-expiry: soon}", ["wrong.yml:2", "soon"]),
        ("nodes: {n1: {}}\nstacks: {shop: bad.yml}", ["bad.yml:3", "did you mean `image`"]),
        ("nodes: {n1: {}}\nimages: [alpine]", ["wrong.yml:2", "weft pull alpine"]),
    ] {
        user.write("wrong.yml", file);
        user.weft("lab up -f wrong.yml").refused(1, &words);
    }
    user.weft("lab up --name ../up").refused(2, &["--name"]);
    user.weft("context create mine --endpoint host=unix:///mine.sock").ok();
    user.weft("lab up --name mine").refused(1, &["context", "--no-context"]);
    user.weft("lab down --name mine").ok();
    user.weft("context rm mine").ok();
    assert!(!user.labs.exists());

    let photo = user.labs.join("photos/1.jpg");
    fs::create_dir_all(photo.parent().expect("a parent"))
        .and_then(|()| fs::write(&photo, ""))
        .expect("a file");
    for verb in ["up", "down"] {
        user.weft(&format!("lab {verb} --name photos")).refused(1, &["not a lab"]);
    }
    fs::remove_file(&photo).expect("the file is still there");
    fs::remove_dir(photo.with_file_name("")).expect("an empty directory");

    let mut second =
        user.command("lab up --no-context").env("WEFT_LAB", &other).spawn().expect("weft");
    user.weft("lab up").ok();
    assert!(second.wait().expect("a child").success());
    user.weft("lab up").refused(1, &["already up"]);
    user.write("twin.yml", &format!("name: {name}\nnodes: {{n9: {{}}}}"));
    for verb in ["up", "down"] {
        user.weft(&format!("lab {verb} -f twin.yml")).refused(1, &["another file", "lab.yml"]);
    }
    assert_eq!(user.weft("context ls -q").ok(), format!("default\n{name}"));
    let labs = || user.weft("lab ls --format '{{.Lab}} {{.State}}'").ok();
    assert_eq!(labs(), format!("{name} running\n{other} running"));
    user.weft("lab start --program /bin/false n1").refused(1, &["it is running"]);
    user.weft("lab stop n1").ok();
    user.weft("lab start --program /bin/false n1").refused(1, &["wrote no log", "/bin/false"]);
    assert_eq!(labs(), format!("{name} failed\n{other} running"));
    fs::remove_file(user.home.path().join("lab.yml")).expect("the file exists");
    user.weft("lab down").ok();
    assert_eq!(labs(), format!("{other} running"));
    user.weft(&format!("lab exec --name {other} n1 weft ps")).ok();
    user.weft(&format!("lab --name {other} down")).ok();
    assert_eq!(user.nothing_is_left(), Ok(()));

    let mut drop_root = Command::new("setpriv");
    drop_root.args(["--reuid=65534", "/proc/self/fd/0", "lab", "ls"]).current_dir(Path::new("/"));
    drop_root.stdin(fs::File::open(weft_binary()).expect("the program"));
    Output::of(&mut drop_root, &["setpriv"]).refused(1, &["only root", "sudo"]);
}

#[test]
#[ignore = "soak: a further case"]
fn nodes_leave_the_processes_of_other_daemons_alone() {
    let user = User::new("nodes: {n1: {}, n2: {}}");
    user.weft("lab up").ok();
    fs::create_dir(user.home.path().join("root")).expect("the home can be written");
    fs::copy("/bin/busybox", user.home.path().join("root/sleep")).expect("busybox is installed");
    let image = format!("rootfs:{}/root", user.home.path().display());
    let create = format!("service create -d --name web -p 8080:80 {image} /sleep 1000000");
    user.weft(&format!("--context {} {create}", user.name)).ok();
    // The process that holds the published ports has the same name on all nodes.
    let holder = |node| {
        // The daemon binds the socket of each address family, and then passes it to the holder.
        eventually("the holder has both sockets of the port", TIMEOUT, || {
            let sockets = user.on(node, "/bin/ss -ltnpH sport = :8080").text()?;
            let held = sockets.matches("((\"weft-shim\",").count();
            let passed = held == 2 && sockets.matches("pid=").count() == 2;
            if passed { Ok(sockets) } else { Err(sockets) }
        })
    };
    user.weft("lab stop --power n2").ok();
    let before = holder("n1");
    user.weft("lab start n2").ok();
    holder("n2");
    assert_eq!(holder("n1"), before);
}

#[test]
#[ignore = "soak: needs slirp4netns"]
fn nodes_reach_the_network_of_the_machine_only_on_request() {
    // The lab's machine is a namespace with a web server and a name server.
    const MACHINE: &str = r#"
        ip link set lo up; ip address add 192.0.2.1/32 dev lo
        echo nameserver 127.0.0.53 >resolv.conf; mount --bind resolv.conf /etc/resolv.conf
        # The page fills packets, which must fit the MTU of the node.
        { seq 5000; echo outside; } >index.html
        busybox httpd -f -p 8080 & web=$!
        python3 names.py & trap "kill $web $!" EXIT
        state() { ip -br link; ip route show table all; nft list ruleset; }
        before=$(state)
        get() { { "$0" lab exec n1 -- busybox timeout 5 busybox wget -qO- http://$1:8080 || echo closed; } | tail -n 1; }
        OPEN=false "$0" lab up --no-context >&2; get 192.0.2.1; OPEN=false "$0" lab down >&2
        export OPEN=true
        "$0" lab up --no-context >&2; get site.example; get 198.18.255.2
        [ "$(state)" = "$before" ]
        "$0" lab down >&2"#;
    const NAMES: &str = r"
import socket
server = socket.socket(type=socket.SOCK_DGRAM)
server.bind(('127.0.0.53', 53))
while True:
    query, client = server.recvfrom(512)
    count = int(query[-3] == 1)
    record = bytes.fromhex('c00c 0001 0001 0000003c 0004 c0000201')
    server.sendto(query[:2] + bytes([0x81, 0x80, 0, 1, 0, count, 0, 0, 0, 0]) + query[12:] + record * count, client)
";
    let user = User::new(
        "internet: $OPEN\nsites: {home: {nat: home}}\nnodes: {n1: {site: home, role: none, mtu: 1400}}",
    );
    user.write("names.py", NAMES);
    let mut machine = Command::new("unshare");
    machine.args(["-n", "-m", "sh", "-ec", MACHINE]).arg(weft_binary());
    machine.current_dir(user.home.path()).env("WEFT_LAB_DIR", &user.labs);
    assert_eq!(Output::of(&mut machine, &[MACHINE]).ok(), "closed\noutside\nclosed");
    eventually("nothing is left", TIMEOUT, || user.nothing_is_left());
}
