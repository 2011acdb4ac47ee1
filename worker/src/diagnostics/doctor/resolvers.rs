//! Test of the DNS servers that containers' queries are passed on to.

use std::{
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr},
    time::Duration,
};

use futures::future::join_all;
use tokio::net::UdpSocket;

use super::Finding;
use crate::host::resolv_conf::HostConf;

/// A recursive query for the name servers of the root, after its ID (RFC 1035, section 4.1).
const QUERY: [u8; 15] = [1, 0, 0, 1, 0, 0, 0, 0, 0, 0, 0, 0, 2, 0, 1];
const TRIES: u32 = 2;
const TIMEOUT: Duration = Duration::from_secs(1);

/// Returns the `configured` servers, or else the host's, each with whether it answers.
pub async fn ask(configured: &[IpAddr]) -> Vec<(SocketAddr, bool)> {
    let servers: Vec<SocketAddr> = match configured {
        [] => HostConf::read().servers(),
        _ => configured.iter().map(|address| SocketAddr::new(*address, 53)).collect(),
    };
    join_all(servers.into_iter().map(|it| async move { (it, answers(it).await.unwrap_or(false)) }))
        .await
}

/// Any answer counts: a server for private names may refuse this question.
async fn answers(server: SocketAddr) -> std::io::Result<bool> {
    let any: IpAddr =
        if server.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
    let socket = UdpSocket::bind((any, 0)).await?;
    socket.connect(server).await?;
    let (id, mut answer) = (rand::random::<[u8; 2]>(), [0; 2]);
    for _ in 0..TRIES {
        socket.send(&[&id[..], &QUERY].concat()).await?;
        if let Ok(received) = tokio::time::timeout(TIMEOUT, socket.recv(&mut answer)).await {
            return received.map(|_| answer == id);
        }
    }
    Ok(false)
}

pub(super) fn examine(servers: &[(SocketAddr, bool)]) -> Option<Finding> {
    let list = |answers: bool| {
        let some = servers.iter().filter(|server| server.1 == answers);
        some.map(|server| server.0.ip().to_string()).collect::<Vec<_>>().join(", ")
    };
    let (first, _) = servers.first()?;
    Some(match list(true).as_str() {
        "" => Finding::warning(
            "resolvers",
            format!("no DNS server answers: {}", list(false)),
            "containers can resolve only names on their networks",
            format!("nslookup example.com {}; or start the daemon with --dns ADDRESS", first.ip()),
        ),
        answering => Finding::ok("resolvers", format!("{answering} answered a query")),
    })
}
