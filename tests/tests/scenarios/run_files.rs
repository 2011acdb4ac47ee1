//! Files of a container that the daemon writes: resolv.conf, hosts and hostname.

use std::{fs, os::unix::fs::symlink};

use weft_tests::{Container, Lab};

const SOON: u64 = 10;
const SLEEP: &[&str] = &["sleep", "1000000"];

/// Returns the lines of resolv.conf, without comments and empty ones.
fn resolv(lab: &Lab, flags: &[&str]) -> Vec<String> {
    let said = lab.try_run(&[&["--rm"], flags].concat(), &["cat", "/etc/resolv.conf"]).ok();
    let speaks = |line: &&str| !line.is_empty() && !line.starts_with('#');
    said.lines().filter(speaks).map(str::to_owned).collect()
}

#[test]
#[ignore = "soak: a further case"]
fn resolv_conf_follows_the_host_and_the_flags() {
    let lab = Lab::alone("files-resolv", 1);
    let host = lab.host(1);
    host.cli("network create shop").ok();
    let text =
        "nameserver 127.0.0.53\nnameserver 9.9.9.9\nsearch lan.example\noptions ndots:3 edns0\n";
    host.resolvers(text);
    let options = ["--dns-search", "a.example", "--dns-opt", "ndots:2", "--dns-option", "rotate"];
    let cases: &[(&[&str], &[&str])] = &[
        // The default bridge has no DNS server of Weft, and the container cannot reach the host's
        // loopback.
        (&[], &["nameserver 9.9.9.9", "search lan.example", "options ndots:3 edns0"]),
        (
            &["--dns", "1.1.1.1"],
            &["nameserver 1.1.1.1", "search lan.example", "options ndots:3 edns0"],
        ),
        (&options, &["nameserver 9.9.9.9", "search a.example", "options ndots:2 rotate"]),
        (&["--dns-search", "."], &["nameserver 9.9.9.9", "options ndots:3 edns0"]),
        (
            &["--network", "shop"],
            &["nameserver 127.0.0.11", "search lan.example", "options ndots:3 edns0"],
        ),
        (
            &["--network", "shop", "--dns", "1.1.1.1", "--dns-search", "a.example"],
            &["nameserver 127.0.0.11", "search a.example", "options ndots:3 edns0"],
        ),
        (
            &["--network", "host"],
            &[
                "nameserver 127.0.0.53",
                "nameserver 9.9.9.9",
                "search lan.example",
                "options ndots:3 edns0",
            ],
        ),
        (
            &["--network", "host", "--dns-search", "a.example"],
            &[
                "nameserver 127.0.0.53",
                "nameserver 9.9.9.9",
                "search a.example",
                "options ndots:3 edns0",
            ],
        ),
    ];
    for (flags, wanted) in cases {
        assert_eq!(resolv(&lab, flags), *wanted, "{flags:?}");
    }
    // Weft's DNS server needs `ndots:0` unless the host sets another value.
    host.resolvers("nameserver 9.9.9.9\n");
    assert_eq!(resolv(&lab, &["--network", "shop"]), ["nameserver 127.0.0.11", "options ndots:0"]);
    // With systemd-resolved, containers use the upstream servers, except on the host's network,
    // where the stub is reachable.
    host.resolved("nameserver 10.99.0.254\n");
    let options = "options edns0 trust-ad";
    assert_eq!(resolv(&lab, &[]), ["nameserver 10.99.0.254", options]);
    let in_host = resolv(&lab, &["--network", "host", "--dns-option", "rotate"]);
    assert_eq!(in_host, ["nameserver 127.0.0.53", "options rotate"]);
    // Weft's DNS server forwards queries to a server on the host's loopback.
    host.resolvers("nameserver 127.0.0.1\nnameserver ::1\n");
    host.sh("rm /run/systemd/resolve/resolv.conf").ok();
    assert_eq!(resolv(&lab, &[]), ["nameserver 127.0.0.11"]);
}

#[test]
fn hosts_and_hostname_files_follow_the_options() {
    let lab = Lab::alone("files-hosts", 1);
    let host = lab.host(1);
    host.cli("network create --subnet 10.20.0.0/24 shop").ok();
    let flags = ["--network", "shop", "--ip", "10.20.0.9", "--add-host", "db.example:10.9.9.9"];
    let web = lab.run("web", &flags, SLEEP);
    let hosts = web.exec(&["cat", "/etc/hosts"]).ok();
    for line in ["127.0.0.1\tlocalhost", "10.9.9.9\tdb.example", "10.20.0.9\tweb"] {
        assert!(hosts.lines().any(|found| found == line), "{line} is not in {hosts}");
    }
    assert_eq!(web.exec(&["cat", "/etc/hostname"]).ok(), "web");
    assert_eq!(web.exec(&["hostname"]).ok(), "web");
    let id = host.cli("inspect --format {{.Id}} web").ok();
    host.cli("rm -f web").ok();
    // The default hostname is the short ID.
    let other = lab.try_run(&["-d", "--name", "other"], SLEEP).ok();
    assert_ne!(other, id);
    assert_eq!(host.container_named("other").exec(&["hostname"]).ok(), other[..12]);
    // The address on a second network gets its own line.
    host.cli("network connect --ip 10.20.0.10 shop other").ok();
    let line = format!("10.20.0.10\t{}", &other[..12]);
    host.eventually("the hosts file has the second address", SOON, |host| {
        host.container_named("other").exec(&["cat", "/etc/hosts"]).has(&line)
    });
}

#[track_caller]
fn append(container: &Container<'_>, file: &str) {
    container.sh(&format!("echo '# by hand' >>/etc/{file}")).ok();
}

#[test]
#[ignore = "soak: a further case"]
fn files_edited_in_a_container_are_kept() {
    let lab = Lab::alone("files-edited", 1);
    let host = lab.host(1);
    host.cli("network create shop").ok();
    let db = lab.run("db", &[], SLEEP);
    let app = lab.run("app", &["--link", "db"], SLEEP);
    let plain = lab.run("plain", &["--link", "db"], SLEEP);
    append(&app, "hosts");
    append(&app, "resolv.conf");
    host.cli("restart -t 0 db").ok();
    // The container stops, so that its address may change.
    host.cli("stop -t 0 db").ok();
    host.cli("start db").ok();
    host.cli("network connect shop plain").ok();
    host.cli("network connect shop app").ok();
    let now = db.address("bridge").expect("address");
    plain.eventually("files without manual changes are updated", SOON, |plain| {
        let hosts = plain.exec(&["cat", "/etc/hosts"]).text()?;
        let resolv = plain.exec(&["cat", "/etc/resolv.conf"]).text()?;
        let own = plain.address("shop")?;
        let whole = hosts.contains(&now) && hosts.contains(&own) && resolv.contains("127.0.0.11");
        if whole { Ok(()) } else { Err(format!("{hosts}\n{resolv}")) }
    });
    for file in ["hosts", "resolv.conf"] {
        let text = app.exec(&["cat", &format!("/etc/{file}")]).ok();
        assert!(text.ends_with("# by hand"), "{text}");
    }
    // The edited files are also kept after a crash of the daemon.
    host.restart();
    host.cli("network disconnect shop app").ok();
    for file in ["hosts", "resolv.conf"] {
        let text = app.exec(&["cat", &format!("/etc/{file}")]).ok();
        assert!(text.ends_with("# by hand"), "{text}");
    }
}

#[test]
fn symlinks_in_an_image_do_not_reach_files_of_the_host() {
    let lab = Lab::alone("files-symlink", 1);
    let host = lab.host(1);
    let image = lab.image();
    let root = image.trim_start_matches("rootfs:").to_owned();
    let victims = ["hosts", "resolv.conf", "hostname"].map(|file| {
        let victim = lab.dir().join(format!("victim-{file}"));
        fs::write(&victim, "the host's\n").expect("the file can be written");
        let _ = fs::remove_file(format!("{root}/etc/{file}"));
        symlink(&victim, format!("{root}/etc/{file}")).expect("the file can be written");
        victim
    });
    // A symlink that leads out of the root directory.
    symlink("../../../../../../../..", format!("{root}/out")).expect("the file can be written");
    host.cli("network create shop").ok();
    let unharmed = |after: &str| {
        for victim in &victims {
            assert_eq!(
                fs::read_to_string(victim).expect("the file exists"),
                "the host's\n",
                "{after}"
            );
        }
    };
    lab.try_run(&["-d", "--name", "a", "--privileged"], SLEEP).ok();
    unharmed("the start");
    let a = host.container_named("a");
    // A privileged container can even replace the mounts.
    a.sh(&format!(
        "umount /etc/hosts; rm -f /etc/hosts; ln -s {} /etc/hosts; echo mine >/etc/hosts",
        victims[0].display()
    ));
    host.cli("network connect shop a").ok();
    host.restart();
    host.cli("network disconnect shop a").ok();
    host.cli("restart -t 0 a");
    unharmed("changes");
    let source = lab.dir().join("source");
    fs::create_dir(&source).expect("the directory can be created");
    let inside = format!("{}:/out{}/planted", source.display(), lab.dir().display());
    lab.try_run(&["--rm", "-v", &inside], &["true"]);
    assert!(!lab.dir().join("planted").exists(), "a mount point was created on the host");
    host.cli("rm -f a");
    unharmed("the end");
    host.has_nothing_left("all containers");
}
