//! Tests of published ports. Every test has its own network namespace.

use std::net::SocketAddr;
use std::process::Command;

use nix::sched::{CloneFlags, unshare};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream, UdpSocket};
use weft_worker_runtime::{ContainerId, Error, HostPort, NetNamespace, Protocol, Runtime};

use crate::lab::Lab;

/// Moves the calling thread and its children to a new network namespace.
fn new_netns() {
    unshare(CloneFlags::CLONE_NEWNET).expect("unshare");
    let up = Command::new("ip").args(["link", "set", "lo", "up"]).status().expect("ip");
    assert!(up.success());
}

fn port(protocol: Protocol, listen: &str, target: u16) -> HostPort {
    let listen: SocketAddr = listen.parse().expect("an address");
    let target = if listen.is_ipv4() {
        SocketAddr::from(([127, 0, 0, 1], target))
    } else {
        SocketAddr::from((std::net::Ipv6Addr::LOCALHOST, target))
    };
    HostPort { protocol, listen, target, proxy_protocol: false }
}

fn tcp(listen: &str, target: u16) -> HostPort {
    port(Protocol::Tcp, listen, target)
}

/// Starts a container that sleeps, and a thread in its network namespace that runs `inside`.
/// Returns when `inside` has returned its future, so sockets must be bound before that.
async fn with_inside<F: Future<Output = ()> + 'static>(
    lab: &Lab,
    inside: impl FnOnce() -> F + Send + 'static,
) -> (ContainerId, i32) {
    let (id, pid) = lab.sleeper().await;
    let netns = std::fs::File::open(format!("/proc/{pid}/ns/net")).expect("netns");
    let (told, ready) = tokio::sync::oneshot::channel();
    std::thread::spawn(move || {
        nix::sched::setns(netns, CloneFlags::CLONE_NEWNET).expect("setns");
        let runtime =
            tokio::runtime::Builder::new_current_thread().enable_all().build().expect("runtime");
        runtime.block_on(async {
            let work = inside();
            told.send(()).expect("receiver");
            work.await;
        });
    });
    ready.await.expect("running");
    (id, pid)
}

/// Echoes everything, and sends `bye` at the end.
async fn echo(listener: TcpListener) {
    loop {
        let (mut stream, _) = listener.accept().await.expect("accept");
        tokio::spawn(async move {
            let mut buffer = vec![0; 64 << 10];
            while let Ok(n @ 1..) = stream.read(&mut buffer).await {
                if stream.write_all(&buffer[..n]).await.is_err() {
                    return;
                }
            }
            let _ = stream.write_all(b"bye").await;
        });
    }
}

fn listener(address: &str) -> TcpListener {
    let listener = std::net::TcpListener::bind(address).expect("bind");
    listener.set_nonblocking(true).expect("nonblocking");
    TcpListener::from_std(listener).expect("listener")
}

async fn talk(to: &str, text: &[u8]) -> Vec<u8> {
    let (mut read, mut write) = TcpStream::connect(to).await.expect("connect").into_split();
    let said = async {
        write.write_all(text).await.expect("write");
        write.shutdown().await.expect("half-close");
    };
    let mut back = Vec::new();
    let (_, read) = tokio::join!(said, read.read_to_end(&mut back));
    read.expect("read");
    back
}

#[test]
fn tcp_is_forwarded_in_both_directions_with_half_close() {
    new_netns();
    Lab::test("tcp", async |lab| {
        let (id, _) = with_inside(lab, || {
            let (four, six) = (listener("127.0.0.1:80"), listener("[::1]:80"));
            async {
                tokio::join!(echo(four), echo(six));
            }
        })
        .await;
        let ports = [tcp("0.0.0.0:8080", 80), tcp("[::]:8080", 80), tcp("127.0.0.1:8081", 81)];
        lab.embedded.publish(&id, &ports).await.expect("publish");
        // More than all buffers hold.
        let text: Vec<u8> = (0..8_000_000u32).map(|n| (n % 251) as u8).collect();
        for to in ["127.0.0.1:8080", "[::1]:8080"] {
            let back = talk(to, &text).await;
            assert!(back[..text.len()] == text && back.ends_with(b"bye"), "{to}: {}", back.len());
        }
        let many = (0..200).map(|_| talk("127.0.0.1:8080", b"hello"));
        for back in futures::future::join_all(many).await {
            assert_eq!(back, b"hellobye");
        }
        // Without a listener in the container, the connection is closed.
        let mut nobody = TcpStream::connect("127.0.0.1:8081").await.expect("the shim accepts");
        assert!(matches!(nobody.read(&mut [0; 1]).await, Ok(0) | Err(_)));
        let shim = lab.embedded.status(&id).await.expect("status").shim_pid;
        let fds = || std::fs::read_dir(format!("/proc/{shim}/fd")).expect("fd").count();
        crate::lab::eventually("all connections are closed", || fds() < 32).await;
    });
}

#[test]
fn udp_responses_return_to_their_sender() {
    new_netns();
    Lab::test("udp", async |lab| {
        let (id, _) = with_inside(lab, || {
            let socket = std::net::UdpSocket::bind("127.0.0.1:53").expect("bind");
            socket.set_nonblocking(true).expect("nonblocking");
            let socket = UdpSocket::from_std(socket).expect("socket");
            async move {
                let mut buffer = [0; 2048];
                loop {
                    let (n, from) = socket.recv_from(&mut buffer).await.expect("recv");
                    socket.send_to(&buffer[..n], from).await.expect("send");
                }
            }
        })
        .await;
        let ports = [port(Protocol::Udp, "0.0.0.0:5353", 53)];
        lab.embedded.publish(&id, &ports).await.expect("publish");
        for n in 0..1100u32 {
            // More senders than are kept.
            let socket = UdpSocket::bind("127.0.0.1:0").await.expect("bind");
            socket.connect("127.0.0.1:5353").await.expect("connect");
            for text in [n.to_string(), String::new()] {
                socket.send(text.as_bytes()).await.expect("send");
                let mut buffer = [0; 64];
                let got = socket.recv(&mut buffer).await.expect("recv");
                assert_eq!(&buffer[..got], text.as_bytes());
            }
        }
    });
}

#[test]
fn unavailable_port_is_reported_and_others_stay() {
    new_netns();
    Lab::test("taken", async |lab| {
        let id = lab.created(lab.config("a", &["sleep", "1000"])).await;
        let good = tcp("127.0.0.1:7000", 80);
        lab.embedded.publish(&id, &[good]).await.expect("before the start");
        let _taken = listener("127.0.0.1:7001");
        for bad in [tcp("127.0.0.1:7001", 80), tcp("192.0.2.1:7002", 80)] {
            let error =
                lab.embedded.publish(&id, &[bad, tcp("127.0.0.1:7003", 1)]).await.expect_err("no");
            let named = matches!(error, Error::PortInUse { listen, protocol: Protocol::Tcp, .. }
                if listen == bad.listen);
            assert!(named, "{error}");
        }
        // The earlier port stays published, and the one requested with the bad one is not.
        let again = std::net::TcpListener::bind("127.0.0.1:7000").expect_err("taken by the shim");
        assert_eq!(again.kind(), std::io::ErrorKind::AddrInUse);
        drop(listener("127.0.0.1:7003"));
        let mut host = lab.config("host", &["true"]);
        host.network = NetNamespace::Host;
        lab.embedded.create(host).await.expect("create");
        let refused = lab.embedded.publish(&lab.id("host"), &[good]).await;
        assert!(matches!(refused, Err(Error::PortsNotOwn { .. })), "{refused:?}");
    });
}

#[test]
fn publishing_replaces_all_ports() {
    new_netns();
    Lab::test("replace", async |lab| {
        let (id, _) = with_inside(lab, || echo(listener("127.0.0.1:80"))).await;
        let publish = async |ports: &[HostPort]| {
            lab.embedded.publish(&id, ports).await.expect("publish");
        };
        let free = |address: &str| std::net::TcpListener::bind(address).is_ok();
        publish(&[tcp("127.0.0.1:1", 80), tcp("127.0.0.1:2", 81)]).await;
        publish(&[tcp("127.0.0.1:2", 80), tcp("127.0.0.1:3", 80)]).await;
        assert!(free("127.0.0.1:1") && !free("127.0.0.1:2") && !free("127.0.0.1:3"));
        assert_eq!(talk("127.0.0.1:2", b"").await, b"bye", "connects to the new target");
        // A specific address replaces the wildcard address.
        publish(&[tcp("0.0.0.0:4", 80)]).await;
        publish(&[tcp("127.0.0.1:4", 80)]).await;
        assert_eq!(talk("127.0.0.1:4", b"").await, b"bye");
        publish(&[]).await;
        assert!(free("127.0.0.1:2") && free("127.0.0.1:3") && free("127.0.0.1:4"));
        publish(&[tcp("127.0.0.1:5", 80)]).await;
        lab.embedded.release(&id).await.expect("release");
        assert!(free("127.0.0.1:5"), "closed with the shim");
    });
}

#[test]
fn thousands_of_ports_need_little_memory() {
    const PORTS: u16 = 3000;
    /// Memory limit of an idle shim without ports, in bytes.
    const IDLE_LIMIT: u64 = 300 << 10;
    /// Excludes the program, which all shims of the host share.
    const OWN: &str = "Anonymous:";
    new_netns();
    Lab::test("manyports", async |lab| {
        let (id, _) = with_inside(lab, || echo(listener("127.0.0.1:80"))).await;
        let shim = lab.embedded.status(&id).await.expect("status").shim_pid;
        let idle = crate::speed::rollup(shim, OWN);
        let ports: Vec<HostPort> =
            (0..PORTS).map(|n| tcp(&format!("127.0.0.1:{}", 10_000 + n), 80)).collect();
        lab.embedded.publish(&id, &ports).await.expect("publish");
        lab.embedded.publish(&id, &ports).await.expect("no ports");
        for n in [0, PORTS / 2, PORTS - 1] {
            assert_eq!(talk(&format!("127.0.0.1:{}", 10_000 + n), b"x").await, b"xbye");
        }
        println!(
            "own memory of an idle shim {idle} B, with {PORTS} ports {} B",
            crate::speed::rollup(shim, OWN)
        );
        assert!(idle <= IDLE_LIMIT, "{idle}");
        lab.embedded.publish(&id, &[]).await.expect("none");
    });
}

#[test]
fn ports_work_without_a_daemon() {
    new_netns();
    Lab::test("alone", async |lab| {
        lab.crash_daemon_after("publish", "while :; do echo hello | nc -l -p 80; done");
        let hello = async {
            loop {
                let mut stream = TcpStream::connect("127.0.0.1:8080").await.expect("connect");
                let mut text = String::new();
                // Until the program inside listens, connections are closed at once.
                if stream.read_to_string(&mut text).await.is_ok() && !text.is_empty() {
                    return text;
                }
            }
        };
        assert_eq!(hello.await, "hello\n");
    });
}
