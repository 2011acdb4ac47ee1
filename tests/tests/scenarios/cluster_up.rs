//! `weft cluster up`, against sshd on empty hosts.

use weft_tests::{Lab, Laptop, TIMEOUT, eventually};

/// Returns each node's name, role and state, from the saved context.
pub fn nodes(laptop: &Laptop) -> String {
    let format = "{{.Description.Hostname}} {{.Spec.Role}} {{.Status.State}}";
    laptop
        .sh(&format!("weft node inspect -f '{format}' $(weft node ls -q) | sort | paste -sd,"))
        .ok()
}

/// Returns what changes on each host if its program is replaced or its daemon restarts.
pub fn installations(lab: &Lab) -> Vec<String> {
    let script = "stat -Lc %i $(command -v weft); grep -c 'daemon is ready' /var/log/weft.log";
    lab.hosts().map(|host| host.sh(script).ok()).collect()
}

#[track_caller]
fn assert_empty(lab: &Lab) {
    for host in lab.hosts() {
        let found = host.sh("find /usr/local/bin -name '*weft*'; ls -A /var/lib/weft");
        assert_eq!(found.ok(), "", "{}", host.name());
    }
}

#[test]
#[ignore = "soak: sends the program through ssh several times"]
fn forms_a_cluster_and_adds_a_host() {
    let lab = Lab::new("up", 3);
    let laptop = lab.servers();
    // Several addresses, root without sudo, and the tools of busybox.
    lab.host(1).sh("ip addr add 192.0.2.1/32 dev eth0").ok();
    let busybox = "rm /usr/bin/sudo; /bin/busybox --install -s /usr/local/sbin; ln -s /bin/busybox /usr/local/bin/sh";
    lab.host(2).sh(busybox).ok();
    let plan = laptop.sh("weft cluster up --plan me@n1 root@n2");
    plan.prints(&["would install", "would become a manager", "would become a worker"]);
    assert_empty(&lab);

    let first = laptop.sh("weft cluster up me@n1 root@n2");
    first.prints(&["installed", "All links work. Context \"n1\" is in use."]);
    assert!(first.stderr.contains("n1, n2: no systemd"), "{first}");
    assert_eq!(nodes(&laptop), "n1 manager ready,n2 worker ready");
    assert_eq!(lab.host(2).sh("grep -c Accepted /var/log/sshd.log").ok(), "2", "one login a run");
    laptop.sh("weft cluster up n3 n1").refused(1, &["n1: it is in a cluster that n3 is not in"]);
    laptop.sh("weft cluster up n2 n3").refused(1, &["n2: it is a worker"]);

    let all = "weft cluster up me@n1 root@n2 'root@[fd99::3]:22'";
    let wall =
        "nft 'add table inet wall; add chain inet wall in { type filter hook input priority 0; }
        add rule inet wall in ip saddr 10.99.0.2 udp dport 51821 drop'";
    lab.host(3).sh(wall).ok();
    laptop.sh(all).refused(1, &["packets from n2 do not reach UDP port 51821"]);
    lab.host(3).sh("nft delete table inet wall").ok();
    assert_eq!(nodes(&laptop), "n1 manager ready,n2 manager ready,n3 manager ready");

    lab.serve("web", &["--mode", "global", "-p", "8080:80"]);
    let state =
        || (installations(&lab), laptop.sh("weft node ls -q; cat .config/weft/*.json").ok());
    let before = state();
    laptop.sh(all).prints(&["runs", "All links work."]);
    assert_eq!(state(), before);
    eventually("the links are encrypted", TIMEOUT, || laptop.sh("weft node links").has("n3"));
}

#[test]
#[ignore = "soak: repeats the command through ssh"]
fn one_bad_host_leaves_all_unchanged() {
    let lab = Lab::new("up-refused", 2);
    let (laptop, bad) = (lab.servers(), lab.host(2));
    let refuses = |rest: &str, words: &[&str]| {
        laptop.sh(&format!("weft cluster up n1 {rest}")).refused(1, words);
        assert_empty(&lab);
    };
    for host in ["'a;b'", "-- -v", "n2:0", "me@", "n2/x"] {
        laptop.sh(&format!("weft cluster up {host}")).refused(2, &["expected [USER@]HOST"]);
    }
    refuses("n2:23 guest@n2", &["n2:23: cannot log in", "a password is required", "NOPASSWD"]);
    refuses("me@10.99.0.1", &["the same host as n1"]);
    bad.sh("echo echo Welcome >/var/home/me/.bashrc").ok();
    refuses("me@n2", &["prints text of its own", "Welcome"]);
    refuses("n2 --from /bin/true", &["it is not Weft"]);
    refuses("n2 --from /bin/true --name default", &["--name"]);
    laptop.sh("mkdir dist; cd dist; echo a >weft-$(uname -m); sha256sum weft-* >SHA256SUMS; echo b | tee weft-*").ok();
    refuses("n2 --from dist", &["not the one in SHA256SUMS"]);
    bad.sh("chown me /var/lib/weft").ok();
    refuses("n2", &["n2: state directory /var/lib/weft belongs to user 1000"]);

    bad.sh(
        r#"/usr/sbin/sshd -p 2377; mount -t tmpfs -o size=1m none /var/lib/weft; cd /usr/local/sbin
        echo 'case $1 in -r) echo 5.4.0;; -m) echo armv7l;; *) /bin/uname $1; esac' >uname
        echo '/bin/date -d +1hour $1' >date; chmod +x uname date"#,
    )
    .ok();
    eventually("the port is taken", TIMEOUT, || bad.sh("ss -lnt").has(":2377"));
    let all =
        ["5.4.0 is too old", "armv7l", "clock", "2377/tcp is in use", "1 MiB are free", "eth9"];
    refuses("n2 --interface eth9", &all);
    laptop.sh(": >known_hosts").ok();
    refuses("n2", &["Host key verification failed"]);
}

#[test]
#[ignore = "soak: waits for addresses that do not answer"]
fn hosts_in_clouds_and_behind_nat_join() {
    let lab = Lab::new("up-clouds", 4);
    let laptop = lab.servers();
    let sites = [lab.site(1), lab.site(2), lab.site(3)];
    let [a, b, d] = [sites[0].add(1), sites[1].add(2), sites[2].add(4)];
    sites[2].place(3, "172.31.0.13");
    laptop
        .sh(&format!(
            "printf 'Host inner\\nHostName 172.31.0.13\\nProxyJump {d}\\n' >>/etc/ssh/ssh_config"
        ))
        .ok();
    laptop.sh(&format!("weft cluster up {a} {b} inner {d}")).prints(&["some could not be tested"]);
    assert_eq!(
        nodes(&laptop),
        "n1 manager ready,n2 manager ready,n3 worker ready,n4 manager ready"
    );
}

#[test]
#[ignore = "soak: runs the command fifteen times"]
fn killed_at_each_step_gives_the_same_cluster() {
    let lab = Lab::new("up-killed", 3);
    let laptop = lab.servers();
    let words = ["weft-install", "creating", "joining", "becoming"];
    let steps = laptop.kill_at_each_step("weft cluster up n1 n2 me@n3", &words);
    for step in ["receive", "install start", "creating", "n3: joining", "n3: becoming"] {
        assert!(steps.iter().any(|it| it.contains(step)), "not killed at {step}: {steps:#?}");
    }
    assert_eq!(nodes(&laptop), "n1 manager ready,n2 manager ready,n3 manager ready");
    for host in lab.hosts() {
        host.sh(&format!("cmp /usr/local/bin/weft {}/bin/weft", laptop.home.display())).ok();
        assert_eq!(host.sh("ls -A /usr/local/bin/.weft-install").ok(), "");
    }
}
