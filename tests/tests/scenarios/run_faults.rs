//! Crashes of the daemon at every point of an operation, containers that end while it is down, and
//! power failures on a single host. Operations are either complete or undone, and removed objects
//! leave nothing.

use std::{
    collections::BTreeSet,
    io::{BufRead as _, BufReader},
    process::Stdio,
};

use weft_tests::{Host, Lab};

/// Timeout in seconds for operations after a restart of the daemon.
const SOON: u64 = 15;

/// Commands of `weft`, each with its arguments.
type Commands<'a> = &'a [&'a [&'a str]];

/// A lab for a published server on a user-defined network.
struct Shop {
    lab: Lab,
    image: String,
}

impl Shop {
    fn new(name: &str) -> Self {
        let lab = Lab::alone(name, 1);
        let image = lab.image();
        Self { lab, image }
    }

    fn host(&self) -> &Host {
        self.lab.host(1)
    }

    /// Runs `weft ARGS`, with IMAGE replaced by the image of the lab.
    fn weft(&self, args: &[&str]) -> weft_tests::Output {
        let word =
            |arg: &&str| if *arg == "IMAGE" { self.image.clone() } else { (*arg).to_owned() };
        let args: Vec<String> = args.iter().map(word).collect();
        self.host().weft(&args.iter().map(String::as_str).collect::<Vec<_>>())
    }

    fn all(&self, commands: Commands<'_>) {
        for args in commands {
            self.weft(args).ok();
        }
    }

    /// Returns the crash points that `op` passes.
    fn crash_points(&self, setup: Commands<'_>, op: &[&str]) -> BTreeSet<String> {
        self.all(setup);
        self.host().stop();
        let list = self.lab.dir().join("points");
        self.host().start_listing(&list);
        self.weft(op).ok();
        self.host().stop();
        let text = std::fs::read_to_string(&list).expect("the file with crash points exists");
        std::fs::remove_file(&list).expect("the file exists");
        self.host().start();
        text.lines().map(str::to_owned).collect()
    }

    /// Crashes the daemon at each point of `op`, checks the resulting state, and checks that
    /// nothing is left after a removal.
    fn crash_at_each_point(
        &self,
        setup: Commands<'_>,
        op: &[&str],
        clear: Commands<'_>,
        check: impl Fn(&Self),
    ) {
        let crash_points = self.crash_points(setup, op);
        assert!(!crash_points.is_empty(), "no crash points: {op:?}");
        let mut clean = None;
        for point in [String::new()].into_iter().chain(crash_points) {
            if !point.is_empty() {
                self.all(setup);
                self.host().stop();
                self.host().start_dying_at(&point);
                self.weft(op);
                // The daemon may not have exited yet, or the point is in another process.
                if !self.host().has_died() {
                    self.host().kill9();
                }
                self.host().start();
            }
            eprintln!("{op:?} at {point:?}");
            check(self);
            for args in clear {
                // The object may not exist.
                self.weft(args);
            }
            assert_eq!(self.weft(&["ps", "-aq"]).ok(), "", "after {point}");
            self.host().has_nothing_left(&point);
            let clean = clean.get_or_insert_with(|| self.host().snapshot());
            self.host().eventually(
                &format!("the kernel state is restored after {point}"),
                SOON,
                |host| {
                    let changes = clean.changes(&host.snapshot());
                    if changes.is_empty() { Ok(()) } else { Err(format!("{changes:#?}")) }
                },
            );
        }
    }

    /// Checks that the server runs, or starts it if it was only created, and that its port and name
    /// work.
    fn check_server(&self) {
        let peer = self.lab.peer();
        // A restarted daemon completes a stored stop, so a server that is up may still end once.
        self.host().eventually("the server responds", SOON, |host| {
            let status = host.status("web")?;
            if status.starts_with("Created") || status.starts_with("Exited") {
                host.cli("start web").text()?;
            } else if !status.starts_with("Up") {
                return Err(format!("the status is {status:?}"));
            }
            for address in ["127.0.0.1", &host.ip(), "::1"] {
                host.run(&[&peer, "tcp", address, "8080"]).text()?;
            }
            self.lab.try_run(&["--rm", "--network", "shop"], &["peer", "tcp", "web", "80"]).text()
        });
    }
}

const SERVER: &[&str] = &[
    "run",
    "-d",
    "--name",
    "web",
    "-h",
    "web",
    "--network",
    "shop",
    "-p",
    "8080:80",
    // The server ignores SIGTERM, and a restarted daemon does not know the `-t 0` of the user.
    "--stop-timeout",
    "1",
    "IMAGE",
    "peer",
    "serve",
    "80",
];
const NETWORK: &[&str] = &["network", "create", "--subnet", "10.20.0.0/24", "shop"];
const CLEAR: Commands<'static> = &[&["rm", "-f", "web"], &["network", "rm", "shop"]];

#[test]
#[ignore = "soak: crashes the daemon at each of many steps"]
fn daemon_crash_while_a_container_is_created() {
    let shop = Shop::new("faults-run");
    shop.crash_at_each_point(&[NETWORK], SERVER, CLEAR, |shop| {
        if shop.host().status("web").expect("the daemon responds").is_empty() {
            shop.host().has_nothing_left("a container that was not created");
            shop.weft(SERVER).ok();
        }
        shop.check_server();
    });
}

#[test]
#[ignore = "soak: crashes the daemon at each of many steps"]
fn daemon_crash_while_a_container_is_restarted() {
    let shop = Shop::new("faults-restart");
    shop.crash_at_each_point(
        &[NETWORK, SERVER],
        &["restart", "-t", "0", "web"],
        CLEAR,
        Shop::check_server,
    );
}

#[test]
#[ignore = "soak: restarts the daemon at each failpoint"]
fn daemon_crash_while_a_container_is_stopped() {
    let shop = Shop::new("faults-stop");
    shop.crash_at_each_point(
        &[NETWORK, SERVER],
        &["stop", "-t", "0", "web"],
        CLEAR,
        Shop::check_server,
    );
}

#[test]
#[ignore = "soak: crashes the daemon at each of many steps"]
fn daemon_crash_while_a_container_is_removed() {
    let shop = Shop::new("faults-rm");
    shop.crash_at_each_point(&[NETWORK, SERVER], &["rm", "-f", "web"], CLEAR, |shop| {
        // The removal was either stored before the crash or not.
        shop.host().eventually("the container is removed or runs", SOON, |host| {
            let status = host.status("web")?;
            let whole = status.is_empty() || status.starts_with("Up");
            if whole { Ok(()) } else { Err(status) }
        });
        if !shop.host().status("web").expect("the daemon responds").is_empty() {
            shop.check_server();
        }
    });
}

#[test]
#[ignore = "soak: crashes the daemon at each of many steps"]
fn daemon_crash_while_networks_change() {
    let shop = Shop::new("faults-networks");
    let back: &[&str] = &["network", "create", "back"];
    let clear: Commands<'_> = &[CLEAR[0], CLEAR[1], &["network", "rm", "back"]];
    let connect: &[&str] = &["network", "connect", "--alias", "behind", "back", "web"];
    let consistent = |shop: &Shop| {
        shop.check_server();
        let on = shop.host().container_named("web").address("back").is_ok();
        let links = shop.weft(&["exec", "web", "ls", "/sys/class/net"]).ok();
        assert_eq!(links.contains("eth1"), on, "{links}");
        let asked = ["--rm", "--network", "back"];
        let said = shop.lab.try_run(&asked, &["peer", "tcp", "behind", "80"]);
        assert_eq!(said.code == 0, on, "{said}");
    };
    shop.crash_at_each_point(&[NETWORK, SERVER, back], connect, clear, consistent);
    let leave: &[&str] = &["network", "disconnect", "back", "web"];
    shop.crash_at_each_point(&[NETWORK, SERVER, back, connect], leave, clear, consistent);
    let device = |shop: &Shop| {
        let shown = shop.weft(&["network", "inspect", "--format", "{{.Id}}", "back"]);
        let links = shop.host().sh("ip -o link show type bridge").ok();
        match shown.code {
            0 => assert!(links.contains(&format!("br-{}", &shown.stdout[..12])), "{links}"),
            _ => assert!(!links.contains("br-"), "{links}"),
        }
    };
    let clear: Commands<'_> = &[&["network", "rm", "back"]];
    shop.crash_at_each_point(&[], back, clear, device);
    shop.crash_at_each_point(&[back], &["network", "rm", "back"], clear, device);
}

#[test]
fn containers_run_without_the_daemon_and_ended_ones_are_detected() {
    let lab = Lab::alone("faults-down", 2);
    let (host, other) = (lab.host(1), lab.host(2));
    let web = lab.run("web", &["-p", "8080:80"], &["peer", "serve", "80"]);
    let count = "i=0; while true; do i=$((i+1)); echo $i; sleep 0.05; done";
    lab.run("counter", &[], &["sh", "-c", count]);
    // Each container ends when the file exists.
    let ends = |code: &str| format!("until [ -e /gate/open ]; do sleep 0.05; done; exit {code}");
    let gate = lab.dir().join("gate");
    std::fs::create_dir(&gate).expect("the directory can be created");
    let gate_flag = format!("{}:/gate", gate.display());
    for (name, flags) in [
        ("plain", &[][..]),
        ("short", &["--rm"]),
        ("again", &["--restart", "on-failure"]),
        ("always", &["--restart", "always"]),
    ] {
        let flags = [&["-v", &gate_flag], flags].concat();
        lab.run(name, &flags, &["sh", "-c", &ends("7")]);
    }
    let pid = web.pid().expect("pid");
    let mut flow = other
        .command(&[&lab.peer(), "flow", &host.ip(), "8080"])
        .stdout(Stdio::piped())
        .spawn()
        .expect("the client can be started");
    let mut lines =
        BufReader::new(flow.stdout.take().expect("stdout is piped")).lines().map_while(Result::ok);
    assert!(lines.next().is_some());
    host.kill9();
    std::fs::write(gate.join("open"), "").expect("the file can be written");
    host.run(&[&lab.peer(), "tcp", "127.0.0.1", "8080"]).ok();
    other.run(&[&lab.peer(), "tcp", &host.ip(), "8080"]).ok();
    // All containers end while the daemon is down.
    host.eventually("the containers have ended", SOON, |host| {
        host.sh("pgrep -fc '[g]ate/open' || true").is("0")
    });
    std::fs::remove_file(gate.join("open")).expect("the file exists");
    host.start();
    assert_eq!(web.pid(), Ok(pid));
    host.comes_to("plain", "Exited (7)");
    host.comes_to("short", "");
    for name in ["again", "always"] {
        host.comes_to(name, "Up");
        let count = host.weft(&["inspect", "--format", "{{.RestartCount}}", name]).ok();
        assert_eq!(count, "1", "{name}");
    }
    let logs = host.cli("logs counter").ok();
    let numbers: Vec<u32> = logs.lines().map(|line| line.parse().expect("a number")).collect();
    assert!(numbers.len() > 5, "{logs}");
    assert!(numbers.iter().zip(1..).all(|(number, nth)| *number == nth), "{logs}");
    assert_eq!(flow.try_wait().expect("child process"), None, "the connection was interrupted");
    assert!(lines.next().is_some());
    flow.kill().expect("child process");
    flow.wait().expect("child process");
    host.cli("rm -f web counter plain again always").ok();
    host.has_nothing_left("all containers");
}

#[test]
#[ignore = "soak: a further case"]
fn restart_policies_apply_after_a_power_failure() {
    let lab = Lab::alone("faults-power", 1);
    let host = lab.host(1);
    let sleep = ["sleep", "1000000"];
    lab.run("web", &["-p", "8080:80", "--restart", "unless-stopped"], &["peer", "serve", "80"]);
    lab.run("no", &[], &sleep);
    lab.run("rm", &["--rm"], &sleep);
    for policy in ["always", "unless-stopped", "on-failure"] {
        lab.run(policy, &["--restart", policy], &sleep);
        lab.run(&format!("{policy}-stopped"), &["--restart", policy], &sleep);
        host.weft(&["stop", "-t", "0", &format!("{policy}-stopped")]).ok();
    }
    lab.run(
        "kept",
        &["--restart", "always"],
        &["sh", "-c", "echo x >>/root/starts; sleep 1000000"],
    );
    host.eventually("the first start is recorded", SOON, |host| {
        host.container_named("kept").sh("grep x /root/starts").text()
    });
    host.lose_power();
    host.start();
    for up in ["web", "always", "always-stopped", "unless-stopped", "on-failure", "kept"] {
        host.comes_to(up, "Up");
    }
    for down in ["unless-stopped-stopped", "on-failure-stopped"] {
        host.comes_to(down, "Exited (137)");
    }
    host.comes_to("no", "Exited (255)");
    host.comes_to("rm", "");
    host.eventually("the published port responds again", SOON, |host| {
        host.run(&[&lab.peer(), "tcp", &host.ip(), "8080"]).text()
    });
    // Files of the container remain.
    let starts = host.container_named("kept").sh("cat /root/starts").ok();
    assert_eq!(starts, "x\nx");
    let all = host.cli("ps -aq").ok();
    host.weft(&[&["rm", "-f"], &all.lines().collect::<Vec<_>>()[..]].concat()).ok();
    host.has_nothing_left("all containers");
}
