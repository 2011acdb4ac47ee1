//! DNS for containers: resolves the cluster's names as far as each client may see them, and
//! forwards all others.
//!
//! Reading order, the path of a query: [`codec`] parses the bytes, [`resolve`] decides what the
//! client may see (pure: zones, client, question), [`answer`] writes the reply, [`server`] moves
//! bytes between sockets and those functions, and [`forward`] relays other names to the upstream
//! servers. [`ports`] has the data of SRV records. [`files`] writes the three files that a container
//! uses for name resolution.
//!
//! **Architecture invariant:** this crate depends on no other crate of the project, and only
//! `server` and `forward` do IO, read the clock or use randomness. A query never waits for a
//! manager.
#![forbid(unsafe_code)]

pub mod answer;
pub mod codec;
pub mod dns_client;
pub mod files;
pub mod forward;
pub mod limits;
pub mod ports;
pub mod resolve;
pub mod reverse;
pub mod server;
mod upstreams;
pub mod zone;

pub use dns_client::DnsClient;
pub use server::{ServeError, Server, Stats};
pub use upstreams::Upstreams;
pub use zone::{
    LAST_RESORT, NameHolder, NetworkNames, RemoteNameFilter, SharedNames, Synced, Zones,
    ZonesUpdate, host_key, in_stack, remote_name_hash,
};
