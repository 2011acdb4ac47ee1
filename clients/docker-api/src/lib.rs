//! Docker's Engine API, as a client of the gRPC API. Its only state is the list in `execs`.
//!
//! Reading order: `server` accepts connections, `routes` finds the handler in `api` for a `call`,
//! and `reply` builds the response. Bodies are the objects of [`weft_docker_types::json`].

#![deny(unsafe_code)]

/// Calls a gRPC method, with retries while the cluster has no leader. Omitted fields of the request
/// have their defaults.
macro_rules! rpc {
    ($call:expr, $stub:ident.$method:ident($request:ident { $($field:ident $(: $value:expr)?),* $(,)? })) => {{
        #[allow(clippy::needless_update, reason = "some callers set every field")]
        let request = weft_proto::v1::$request { $($field $(: $value)?,)* ..Default::default() };
        weft_client::retry!($call.client(), $stub.$method(request))
    }};
}

/// Like `rpc!`, with a new request ID, so that a retry does not repeat the change.
macro_rules! change {
    ($call:expr, $stub:ident.$method:ident($request:ident { $($field:ident $(: $value:expr)?),* $(,)? })) => {
        rpc!($call, $stub.$method($request { $($field $(: $value)?,)* request_id: weft_client::request_id() }))
    };
}

mod api;
mod batch;
mod body;
mod call;
mod error;
mod execs;
mod filter;
mod hijack;
mod query;
mod reply;
mod routes;
mod server;
mod unread;
mod words;

pub use body::check_body;
pub use call::Access;
pub use server::serve;

use {
    call::Call,
    error::{Error, Result},
    reply::Reply,
};

/// The readers of a request's target, for the fuzzer.
#[doc(hidden)]
pub mod fuzzing {
    pub use crate::query::{Query, split_version, time};
}
