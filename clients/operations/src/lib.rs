//! Work that takes several calls of the gRPC API. The command line, the Engine API, the network
//! plugins and the web page share it, so that they agree.
//!
//! There is one module for each kind of object, and [`overview`] sums up a cluster.

#![forbid(unsafe_code)]

pub mod attachments;
pub mod containers;
pub mod flows;
pub mod images;
pub mod networks;
pub mod objects;
pub mod overview;
pub mod problems;
pub mod routes;
pub mod usage;
pub mod volumes;

use weft_client::Error;
use weft_docker_types::filter::FilterError;
pub use weft_manager_health::condition;

fn invalid_filter(FilterError { what, why }: FilterError) -> Error {
    Error::Usage { what, why }
}
