//! The server on real sockets: identification of clients, updates, and limits.

use std::time::{Duration, Instant};

use hickory_proto::op::{Message, ResponseCode};
use hickory_proto::rr::RecordType;
use nix::sys::socket::{setsockopt, sockopt::UdpGroSegment};
use tokio::io::AsyncWriteExt;
use tokio::net::TcpStream;
use weft_dns::dns_client::Outside;
use weft_dns::{DnsClient, ServeError, Server, Synced};

use crate::fake::{
    PATIENCE, add, ask_tcp, ask_udp, client, is_closed, lookup, read_tcp, receive, serve, sockets,
    write_tcp,
};
use crate::support::{crowd, dns_client, ip, message, network, only, zones};

#[tokio::test]
async fn answers_over_udp_and_tcp() {
    let (server, address) = serve(zones(Synced::Complete), dns_client(&["n1"]));
    let query = message("web.", RecordType::A);
    for reply in [ask_udp(address, &query).await, ask_tcp(address, &query).await] {
        assert_eq!(reply.answers[0].data.ip_addr(), Some(ip("10.0.1.10")));
    }
    let stats = server.stats("c1").unwrap();
    assert_eq!((stats.queries, stats.replies, stats.external), (2, 2, 0));
    assert!(stats.reply_bytes > stats.query_bytes && stats.query_bytes > 0);
}

#[tokio::test]
async fn clients_are_identified_by_socket() {
    let (server, one) = serve(zones(Synced::Complete), dns_client(&["n1"]));
    let two = add(&server, "c2", dns_client(&["n2"]));
    let query = message("db.", RecordType::A);
    assert_eq!(ask_udp(one, &query).await.answers[0].data.ip_addr(), Some(ip("10.0.1.20")));
    assert_eq!(ask_udp(two, &query).await.answers[0].data.ip_addr(), Some(ip("10.0.17.20")));
    // The next query uses the new membership, and the new zones.
    server.update("c2", dns_client(&["n1"])).unwrap();
    assert_eq!(ask_udp(two, &query).await.answers[0].data.ip_addr(), Some(ip("10.0.1.20")));
    let names = network("n1", "front", &["10.0.1.0/24"], &[("db", &["10.0.1.99"])]);
    server.publish(only(names));
    assert_eq!(ask_udp(one, &query).await.answers[0].data.ip_addr(), Some(ip("10.0.1.99")));
    assert_eq!(server.sandboxes(), ["c1", "c2"]);
}

#[tokio::test]
async fn sandboxes_are_added_and_removed() {
    let (server, _) = serve(zones(Synced::Complete), dns_client(&["n1"]));
    let (udp, tcp) = sockets();
    let again = server.add("c1", dns_client(&["n1"]), udp, tcp);
    assert!(matches!(again, Err(ServeError::Exists { key }) if key == "c1"));
    server.remove("c1").unwrap();
    assert!(matches!(server.remove("c1"), Err(ServeError::Unknown { .. })));
    assert!(matches!(server.update("c1", dns_client(&[])), Err(ServeError::Unknown { .. })));
    assert!(server.stats("c1").is_none());
}

/// Sends a query over UDP and one over TCP, and expects their answers only after `start`.
async fn assert_answered_after(address: std::net::SocketAddr, start: impl FnOnce()) {
    let query = message("web.", RecordType::A).to_vec().unwrap();
    let socket = client(address).await;
    socket.send(&query).await.unwrap();
    let mut stream = TcpStream::connect(address).await.unwrap();
    write_tcp(&mut stream, &query).await.unwrap();
    let none = tokio::time::timeout(Duration::from_millis(100), socket.recv(&mut [0; 512])).await;
    assert!(none.is_err(), "answered too early");
    start();
    for reply in [receive(&socket).await.unwrap(), read_tcp(&mut stream).await.unwrap()] {
        let reply = Message::from_vec(&reply).unwrap();
        assert_eq!(reply.answers[0].data.ip_addr(), Some(ip("10.0.1.10")));
    }
}

/// While no server runs, queries wait in sockets that another process holds too.
#[tokio::test]
async fn next_server_answers_waiting_queries() {
    let (udp, tcp) = sockets();
    let (held_udp, held_tcp) = (udp.try_clone().unwrap(), tcp.try_clone().unwrap());
    let address = udp.local_addr().unwrap();
    let handle = tokio::runtime::Handle::current();
    let first = Server::new(zones(Synced::Complete), handle.clone());
    first.add("c1", dns_client(&["n1"]), udp, tcp).unwrap();
    lookup(address, "web.").await;
    first.shutdown().await;

    let second = Server::new(zones(Synced::Complete), handle);
    let take_over = || second.add("c1", dns_client(&["n1"]), held_udp, held_tcp).unwrap();
    assert_answered_after(address, take_over).await;
}

/// Waiting queries are answered in batches: each client gets its own answers, in order, once. A
/// client that accepts combined datagrams gets all replies of equal length in one piece (`UDP_GRO`,
/// udp(7)).
#[tokio::test]
async fn replies_to_one_client_are_combined() {
    let (udp, tcp) = sockets();
    let address = udp.local_addr().unwrap();
    let [whole, each] = [client(address).await, client(address).await];
    setsockopt(&whole, UdpGroSegment, &true).unwrap();
    let ids: Vec<u16> = (0..10).collect();
    for &id in &ids {
        for (socket, name) in [(&whole, "web."), (&each, "web."), (&each, "db.front.")] {
            let mut query = message(name, RecordType::A).to_vec().unwrap();
            query[..2].copy_from_slice(&id.to_be_bytes());
            socket.send(&query).await.unwrap();
        }
    }
    let server = Server::start(zones(Synced::Complete)).unwrap();
    server.add("c1", dns_client(&["n1"]), udp, tcp).unwrap();

    let read = |reply: &[u8]| {
        let reply = Message::from_vec(reply).unwrap();
        (reply.metadata.id, reply.answers[0].data.ip_addr().unwrap())
    };
    let together = receive(&whole).await.unwrap();
    let replies: Vec<_> = together.chunks(together.len() / ids.len()).map(read).collect();
    assert_eq!(replies, ids.iter().map(|&id| (id, ip("10.0.1.10"))).collect::<Vec<_>>());
    let mut replies = Vec::new();
    for _ in 0..2 * ids.len() {
        replies.push(read(&receive(&each).await.unwrap()));
    }
    for address in ["10.0.1.10", "10.0.1.20"].map(ip) {
        let of = replies.iter().filter(|(_, found)| *found == address).map(|(id, _)| *id);
        assert_eq!(of.collect::<Vec<_>>(), ids, "{address}");
    }
}

#[tokio::test]
async fn all_queries_on_one_connection_are_answered_in_order() {
    let (_server, address) = serve(zones(Synced::Complete), dns_client(&["n1"]));
    let stream = TcpStream::connect(address).await.unwrap();
    let (mut read, mut write) = stream.into_split();
    let mut query = message("web.", RecordType::A).to_vec().unwrap();
    let writer = tokio::spawn(async move {
        for id in 0..10_000u16 {
            query[..2].copy_from_slice(&id.to_be_bytes());
            write_tcp(&mut write, &query).await.unwrap();
        }
        write
    });
    for id in 0..10_000u16 {
        assert_eq!(read_tcp(&mut read).await.unwrap()[..2], id.to_be_bytes());
    }
    writer.await.unwrap();
}

#[tokio::test]
async fn idle_and_invalid_connections_are_closed() {
    let (server, address) = serve(zones(Synced::Complete), dns_client(&["n1"]));
    let connect = || async { TcpStream::connect(address).await.unwrap() };
    let (mut empty, mut idle, mut partial) = (connect().await, connect().await, connect().await);
    empty.write_all(&[0, 0]).await.unwrap();
    assert!(is_closed(&mut empty).await);
    // Single bytes do not extend the time limit for a message.
    let start = Instant::now();
    partial.write_all(&[0xff, 0xff, 1]).await.unwrap();
    let (reading, mut writing) = partial.into_split();
    let drip = tokio::spawn(async move {
        while writing.write_all(&[1]).await.is_ok() {
            tokio::time::sleep(Duration::from_millis(200)).await;
        }
    });
    assert!(is_closed(&mut idle).await);
    tokio::time::timeout(PATIENCE, drip).await.expect("closed in time").unwrap();
    assert!((Duration::from_millis(1_900)..Duration::from_secs(6)).contains(&start.elapsed()));
    drop(reading);
    assert!(server.stats("c1").unwrap().closed >= 2);
}

#[tokio::test]
async fn client_that_never_reads_is_disconnected() {
    let (server, address) = serve(crowd(4000), dns_client(&["n1"]));
    let mut stream = TcpStream::connect(address).await.unwrap();
    let query = message("crowd.", RecordType::A).to_vec().unwrap();
    let start = Instant::now();
    // Ends when the server has not read for long enough to close the connection.
    while write_tcp(&mut stream, &query).await.is_ok() {
        assert!(start.elapsed() < PATIENCE, "never closed");
    }
    assert_eq!(server.stats("c1").unwrap().closed, 1);
    assert_eq!(ask_udp(address, &message("crowd.", RecordType::MX)).await.answers.len(), 0);
}

#[tokio::test]
async fn excess_connection_is_closed_immediately() {
    let (server, address) = serve(zones(Synced::Complete), dns_client(&["n1"]));
    let query = message("web.", RecordType::A).to_vec().unwrap();
    let mut open = Vec::new();
    for _ in 0..weft_dns::limits::TCP_CONNECTIONS {
        let mut stream = TcpStream::connect(address).await.unwrap();
        write_tcp(&mut stream, &query).await.unwrap();
        assert!(read_tcp(&mut stream).await.is_some());
        open.push(stream);
    }
    let mut more = TcpStream::connect(address).await.unwrap();
    assert!(read_tcp(&mut more).await.is_none());
    assert!(server.stats("c1").unwrap().closed >= 1);
    // Other sandboxes are not affected.
    let other = add(&server, "c2", dns_client(&["n1"]));
    let reply = ask_tcp(other, &message("web.", RecordType::A)).await;
    assert_eq!(reply.metadata.response_code, ResponseCode::NoError);
}

/// One sandbox sends noise as fast as it can; another one always gets its answers.
#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn noise_of_one_sandbox_does_not_affect_others() {
    let closed = DnsClient { outside: Outside::Closed, ..dns_client(&["n1"]) };
    let (server, noisy) = serve(zones(Synced::Complete), closed.clone());
    let quiet = add(&server, "quiet", closed);
    let (tell, stop) = std::sync::mpsc::channel::<()>();
    let noise = std::thread::spawn(move || {
        let socket = std::net::UdpSocket::bind("127.0.0.1:0").unwrap();
        while stop.try_recv() == Err(std::sync::mpsc::TryRecvError::Empty) {
            // The reply buffer of the noisy client fills up, which must not block the server
            // either.
            let _ = socket.send_to(&[0x55; 64], noisy);
        }
    });
    for _ in 0..500 {
        let reply = ask_udp(quiet, &message("web.", RecordType::A)).await;
        assert_eq!(reply.metadata.response_code, ResponseCode::NoError);
    }
    drop(tell);
    noise.join().unwrap();
    let heard = server.stats("c1").unwrap().queries;
    assert!(heard > 500, "the noise was there: {heard}");
}

#[tokio::test]
async fn client_with_the_port_number_of_the_server_is_answered() {
    let (_server, address) = serve(zones(Synced::Complete), dns_client(&["n1"]));
    let socket = tokio::net::UdpSocket::bind((ip("127.0.0.77"), address.port())).await.unwrap();
    socket.connect(address).await.unwrap();
    socket.send(&message("web.", RecordType::A).to_vec().unwrap()).await.unwrap();
    let reply = Message::from_vec(&receive(&socket).await.expect("an answer")).unwrap();
    assert_eq!(reply.answers[0].data.ip_addr(), Some(ip("10.0.1.10")));
}
