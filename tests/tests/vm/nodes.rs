//! The commands of `weft lab` with nodes that are VMs.

use std::{
    fs::{self, File},
    io::{BufRead, BufReader},
    os::unix::fs::chown,
    path::Path,
    process::{Command, Stdio},
    time::Duration,
};

use weft_tests::{Output, eventually};

use crate::lab::{Lab, cloud_image, minimal};

/// An emulated VM on a busy machine is slow.
const PATIENCE: Duration = Duration::from_secs(180);

fn state(lab: &Lab, node: &str) -> String {
    let template = format!("{{{{if eq .Name {node:?}}}}}{{{{.State}}}}{{{{end}}}}");
    lab.run(&["ls", "--format", &template]).ok()
}

/// Returns the processes of qemu that work below a directory.
fn qemus(dir: &Path) -> usize {
    let is_one = |process: &Path| {
        fs::read_link(process.join("cwd")).is_ok_and(|cwd| cwd.starts_with(dir))
            && fs::read(process.join("comm")).is_ok_and(|name| name.starts_with(b"qemu-system"))
    };
    fs::read_dir("/proc").expect("/proc").flatten().filter(|entry| is_one(&entry.path())).count()
}

#[test]
#[ignore = "soak: needs qemu"]
fn mistakes_are_refused_before_anything_is_created() {
    let lab = Lab::new();
    let up = |node: &str| {
        lab.write("lab.yml", &format!("nodes:\n  n1: {{}}\n  n2: {{{node}}}\n"));
        let mut up = lab.command(&["up", "--no-context"]);
        up.env("WEFT_LAB_CACHE", lab.path("cache"));
        up
    };
    let damage = "yes | head -c 1M >text; qemu-img convert -O qcow2 text cut; truncate -s 600K cut
        qemu-img create -q -f qcow2 -u -F raw -b gone orphan 1M";
    Output::of(
        std::process::Command::new("sh").args(["-ec", damage]).current_dir(lab.path(".")),
        &[damage],
    )
    .ok();
    for (node, words) in [
        ("vm: debian-99", &["lab.yml:3", "no such system", "debian-13"][..]),
        ("vm: {image: text}", &["lab.yml:3", "neither a qcow2 image"]),
        ("vm: {image: cut}", &["node n2", "must be complete"]),
        ("vm: {image: orphan}", &["node n2", "backing file"]),
        ("memory: 1g", &["lab.yml:3", "only a VM", "vm: debian-13"]),
        ("vm: debian-13, memory: 512", &["lab.yml:3", "at least 192m"]),
        ("vm: debian-13, memory: 900t", &["do not fit", "memory"]),
        ("vm: debian-13, cpus: 0", &["lab.yml:3", "1 to 64"]),
        ("vm: debian-13, packages: [-x]", &["lab.yml:3", "Debian package"]),
        ("vm: debian-13, files: {/a: /nonexistent}", &["lab.yml:3", "/nonexistent is neither"]),
        ("vm: debian-13, files: {a: lab.yml}", &["lab.yml:3", "must be absolute"]),
        ("vm: debian-13, kernel_file: linux.deb", &["lab.yml:3", "linux.deb is not a file"]),
        ("vm: debian-13, bare: true, role: manager", &["lab.yml:3", "no daemon"]),
        ("vm: debian-13, arch: arm64", &["lab.yml:3", "debian-13-minimal"]),
        ("vm: debian-13-minimal, arch: arm64", &["node n2", "no program for arm64"]),
    ] {
        Output::of(&mut up(node), &[node]).refused(1, words).refused(1, &["hint: "]);
    }
    let words =
        ["qemu-system-x86_64, qemu-img", "hint: apt-get install qemu-system-x86 qemu-utils"];
    Output::of(up("vm: debian-13").env("PATH", lab.path("none")), &["up"]).refused(1, &words);
    assert!(!lab.path("labs/lab").exists() && !lab.path("cache").exists());
}

#[test]
#[ignore = "soak: emulates machines"]
fn commands_have_input_output_exit_code_and_terminal() {
    let lab = Lab::new();
    lab.write("added", "from outside\n");
    fs::create_dir_all(lab.path("var/lib/new")).expect("writable");
    lab.write("var/lib/.hidden", "");
    for dir in ["var", "var/lib", "var/lib/new"] {
        chown(lab.path(dir), Some(7), None).expect("root");
    }
    let files = "{/etc/it's added: added, /var: var}";
    let keys = format!("vm: {}, bare: true, cpus: 2, memory: 300m, files: {files}", minimal());
    let lab = lab.up(&format!("nodes: {{vm1: {{{keys}}}, n2: {{role: none}}}}"));

    let output =
        lab.sh("vm1", "cat /etc/it* >&2; ping -c 1 -W 20 n2 >/dev/null; nproc; printf end; exit 7");
    assert_eq!((output.code, &*output.stdout, &*output.stderr), (7, "2\nend", "from outside\n"));
    let owners = "cd /var; stat -c %u . lib lib/.hidden lib/new";
    assert_eq!(lab.sh("vm1", owners).ok(), "0\n0\n0\n7");
    assert_eq!(lab.run(&["exec", "vm1", "--", "nonexistent"]).code, 127);
    assert_eq!(lab.sh("vm1", "kill -9 $$").code, 137);
    assert_eq!(lab.sh("vm1", "sleep 1000 & echo left").ok(), "left");

    // More than all buffers on the way, with all values of a byte.
    let data = Vec::from_iter((0..3_000_000_u32).map(|it| (it ^ (it >> 9)) as u8));
    fs::write(lab.path("data"), &data).expect("writable");
    let input = || File::open(lab.path("data")).expect("readable");
    let copy = lab.command(&["exec", "vm1", "--", "cat"]).stdin(input()).output().expect("weft");
    assert!(copy.status.success() && copy.stdout == data, "{} bytes", copy.stdout.len());
    let mut unread = lab.command(&["exec", "vm1", "--", "echo", "unread"]);
    assert_eq!(Output::of(unread.stdin(input()), &["echo"]).ok(), "unread");

    // A client that stops reading holds up no other, and its command ends with it.
    let mut stalled = lab.command(&["exec", "vm1", "--", "yes"]);
    let mut stalled = stalled.stdout(Stdio::piped()).spawn().expect("weft starts");
    let mut lines = BufReader::new(stalled.stdout.take().expect("a pipe")).lines();
    assert_eq!(lines.next().expect("a line").expect("text"), "y");
    lab.sh("vm1", "pidof yes").ok();
    stalled.kill().and_then(|()| stalled.wait()).expect("weft is a child");
    eventually("the command ends", PATIENCE, || lab.sh("vm1", "! pidof yes").text());

    let exec = lab.command(&[]);
    let mut terminal = Command::new("script");
    let inside = "tty; stty size; echo controlling >/dev/tty; exit 5";
    let line = format!("stty rows 31 cols 99; \"$WEFT\" lab exec vm1 -- sh -c '{inside}'");
    terminal.args(["-qec", &line, "/dev/null"]).env("WEFT", exec.get_program());
    terminal.envs(exec.get_envs().filter_map(|(name, value)| Some((name, value?))));
    let output = Output::of(terminal.current_dir(lab.path("")), &["script"]);
    let parts = ["/dev/pts/", "31 99", "controlling"];
    assert!(output.code == 5 && parts.iter().all(|it| output.stdout.contains(it)), "{output}");

    let boot = || lab.sh("vm1", "cat /proc/sys/kernel/random/boot_id").text();
    let first = boot().expect("a boot");
    lab.sh("vm1", "echo kept >/root/file; reboot");
    eventually("the VM reboots", PATIENCE, || {
        boot().and_then(|id| if id == first { Err(id) } else { Ok(()) })
    });
    assert_eq!(lab.sh("vm1", "cat /root/file").ok(), "kept");
    lab.sh("vm1", "poweroff -f").refused(125, &["node vm1", "stopped"]);
    eventually("the VM is off", PATIENCE, || match state(&lab, "vm1").as_str() {
        "stopped" => Ok(()),
        other => Err(other.to_owned()),
    });
    lab.sh("vm1", "true").refused(125, &["it is stopped", "weft lab start"]);
}

/// Tools such as needrestart restart services, and a test of faults kills processes by their name.
#[test]
#[ignore = "soak: emulates machines"]
fn vm_stays_within_reach_when_its_agent_is_restarted_or_killed() {
    let nodes =
        format!("vm_1: {{vm: debian-13, bare: true}}, vm_2: {{vm: {}, bare: true}}", minimal());
    let lab = Lab::new().up(&format!("nodes: {{{nodes}}}"));
    assert_eq!(lab.sh("vm_1", "systemctl restart lab-agent || echo refused").ok(), "refused");
    for node in ["vm_1", "vm_2"] {
        // Data of the old connection is left in both directions.
        let mut busy =
            lab.command(&["exec", node, "--", "sh", "-c", "yes ! & sleep 1; kill -9 $PPID"]);
        busy.stdin(File::open("/dev/zero").expect("readable")).stdout(Stdio::null());
        assert_eq!(busy.status().expect("weft starts").code(), Some(125));
        let mut hostname = lab.command(&["exec", node, "--", "hostname"]);
        let mut hostname = hostname.stdout(Stdio::piped()).spawn().expect("weft starts");
        eventually("a new agent answers", PATIENCE, || {
            hostname.try_wait().expect("a child").ok_or("the command waits".to_owned())
        });
        let printed = hostname.wait_with_output().expect("a child").stdout;
        assert_eq!(String::from_utf8_lossy(&printed).trim(), node);
    }
}

/// The only manager is a VM, and a node in namespaces is behind NAT.
fn manages_a_cluster(system: &str) {
    let (lab, image) = (Lab::new(), tempfile::tempdir().expect("a directory"));
    fs::copy("/bin/busybox", image.path().join("busybox")).expect("busybox-static");
    let (image, command) = (image.path().display(), "/busybox httpd -f -h /etc");
    let web = format!("image: 'rootfs:{image}', command: {command}, stop_grace_period: 1s");
    let services = format!("services: {{web: {{{web}, deploy: {{mode: global}}}}}}");
    // A node behind NAT only gets tasks on encrypted networks.
    let networks = "networks: {default: {driver_opts: {encrypted: ''}}}";
    lab.write("shop.yml", &format!("{services}\n{networks}"));
    let lab = lab.up(&format!(
        "sites: {{cloud: {{}}, home: {{nat: home}}}}\n\
         nodes:\n  vm1: {{site: cloud, vm: {system}}}\n  n2: {{site: cloud}}\n  n3: {{site: home}}\n\
         stacks: {{shop: shop.yml}}"
    ));
    let works = || {
        eventually("all nodes and tasks are back", PATIENCE, || {
            lab.sh("vm1", "weft node ls --format '{{.Status}}'").is("Ready\nReady\nReady")?;
            lab.sh("vm1", "weft service ls --format '{{.Replicas}}'").is("3/3")?;
            let far = lab.sh("n2", "weft exec $(weft ps -q) /busybox hostname -i").text()?;
            lab.sh("vm1", &format!("weft exec $(weft ps -q) /busybox ping -c 1 -W 3 {far}")).text()
        })
    };
    works();
    // The lab loads its images in the same way, through the VM's socket on this machine.
    lab.sh("n2", "weft commit $(weft ps -q) small; weft save -o small.tar small").ok();
    let host = lab.run(&["ls", "--format", "{{.Host}}"]).ok();
    let mut load = Command::new(weft_tests::weft_binary());
    load.args(["-H", host.lines().next().expect("a node"), "load", "--input"]);
    Output::of(load.arg(lab.path("small.tar")), &["load"]).ok();

    let ping = || lab.sh("vm1", "busybox ping -c 1 -W 2 n2");
    lab.run(&["cut", "vm1"]).ok();
    assert_eq!(ping().code, 1);
    lab.run(&["heal"]).ok();
    eventually("the link is back", PATIENCE, || ping().text());

    lab.sh("vm1", "echo kept >/root/file; echo lost >/run/file").ok();
    for stop in [&["stop", "vm1"][..], &["stop", "--power", "vm1"]] {
        lab.run(stop).ok();
        assert_eq!((state(&lab, "vm1").as_str(), qemus(&lab.path(""))), ("stopped", 0));
        lab.run(&["start", "vm1"]).ok();
        assert_eq!(state(&lab, "vm1"), "running");
        assert_eq!(lab.sh("vm1", "cat /root/file; ! test -e /run/file").ok(), "kept");
        works();
    }
    let console = fs::read(lab.path("labs/lab/nodes/vm1/log")).expect("a log");
    assert_eq!(String::from_utf8_lossy(&console).matches("reboot: Power down").count(), 1);
    assert_eq!(lab.sh("vm1", "weft run --rm small /busybox echo hello").ok(), "hello");

    lab.sh("vm1", "systemctl stop weft || kill $(cat /run/lab-daemon.pid)").ok();
    eventually("the lab sees that the daemon has ended", PATIENCE, || {
        Some(state(&lab, "vm1")).filter(|it| it != "failed").map_or(Ok(()), Err)
    });
    lab.run(&["down"]).ok();
    assert_eq!(qemus(&lab.path("")), 0);
}

#[test]
#[ignore = "soak: emulates machines"]
fn minimal_vm_manages_a_cluster_through_cuts_and_restarts() {
    manages_a_cluster(&minimal());
}

#[test]
#[ignore = "soak: emulates machines"]
fn installed_debian_manages_a_cluster_through_cuts_and_restarts() {
    manages_a_cluster("debian-13");
}

#[test]
#[ignore = "soak: emulates machines"]
fn killed_up_leaves_no_vm_and_no_half_image() {
    let lab = Lab::new();
    let node = format!("{{vm: {}}}", minimal());
    lab.write("lab.yml", &format!("nodes: {{vm1: {node}, vm2: {node}}}"));
    let up = |name: &str| {
        // Unlike that of `up`, this lab ends with the test if a check fails.
        let mut up = lab.command(&["run", "--name", name, "--", "cat"]);
        up.stdin(Stdio::piped());
        up.env("WEFT_LAB_CACHE", lab.path("cache")).spawn().expect("weft starts")
    };
    let kill = |mut up: std::process::Child| {
        up.kill().and_then(|()| up.wait()).expect("a child");
    };
    let count = |wanted: usize| match qemus(&lab.path("")) {
        found if found == wanted => Ok(()),
        found => Err(found.to_string()),
    };

    let first = up("first");
    let begun = lab.path("cache/unfinished-image/work/root/etc");
    eventually("the build has begun", PATIENCE, || {
        fs::metadata(&begun).map_err(|it| it.to_string())
    });
    kill(first);
    let both = [up("second"), up("third")];
    eventually("the VMs of two labs run", PATIENCE, || count(4));
    both.into_iter().for_each(kill);
    eventually("no VM is left", PATIENCE, || count(0));
    let cache = fs::read_dir(lab.path("cache")).expect("the cache").flatten();
    assert_eq!(cache.filter(|entry| entry.path().is_dir()).count(), 1);
}

/// Boots a member of a cluster with all settings of cards, and checks them before and after a power cut.
fn check_cards(vm: &str) -> Lab {
    let lab = Lab::new();
    lab.write("added", "from outside\n");
    let lab = lab.up(&format!("
sites: {{front: {{}}, back: {{nat: home}}, far: {{}}}}
nodes:
  n1: {{site: far, ip: dual}}
  vm1: {{vm: {vm}, site: front, ip: dual, mtu: 1400, second_card: back, files: {{/tmp/added: added}}}}
  disk: {{site: back, role: none}}"));
    let check = || {
        assert_eq!(
            lab.sh("vm1", "hostname; cat /tmp/added /sys/class/net/eth0/mtu").ok(),
            "vm1\nfrom outside\n1400"
        );
        eventually("IPv6 works", PATIENCE, || lab.sh("n1", "ping -6 -c1 vm1").text());
        let second =
            lab.sh("vm1", "ip -4 -o address show eth1 | grep -o '192[0-9.]*' | head -n1").ok();
        lab.sh("disk", &format!("ping -c1 {second}")).ok();
        lab.sh("n1", "ping -4 -c1 -s 1372 vm1; ! ping -4 -c1 -W2 -s 1450 vm1").ok();
        eventually("both nodes are ready", PATIENCE, || {
            lab.sh("n1", "weft node ls --format '{{.Status}}'").is("Ready\nReady")
        });
    };
    check();
    lab.run(&["stop", "--power", "vm1"]).ok();
    lab.run(&["start", "vm1"]).ok();
    check();
    lab
}

#[test]
#[ignore = "soak: emulates machines"]
fn debian_has_ipv6_an_mtu_and_a_second_card() {
    check_cards(&minimal());
    check_cards("debian-13");
}

#[test]
#[ignore = "soak: emulates machines"]
fn cloud_image_becomes_a_node_through_cloud_init() {
    let lab = check_cards(&cloud_image("unstable"));
    lab.sh("vm1", "cat /run/cloud-init/cloud-id").prints(&["nocloud"]);

    // Other tests use the image, so the lab's record of it changes instead.
    lab.write("labs/lab/nodes/vm1/image.stamp", "another");
    let _may_be_cut_off = lab.sh("vm1", "reboot -f");
    eventually("the VM stays off", PATIENCE, || {
        Some(state(&lab, "vm1")).filter(|it| it != "stopped").map_or(Ok(()), Err)
    });
    lab.run(&["start", "vm1"]).refused(1, &["its image", "has changed"]);
}
