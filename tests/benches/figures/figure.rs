//! Context of a figure: creates clusters and holds the page with the results.

use weft_tests::Lab;

use crate::{
    cluster::Cluster,
    image,
    ours::Ours,
    report::{Page, PageMode},
    swarm::Swarm,
};

pub struct Bench {
    pub page: Page,
    with_peer: bool,
}

impl Bench {
    /// Includes the peer unless the environment has `PEER=0`.
    pub fn new() -> Self {
        let without = std::env::var_os("PEER").is_some_and(|value| value == "0");
        let mode = if without || std::env::var_os("PROGRAM").is_some() {
            PageMode::PrintOnly
        } else {
            PageMode::Update
        };
        Self { page: Page::new(mode), with_peer: !without }
    }

    /// Creates a Weft cluster. The first hosts are its managers.
    pub fn ours(&self, name: &str, managers: usize, workers: usize) -> Box<dyn Cluster> {
        self.ours_in(Lab::new(name, managers + workers), managers)
    }

    /// Creates a Weft cluster on the hosts of a lab, on which nothing runs yet.
    pub fn ours_in(&self, lab: Lab, managers: usize) -> Box<dyn Cluster> {
        Box::new(Ours::joined(image::release(), lab, managers))
    }

    pub fn with_peer(&self) -> bool {
        self.with_peer
    }

    /// Creates a Swarm cluster of the same size, unless the peer is excluded.
    pub fn peer(&self, name: &str, managers: usize, workers: usize) -> Option<Box<dyn Cluster>> {
        self.with_peer.then(|| Box::new(Swarm::new(name, managers, workers)) as Box<dyn Cluster>)
    }

    /// Starts a single Weft daemon, and a Docker engine unless the peer is excluded. Neither is in
    /// a cluster.
    pub fn engines(&self, name: &str) -> Vec<Box<dyn Cluster>> {
        let mut engines: Vec<Box<dyn Cluster>> = vec![Box::new(Ours::started(name, 1))];
        if self.with_peer {
            engines.push(Box::new(Swarm::started(&format!("{name}-peer"), 1)));
        }
        engines
    }
}
