//! Mounts whose target is a link, and whose source is a socket of the daemon.

use std::{fs, os::unix::fs::symlink};

use weft_tests::{Lab, TIMEOUT, eventually};

#[test]
fn mounts_follow_links_to_nowhere_and_errors_name_the_mount() {
    let lab = Lab::alone("mount-links", 1);
    let image = lab.image();
    let root = image.trim_start_matches("rootfs:");
    let outside = lab.dir().join("outside").display().to_string();
    let links = [
        ("etc/localtime", "../usr/share/zoneinfo/UTC"),
        ("data", "/srv/data"),
        ("away", &outside),
        ("circle", "circle"),
    ];
    for (link, to) in links {
        symlink(to, format!("{root}/{link}")).expect("the link can be created");
    }
    let file = lab.dir().join("zone").display().to_string();
    fs::write(&file, "zone").expect("the file can be written");
    let run = |mount: &str, script| lab.try_run(&["--rm", "-v", mount], &["sh", "-c", script]);

    assert_eq!(run(&format!("{file}:/etc/localtime:ro"), "cat /etc/localtime").ok(), "zone");
    run("kept:/data", "echo one >/data/file").ok();
    assert_eq!(run("kept:/away/below", "cat /away/below/file").ok(), "one");
    assert!(fs::metadata(&outside).is_err(), "a mount point was created on the host");
    run(&format!("{file}:/circle"), "true").refused(125, &["cannot mount", "/circle"]);
    run(&format!("{file}:/bin"), "true").refused(125, &["cannot mount", "/bin"]);
}

#[test]
fn mounted_sockets_work_after_a_restart_of_the_daemon() {
    let lab = Lab::new("mount-sockets", 1);
    let host = lab.host(1);
    let (docker, own) = (host.run_dir().join("docker.sock"), host.run_dir().join("weft.sock"));
    let start = || {
        host.start_with(&[&format!("--docker-socket={}", docker.display())]);
        host.wait_until_ready();
    };
    start();
    let mounts = [format!("{}:/d.sock:ro", docker.display()), format!("{}:/w.sock", own.display())];
    let proxy = lab.run("proxy", &["-v", &mounts[0], "-v", &mounts[1]], &["sleep", "1000000"]);
    let pid = proxy.pid().expect("a process");
    for stop in [weft_tests::Host::stop, weft_tests::Host::kill9] {
        stop(host);
        start();
        for name in ["d.sock", "w.sock"] {
            eventually("the socket in the container accepts connections", TIMEOUT, || {
                std::os::unix::net::UnixStream::connect(format!("/proc/{pid}/root/{name}"))
                    .map_err(|error| format!("{name}: {error}"))
            });
        }
        assert_ne!(proxy.exec(&["chmod", "666", "/d.sock"]).code, 0, "the mount is read-only");
    }
    assert_eq!(proxy.pid(), Ok(pid));
}
