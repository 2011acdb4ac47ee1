//! Full and stalled disks: rejected writes, remaining functions, and recovery.

use std::time::Duration;

use weft_tests::{Host, Lab, Output, eventually};

const PATIENCE: Duration = Duration::from_secs(30);
/// Size of each state directory, more than the reserve of a manager, which is 64 MiB.
const SIZE: &str = "192m";
const TMPFS: &str = "mkdir -p DIR && mount -t tmpfs -o size=SIZE weft DIR";
/// Without reserved blocks for root, because root fills the disk.
const EXT4: &str = "mkdir -p DIR && truncate -s SIZE DIR.img && mkfs.ext4 -q -m 0 DIR.img && mount -o loop DIR.img DIR";

fn state(host: &Host) -> String {
    host.state_dir().display().to_string()
}

fn fill(host: &Host) {
    // Delayed writes can need less space than was reserved for them.
    for (name, size) in [("fill", "64k"), ("fill.rest", "1k"), ("fill.last", "1k")] {
        let path = format!("{}/{name}", state(host));
        host.sh(&format!("dd if=/dev/zero of={path} bs={size} 2>/dev/null || true; sync"));
    }
    let left = host.sh(&format!("df --output=avail {} | tail -1", state(host))).ok();
    assert_eq!(left.trim(), "0", "free KiB on {}", host.name());
}

/// Mounts a separate disk for the state of each host, and starts a cluster of managers.
fn start_on(lab: &Lab, file_system: &str) {
    for host in lab.hosts() {
        host.sh(&file_system.replace("DIR", &state(host)).replace("SIZE", SIZE)).ok();
        host.start();
    }
    lab.host(1).weft(&["cluster", "init", "--advertise-addr", &lab.host(1).ip()]).ok();
    for n in 2..=lab.hosts().count() {
        lab.join(n, "manager");
    }
    lab.nodes_ready(lab.hosts().count());
}

fn delete_filler(host: &Host) {
    host.sh(&format!("rm {}/fill*", state(host))).ok();
}

fn create(host: &Host, name: &str) -> Output {
    host.weft(&["network", "create", "-d", "overlay", name])
}

#[test]
#[ignore = "soak: a further case"]
fn full_disk_hides_no_unlock_key_and_no_manager_that_lacks_it() {
    let lab = Lab::new("disk-key", 3);
    start_on(&lab, TMPFS);
    let first = lab.host(1);
    eventually("three managers vote", PATIENCE, || {
        first.weft(&["info", "--format", "{{len .Raft.Voters}}"]).is("3")
    });
    first.cli("cluster update --autolock=true").ok();
    let key = || first.cli("cluster unlock-key -q");
    let leader = lab.leader(1).expect("a leader");
    let follower = lab.host(leader % 3 + 1);
    fill(follower);
    let warning = format!("manager {} may not have", follower.name());
    eventually("the manager is named", PATIENCE, || {
        let rotated = first.cli("cluster unlock-key --rotate -q");
        if rotated.stderr.contains(&warning) { Ok(()) } else { Err(rotated.to_string()) }
    });
    delete_filler(follower);
    let mut shown = eventually("the manager has caught up", PATIENCE, || {
        let read = key();
        if read.stderr.is_empty() { read.text() } else { Err(read.to_string()) }
    });

    let others = lab.hosts().filter(|host| host.name() != format!("n{leader}"));
    for host in others {
        lab.host(leader).weft(&["node", "demote", &host.name()]).ok();
    }
    let only = lab.host(leader);
    fill(only);
    eventually("a rotation is refused", PATIENCE, || {
        let rotated = only.cli("cluster unlock-key --rotate -q");
        let Ok(new) = rotated.text() else { return Ok(()) };
        shown = new;
        Err(rotated.to_string())
    });
    assert_eq!(only.cli("cluster unlock-key -q").stdout.trim(), shown.trim());
}

#[test]
#[ignore = "soak: fills disks"]
fn managers_with_full_disks_reject_writes_and_recover() {
    let lab = Lab::new("disk", 3);
    start_on(&lab, TMPFS);
    eventually("three managers vote", PATIENCE, || {
        let info = lab.host(1).weft(&["info"]).text()?;
        if info.matches(":2377").count() >= 3 { Ok(()) } else { Err(info) }
    });
    create(lab.host(1), "before").ok();

    let first = lab.leader(1).expect("a leader");
    fill(lab.host(first));
    let second = eventually("a manager with free space becomes the leader", PATIENCE, || {
        let now = lab.leader(first)?;
        if now == first { Err("the leader has a full disk".into()) } else { Ok(now) }
    });
    eventually("writes succeed, including by the manager with the full disk", PATIENCE, || {
        create(lab.host(first), "meanwhile").text()
    });
    lab.host(first).weft(&["info"]).prints(&["disk is nearly full"]);

    for host in lab.hosts().filter(|host| host.name() != format!("n{first}")) {
        fill(host);
    }
    let refused = eventually("writes are rejected", PATIENCE, || {
        let said = create(lab.host(second), "never");
        if said.stderr.contains("disk") { Ok(said) } else { Err(said.to_string()) }
    });
    refused.refused(1, &["disk", "free disk space"]);
    lab.host(second).cli("network ls --format {{.Name}}").prints(&["before", "meanwhile"]);
    for host in lab.hosts() {
        let full = format!("the disk of node {} is full", host.name());
        eventually("top names the disk", PATIENCE, || lab.host(second).cli("top").has(&full));
    }

    for host in lab.hosts() {
        delete_filler(host);
    }
    for host in lab.hosts() {
        let name = format!("after-{}", host.name());
        eventually("writes succeed again", PATIENCE, || create(host, &name).text());
    }
    lab.nodes_ready(3);
    eventually("no disk is full", PATIENCE, || lab.host(second).cli("top").has("are healthy"));
    for host in lab.hosts() {
        let log = std::fs::read_to_string(host.log()).expect("the daemon has a log");
        assert!(
            !log.contains("the Raft engine has failed"),
            "the Raft engine of {} has failed",
            host.name()
        );
    }
}

/// Checks daemons that are killed and started with full disks.
fn start_again_on_full_disks(lab: &Lab) {
    create(lab.host(1), "before").ok();
    lab.host(1).weft(&["run", "-d", "--name", "own", &lab.image(), "sleep", "1000000"]).ok();
    lab.serve("web", &["--network", "before"]);
    let clients = lab.clients("before");
    let processes = |host: &Host| host.cli("ps -q --no-trunc").ok();
    let before: Vec<String> = lab.hosts().map(processes).collect();

    // A start must not use up space that the next one needs.
    for round in 1..=3 {
        for host in lab.hosts() {
            if round == 1 {
                fill(host);
            }
            host.kill9();
        }
        for host in lab.hosts() {
            host.start();
        }
        eventually("networks are listed", PATIENCE, || {
            lab.host(1).cli("network ls --format {{.Name}}").has("before")
        });
        lab.nodes_ready(lab.hosts().count());
    }
    let after: Vec<String> = lab.hosts().map(processes).collect();
    assert_eq!(after, before, "containers were restarted");
    for client in &clients {
        eventually("names and addresses still work", PATIENCE, || client.tcp("web", 80));
    }
    let refused = eventually("writes are rejected", PATIENCE, || {
        let said = create(lab.host(1), "never");
        if said.stderr.contains("disk") { Ok(said) } else { Err(said.to_string()) }
    });
    refused.refused(1, &["disk", "free disk space"]);
    lab.host(1).cli("top").prints(&["the disk of node n1 is full"]);
    let run = lab.host(1).weft(&["run", "-d", "--name", "never", &lab.image(), "sleep", "1"]);
    run.refused(125, &["failed to save", "cannot write"]);
    lab.host(1).cli("inspect never").refused(1, &["never"]);

    for host in lab.hosts() {
        delete_filler(host);
    }
    for host in lab.hosts() {
        let name = format!("after-{}", host.name());
        eventually("writes succeed again", PATIENCE, || create(host, &name).text());
    }
    lab.host(1).weft(&["run", "-d", "--name", "later", &lab.image(), "sleep", "1000000"]).ok();
    let after: Vec<String> = lab.hosts().map(processes).collect();
    for (before, after) in before.iter().zip(&after) {
        assert!(
            before.lines().all(|id| after.contains(id)),
            "containers were restarted: {before} {after}"
        );
    }
}

#[test]
fn daemon_starts_on_a_full_disk() {
    let lab = Lab::new("full", 1);
    start_on(&lab, EXT4);
    start_again_on_full_disks(&lab);
}

/// Blocks all writes to a host's state while it exists.
struct Frozen<'a>(&'a Host);

impl<'a> Frozen<'a> {
    fn new(host: &'a Host) -> Self {
        host.sh(&format!("fsfreeze --freeze {}", state(host))).ok();
        Self(host)
    }
}

impl Drop for Frozen<'_> {
    fn drop(&mut self) {
        self.0.sh(&format!("fsfreeze --unfreeze {}", state(self.0)));
    }
}

#[test]
#[ignore = "soak: a further case"]
fn only_manager_names_its_stalled_disk() {
    let lab = Lab::new("disk-frozen", 1);
    start_on(&lab, EXT4);
    let host = lab.host(1);
    let frozen = Frozen::new(host);
    eventually("top names the disk", PATIENCE * 2, || {
        host.cli("top").has("the disk of manager n1 does not answer")
    });
    drop(frozen);
    eventually("the problem ends", PATIENCE, || host.cli("top").has("are healthy"));
}

#[test]
#[ignore = "soak: a further case"]
fn worker_with_a_stalled_disk_stays_ready() {
    let lab = Lab::new("disk-stall", 3);
    let [manager, stalled, lost] = [1, 2, 3].map(|n| lab.host(n));
    stalled.sh(&EXT4.replace("DIR", &state(stalled)).replace("SIZE", SIZE)).ok();
    for host in lab.hosts() {
        host.start();
    }
    lab.found(1, 2);
    let state_of = |node| manager.weft(&["node", "inspect", "--format", "{{.Status.State}}", node]);

    let frozen = Frozen::new(stalled);
    let line = format!("service create -d --name web --mode global {} sleep 1000", lab.image());
    manager.cli(&line).ok();
    lost.sh("ip link set eth0 down").ok();
    eventually("a node that is really lost is down", PATIENCE, || state_of("n3").is("down"));
    assert_eq!(state_of("n2").ok(), "ready");
    drop(frozen);
    stalled.container("web");
}

#[test]
#[ignore = "soak: a further case"]
fn full_disk_of_a_worker_shows_on_the_manager_and_allows_a_live_backup() {
    let lab = Lab::new("disk-worker", 2);
    let (manager, worker) = (lab.host(1), lab.host(2));
    worker.sh(&EXT4.replace("DIR", &state(worker)).replace("SIZE", SIZE)).ok();
    lab.hosts().for_each(Host::start);
    lab.found(1, 1);
    worker.cli("volume create data").ok();
    fill(worker);
    let backup = "--node n2 volume backup data -o /dev/null";
    manager.cli(backup).refused(1, &["--live"]);
    manager.cli(&format!("{backup} --live")).ok();
    for command in ["node ls 2>&1 >/dev/null", "top", "doctor"] {
        eventually(&format!("{command} names the node"), PATIENCE, || {
            super::secrets::shell(&lab, 1, &format!("weft {command} || true"))
                .has("disk of node n2 is full")
        });
    }
}
