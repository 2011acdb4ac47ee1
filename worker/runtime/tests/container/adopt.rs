//! Tests of containers that survive their daemon, and of leftovers.

use std::process::{Command, Stdio};

use tokio::io::AsyncReadExt;
use weft_worker_runtime::{Error, Phase, Runtime};

use crate::lab::{Lab, eventually, helper, kill_9};

#[test]
fn container_survives_its_daemon() {
    Lab::test("adopt", async |lab| {
        let go = "until test -e /go; do sleep 0.02; done; echo went; exit 5";
        lab.crash_daemon_after("start", go);
        let id = lab.id("a");
        let found = lab.embedded.list().await.expect("list");
        assert_eq!(found.len(), 1);
        assert_eq!(found[0].status.phase, Phase::Running);
        assert_eq!(found[0].config.as_ref().expect("config").spec.args[0], "sh");
        assert!(found[0].netns().expect("netns").exists());
        let dns = lab.embedded.dns_sockets(&id).await.expect("dns");
        assert_eq!(Some(dns.port), found[0].status.dns_port);

        let mut ended = lab.embedded.ended();
        let pid = found[0].status.pid.expect("it runs");
        std::fs::write(format!("/proc/{pid}/root/go"), "").expect("touch");
        let told = ended.recv().await.expect("told");
        assert!(matches!(told.phase, Phase::Exited(e) if e.code == 5));
        assert_eq!(lab.output(&id).await.0, "went\n");
        lab.embedded.remove(&id).await.expect("remove");
        lab.assert_nothing_left();
    });
}

#[test]
fn exit_code_is_known_after_an_end_without_a_daemon() {
    Lab::test("missed", async |lab| {
        lab.crash_daemon_after("start", "exit 9");
        let status = lab.state_dir().join("containers").join(lab.id("a").as_str()).join("status");
        eventually("the exit is on the disk", || {
            std::fs::read_to_string(&status).is_ok_and(|t| t.contains("phase=exited"))
        })
        .await;
        let found = lab.embedded.list().await.expect("list");
        assert!(matches!(&found[0].status.phase, Phase::Exited(e) if e.code == 9));
        // Without the shim, the exit code is still known.
        kill_9(found[0].status.shim_pid);
        eventually("the shim is gone", || lab.processes().is_empty()).await;
        let found = lab.reopen().list().await.expect("list");
        assert!(matches!(&found[0].status.phase, Phase::Exited(e) if e.code == 9));
        assert_eq!(lab.embedded.wait(&lab.id("a")).await.expect("wait").code, 9);
    });
}

#[test]
fn next_daemon_can_start_a_created_container() {
    Lab::test("half", async |lab| {
        lab.crash_daemon_after("create", "exit 4");
        let id = lab.id("a");
        assert_eq!(lab.embedded.list().await.expect("list")[0].status.phase, Phase::Created);
        lab.embedded.start(&id).await.expect("start");
        assert_eq!(lab.embedded.wait(&id).await.expect("wait").code, 4);
    });
}

#[test]
fn container_dies_with_its_shim() {
    Lab::test("shimdeath", async |lab| {
        let mut ended = lab.embedded.ended();
        let (id, pid) = lab.sleeper().await;
        kill_9(lab.embedded.status(&id).await.expect("status").shim_pid);
        let told = ended.recv().await.expect("told");
        assert!(matches!(told.phase, Phase::Failed { .. }), "{told:?}");
        eventually("the container is dead", || {
            !std::path::Path::new(&format!("/proc/{pid}/ns/net")).exists()
        })
        .await;
        let found = lab.embedded.list().await.expect("list");
        assert!(matches!(found[0].status.phase, Phase::Failed { .. }));
        assert!(matches!(lab.embedded.wait(&id).await, Err(Error::ShimGone { .. })));
        lab.embedded.remove(&id).await.expect("remove");
        lab.assert_nothing_left();
    });
}

/// A daemon that dies between any two steps of `create` leaves only a part of a container's files.
#[test]
fn partly_created_containers_can_be_listed_and_removed() {
    Lab::test("parts", async |lab| {
        let id = lab.id("a");
        let state = lab.state_dir().join("containers").join(id.as_str());
        let run = lab.run_dir().join("containers").join(id.as_str());
        let parts: [&dyn Fn(); 5] = [
            &|| std::fs::create_dir(&state).expect("mkdir"),
            &|| {
                std::fs::create_dir(&state).expect("mkdir");
                std::fs::write(state.join("config.json"), "{\"config\":").expect("write");
            },
            &|| std::fs::create_dir(&run).expect("mkdir"),
            &|| {
                std::fs::create_dir_all(state.join("upper/etc")).expect("mkdir");
                std::fs::create_dir_all(run.join("bundle")).expect("mkdir");
            },
            // Died before the start: a configuration, a socket without a shim, cgroups.
            &|| lab.crash_daemon_after("create", "true"),
        ];
        for (n, part) in parts.iter().enumerate() {
            part();
            if n == 4 {
                kill_9(lab.reopen().status(&id).await.expect("status").shim_pid);
                eventually("the shim is gone", || lab.processes().is_empty()).await;
            }
            let found = lab.embedded.list().await.expect("list");
            assert_eq!(found.len(), 1, "part {n}");
            assert!(matches!(found[0].status.phase, Phase::Failed { .. }), "part {n}: {found:?}");
            lab.embedded.remove(&id).await.expect("remove");
            lab.assert_nothing_left();
        }
        std::fs::create_dir_all(state.with_file_name(".removing-x")).expect("mkdir");
        assert!(lab.embedded.list().await.expect("list").is_empty());
        lab.assert_nothing_left();
    });
}

/// Kills daemons at different moments while they create containers, and removes all leftovers.
#[test]
fn leftovers_of_a_killed_daemon_can_be_removed() {
    const KILLS: u32 = 40;
    Lab::test("anytime", async |lab| {
        for n in 0..KILLS {
            let id = lab.id(&n.to_string());
            let mut child = Command::new(helper())
                .args([lab.run_dir(), lab.state_dir(), lab.rootfs()])
                .args([id.as_str(), "start", "sleep", "1000"])
                .stdout(Stdio::null())
                .stderr(Stdio::null())
                .spawn()
                .expect("spawn");
            // From before the first step to after the last.
            tokio::time::sleep(std::time::Duration::from_micros(u64::from(n) * 1000)).await;
            child.kill().expect("kill");
            child.wait().expect("wait");
        }
        for found in lab.embedded.list().await.expect("list") {
            lab.embedded.remove(&found.id).await.expect("remove");
        }
        // A shim that was starting when its directory was removed exits by itself.
        eventually("no shim is left", || lab.processes().is_empty()).await;
        for found in lab.embedded.list().await.expect("list") {
            lab.embedded.remove(&found.id).await.expect("remove");
        }
        lab.assert_nothing_left();
    });
}

#[test]
fn dns_query_waits_for_the_next_daemon() {
    Lab::test("query", async |lab| {
        let id = lab.id("a");
        lab.crash_daemon_after("start", "sleep 1000");
        let status = lab.embedded.status(&id).await.expect("status");
        let to = ("127.0.0.11", status.dns_port.expect("a port"));
        let netns =
            std::fs::File::open(format!("/proc/{}/ns/net", status.shim_pid)).expect("netns");
        // Uses its own thread, since a namespace belongs to a thread. The sockets stay open
        // meanwhile.
        let asked = std::thread::spawn(move || {
            nix::sched::setns(netns, nix::sched::CloneFlags::CLONE_NEWNET).expect("setns");
            let udp = std::net::UdpSocket::bind("127.0.0.1:0").expect("bind");
            udp.send_to(b"query\n", to).expect("send");
            let mut tcp = std::net::TcpStream::connect(to).expect("connect");
            std::io::Write::write_all(&mut tcp, b"query\n").expect("write");
            (udp, tcp)
        });
        let _open = asked.join().expect("asked");
        let dns = lab.reopen().dns_sockets(&id).await.expect("sockets");
        dns.udp.set_nonblocking(true).expect("it is");
        let udp = tokio::net::UdpSocket::from_std(dns.udp).expect("socket");
        let mut buffer = [0u8; 16];
        let (n, from) = udp.recv_from(&mut buffer).await.expect("a query");
        assert_eq!(&buffer[..n], b"query\n");
        assert!(from.ip().is_loopback(), "{from}: it comes from inside");
        let tcp = tokio::net::TcpListener::from_std(dns.tcp).expect("socket");
        let (mut stream, _) = tcp.accept().await.expect("a connection");
        let mut text = [0u8; 6];
        stream.read_exact(&mut text).await.expect("a query");
        assert_eq!(&text, b"query\n");
    });
}
