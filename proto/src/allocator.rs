//! The calls by which the leader allocates resources at Docker plugins. Plugins belong to the
//! worker of the same daemon, which implements them.

use std::net::IpAddr;

use ipnet::IpNet;
use weft_model::{
    Network, NetworkId, Rejected, State, Subnet,
    object::{Allocation, Release},
    spec::NetworkSpec,
};

/// Network and address management drivers. A call may take as long as the time limit of a plugin,
/// so no lock that others need may be held during it.
#[tonic::async_trait]
pub trait Allocator: Send + Sync {
    /// Allocates a new network, and returns its final subnets. `subnets` are those that it would
    /// have without plugins; a subnet that a plugin chooses does not overlap `used`.
    ///
    /// # Errors
    /// If a plugin is missing or fails. Nothing stays allocated then.
    async fn allocate(
        &self,
        id: NetworkId,
        spec: &NetworkSpec,
        subnets: Vec<Subnet>,
        used: &[IpNet],
    ) -> Result<(Vec<Subnet>, Allocation), Rejected>;

    /// Requests one address per IP family of a network, among them those of `given`. `mac` is that
    /// of the member, if it is known.
    async fn addresses(
        &self,
        state: &State,
        network: &Network,
        given: &[IpAddr],
        mac: Option<[u8; 6]>,
    ) -> Result<Vec<IpAddr>, Rejected>;

    /// Repeats the requests for a network and its addresses, if its address management driver asks
    /// for that and this process has not made them.
    async fn replay(&self, state: &State, network: &Network) -> Result<(), Rejected>;

    /// Returns a resource to its plugin. A refusal is final, and no error.
    async fn release(&self, release: &Release) -> Result<(), Rejected>;

    /// Returns resources that were never stored, so that there is no second attempt.
    async fn undo(&self, releases: &[Release]) {
        for release in releases {
            if self.release(release).await.is_err() {
                return;
            }
        }
    }
}
