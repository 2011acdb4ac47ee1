//! Sockets bound in a container's network namespace and served from the host's.

use std::net::{TcpListener, UdpSocket};
use std::sync::mpsc;

use hickory_proto::op::Message;
use hickory_proto::rr::RecordType;
use weft_dns::{Server, Synced};

use crate::fake::{PATIENCE, enter_own_network};
use crate::support::{dns_client, ip, message, zones};

/// The part that runs in the namespace, which ends with its thread and its sockets. It passes its
/// sockets to the server, and sends queries once it is notified through `served`.
fn container(hand_over: mpsc::Sender<(UdpSocket, TcpListener)>, served: mpsc::Receiver<()>) {
    enter_own_network();
    let udp = UdpSocket::bind("127.0.0.11:40053").unwrap();
    let tcp = TcpListener::bind("127.0.0.11:40053").unwrap();
    hand_over.send((udp, tcp)).unwrap();
    served.recv_timeout(PATIENCE).unwrap();

    let connect = |from: &str| {
        let socket = UdpSocket::bind(from).unwrap();
        socket.connect("127.0.0.11:40053").unwrap();
        socket.set_read_timeout(Some(PATIENCE)).unwrap();
        socket
    };
    let query = message("web.", RecordType::A).to_vec().unwrap();
    let other_resolver = connect("127.0.0.1:53");
    other_resolver.send(&query).unwrap();
    let mut buffer = [0; 512];
    // The kernel may give a client the port number that the resolver has on another address.
    for from in ["127.0.0.1:0", "127.0.0.1:40053"] {
        let client = connect(from);
        client.send(&query).unwrap();
        let length = client.recv(&mut buffer).unwrap();
        let reply = Message::from_vec(&buffer[..length]).unwrap();
        assert_eq!(reply.answers[0].data.ip_addr(), Some(ip("10.0.1.10")), "from {from}");
    }
    // Its query was sent first, so its reply would already be here.
    other_resolver.set_nonblocking(true).unwrap();
    assert!(other_resolver.recv(&mut buffer).is_err(), "a query from port 53 was answered");
}

#[tokio::test]
async fn container_is_served_from_the_host() {
    let (hand_over, sockets) = mpsc::channel();
    let (tell, served) = mpsc::channel();
    let inside = std::thread::spawn(move || container(hand_over, served));
    let (udp, tcp) = sockets.recv_timeout(PATIENCE).unwrap();
    let handle = tokio::runtime::Handle::current();
    let server = Server::new(zones(Synced::Complete), handle);
    server.add("c1", dns_client(&["n1"]), udp, tcp).unwrap();
    tell.send(()).unwrap();
    let result = tokio::task::spawn_blocking(move || inside.join()).await.unwrap();
    assert!(result.is_ok(), "{result:?}");
}
