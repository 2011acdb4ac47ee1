//! Requests from outside of the cluster.

use std::{
    io::{self, Read as _, Write as _},
    net::{SocketAddr, TcpStream},
    time::Duration,
};

use weft_tests::inside;

use super::{
    settle::Served,
    stack::SITE,
    world::{Node, World},
};

const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);
/// The page that visitors ask for. The health check asks for another.
pub const PAGE: &str = "/cart";

impl World {
    /// Sends a request to the published port of each service, through each node.
    pub fn request_all(&self, nodes: &[Node], services: &[Served]) -> Result<(), String> {
        services
            .iter()
            .try_for_each(|service| self.request(nodes, &service.name, service.port, "/"))
    }

    /// Visits the site by its route, through each node, if the operator has ordered a site.
    pub fn visit(&self, nodes: &[Node]) -> Result<(), String> {
        if self.intent.has_site() { self.request(nodes, SITE, 80, PAGE) } else { Ok(()) }
    }

    fn request(&self, nodes: &[Node], name: &str, port: u16, path: &str) -> Result<(), String> {
        for Node { host, .. } in nodes {
            let address =
                SocketAddr::new(self.lab.host(*host).ip().parse().expect("an address"), port);
            inside(self.lab.outside_pid(), || get(address, path, REQUEST_TIMEOUT))
                .map_err(|error| format!("a request to {name} through n{host} fails: {error}"))?;
        }
        Ok(())
    }
}

/// Succeeds if the answer has the status 200.
pub fn get(address: SocketAddr, path: &str, timeout: Duration) -> io::Result<()> {
    let mut stream = TcpStream::connect_timeout(&address, timeout)?;
    stream.set_read_timeout(Some(timeout))?;
    stream.write_all(format!("GET {path} HTTP/1.1\r\nHost: {SITE}\r\n\r\n").as_bytes())?;
    let mut status = [0; 12];
    stream.read_exact(&mut status)?;
    match status.ends_with(b"200") {
        true => Ok(()),
        false => Err(io::Error::other(String::from_utf8_lossy(&status))),
    }
}
