//! Upstream servers that misbehave on purpose, and clients for the server under test.

use std::cell::Cell;
use std::net::{SocketAddr, TcpListener, UdpSocket};
use std::process::Command;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use hickory_proto::op::Message;
use hickory_proto::rr::rdata::{A, TXT};
use hickory_proto::rr::{RData, Record, RecordType};
use nix::sched::{CloneFlags, unshare};
use tokio::io::{self, AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::runtime::{Handle, RuntimeFlavor};
use tokio::task::JoinSet;
use weft_dns::answer::Transport;
use weft_dns::dns_client::Outside;
use weft_dns::{DnsClient, Server, Zones};

use crate::support::message;

/// Longest time that a test waits; only a failure takes this long.
pub const PATIENCE: Duration = Duration::from_secs(10);

/// A server on a loopback port, over UDP and TCP.
pub struct Fake {
    pub address: SocketAddr,
    pub seen: Arc<Mutex<Vec<Vec<u8>>>>,
    _tasks: JoinSet<()>,
}

impl Fake {
    pub fn seen(&self) -> usize {
        self.seen.lock().unwrap().len()
    }
}

/// Starts a server; `behave` returns the replies to a message, none or several.
pub async fn fake(
    behave: impl Fn(&Message, Transport) -> Vec<Vec<u8>> + Send + Sync + 'static,
) -> Fake {
    slow(Duration::ZERO, behave).await
}

/// Starts a server that waits before each reply over UDP.
pub async fn slow(
    pause: Duration,
    behave: impl Fn(&Message, Transport) -> Vec<Vec<u8>> + Send + Sync + 'static,
) -> Fake {
    let (udp, tcp) = sockets();
    let address = udp.local_addr().unwrap();
    let udp = Arc::new(tokio::net::UdpSocket::from_std(udp).unwrap());
    let tcp = tokio::net::TcpListener::from_std(tcp).unwrap();
    let (seen, behave) = (Arc::new(Mutex::new(Vec::new())), Arc::new(behave));
    let mut tasks = JoinSet::new();
    let (log, act) = (seen.clone(), behave.clone());
    tasks.spawn(async move {
        let mut buffer = [0; 4096];
        while let Ok((length, peer)) = udp.recv_from(&mut buffer).await {
            log.lock().unwrap().push(buffer[..length].to_vec());
            let replies = act(&Message::from_vec(&buffer[..length]).unwrap(), Transport::Udp);
            let udp = udp.clone();
            let send = async move {
                tokio::time::sleep(pause).await;
                for reply in replies {
                    // The client may be gone.
                    let _ = udp.send_to(&reply, peer).await;
                }
            };
            if pause.is_zero() { send.await } else { drop(tokio::spawn(send)) }
        }
    });
    let log = seen.clone();
    tasks.spawn(async move {
        while let Ok((mut stream, _)) = tcp.accept().await {
            let Some(message) = read_tcp(&mut stream).await else { continue };
            log.lock().unwrap().push(message.clone());
            for reply in behave(&Message::from_vec(&message).unwrap(), Transport::Tcp) {
                let _ = write_tcp(&mut stream, &reply).await;
            }
        }
    });
    Fake { address, seen, _tasks: tasks }
}

/// Moves the test into its own network namespace. Only this thread and those that it starts later
/// are in it, so tests with upstream servers need a single-threaded runtime.
pub fn enter_own_network() {
    thread_local!(static ENTERED: Cell<bool> = const { Cell::new(false) });
    if !ENTERED.get() {
        unshare(CloneFlags::CLONE_NEWNET).expect("the tests run as root");
        assert!(Command::new("ip").args(["link", "set", "lo", "up"]).status().unwrap().success());
        ENTERED.set(true);
    }
}

/// A UDP socket and a TCP listener on the same loopback port, as in a container.
pub fn sockets() -> (UdpSocket, TcpListener) {
    enter_own_network();
    loop {
        let udp = UdpSocket::bind("127.0.0.1:0").unwrap();
        // Another test may have the same number for TCP.
        if let Ok(tcp) = TcpListener::bind(udp.local_addr().unwrap()) {
            udp.set_nonblocking(true).unwrap();
            tcp.set_nonblocking(true).unwrap();
            return (udp, tcp);
        }
    }
}

/// Returns a reply with these addresses that repeats the question exactly.
pub fn good(query: &Message, ttl: u32, addresses: &[[u8; 4]]) -> Message {
    let mut reply = Message::response(query.metadata.id, query.metadata.op_code);
    reply.metadata.recursion_desired = query.metadata.recursion_desired;
    reply.metadata.recursion_available = true;
    reply.add_query(query.queries[0].clone());
    for &[a, b, c, d] in addresses {
        let name = query.queries[0].name().clone();
        reply.add_answer(Record::from_rdata(name, ttl, RData::A(A::new(a, b, c, d))));
    }
    reply
}

/// Returns a reply of about 3,000 bytes.
pub fn large(query: &Message) -> Vec<u8> {
    let mut reply = good(query, 60, &[]);
    for at in 0..15 {
        let text = TXT::try_new([format!("{at}").repeat(100).into_bytes()].into_iter()).unwrap();
        let name = query.queries[0].name().clone();
        reply.add_answer(Record::from_rdata(name, 60, RData::TXT(text)));
    }
    reply.to_vec().unwrap()
}

/// Starts a server under test with one sandbox `c1`; returns it with its address.
pub fn serve(zones: Zones, dns_client: DnsClient) -> (Server, SocketAddr) {
    let alone = Handle::current().runtime_flavor() == RuntimeFlavor::CurrentThread;
    assert!(
        alone || dns_client.outside == Outside::Closed,
        "it would ask outside of the namespace"
    );
    let server = Server::new(zones, Handle::current());
    let address = add(&server, "c1", dns_client);
    (server, address)
}

pub fn add(server: &Server, key: &str, dns_client: DnsClient) -> SocketAddr {
    let (udp, tcp) = sockets();
    let address = udp.local_addr().unwrap();
    server.add(key, dns_client, udp, tcp).unwrap();
    address
}

pub async fn client(server: SocketAddr) -> tokio::net::UdpSocket {
    let socket = tokio::net::UdpSocket::bind("127.0.0.1:0").await.unwrap();
    socket.connect(server).await.unwrap();
    socket
}

pub async fn receive(socket: &tokio::net::UdpSocket) -> Option<Vec<u8>> {
    let mut buffer = [0; 4096];
    let length = tokio::time::timeout(PATIENCE, socket.recv(&mut buffer)).await.ok()?.ok()?;
    Some(buffer[..length].to_vec())
}

pub async fn ask_udp(server: SocketAddr, query: &Message) -> Message {
    let socket = client(server).await;
    socket.send(&query.to_vec().unwrap()).await.unwrap();
    let reply = receive(&socket).await.expect("a reply in time");
    Message::from_vec(&reply).unwrap()
}

/// Asks over UDP for the IPv4 addresses of a name.
pub async fn lookup(server: SocketAddr, name: &str) -> Message {
    ask_udp(server, &message(name, RecordType::A)).await
}

pub async fn ask_tcp(server: SocketAddr, query: &Message) -> Message {
    let mut stream = TcpStream::connect(server).await.unwrap();
    write_tcp(&mut stream, &query.to_vec().unwrap()).await.unwrap();
    Message::from_vec(&read_tcp(&mut stream).await.expect("a reply in time")).unwrap()
}

pub async fn write_tcp(stream: &mut (impl AsyncWrite + Unpin), message: &[u8]) -> io::Result<()> {
    let mut bytes = (message.len() as u16).to_be_bytes().to_vec();
    bytes.extend_from_slice(message);
    stream.write_all(&bytes).await
}

/// Reads one message; `None` if the connection ends first.
pub async fn read_tcp(stream: &mut (impl AsyncRead + Unpin)) -> Option<Vec<u8>> {
    let read = async {
        let mut message = vec![0; usize::from(stream.read_u16().await.ok()?)];
        stream.read_exact(&mut message).await.ok()?;
        Some(message)
    };
    tokio::time::timeout(PATIENCE, read).await.expect("a message or an end in time")
}

/// Returns whether the other side closes the connection in time.
pub async fn is_closed(stream: &mut TcpStream) -> bool {
    let mut rest = Vec::new();
    let end = tokio::time::timeout(PATIENCE, stream.read_to_end(&mut rest)).await;
    end.is_ok()
}
