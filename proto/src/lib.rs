//! Protobuf schema of `weft/v1/*.proto` as Rust types, and conversions between messages and the
//! model. Only this crate names the types of prost.

/// Generated types of package `weft.v1`.
#[allow(clippy::doc_markdown)]
pub mod v1 {
    tonic::include_proto!("weft.v1");

    /// The schema as a serialized `FileDescriptorSet`, for the reflection service.
    pub const FILE_DESCRIPTOR_SET: &[u8] = include_bytes!(concat!(env!("OUT_DIR"), "/weft.v1.bin"));
}

/// Well-known types that the schema uses.
pub mod well_known {
    pub use prost_types::{Duration, FieldMask, Timestamp};
    /// The schema of the details of errors.
    pub use tonic_types::pb::FILE_DESCRIPTOR_SET as ERROR_DETAILS;
}

/// Encoding and decoding of all messages.
pub use prost::Message;
pub use weft_os::{disk, file, task, text};

pub mod allocator;
pub mod convert;
pub mod docker_owner;
pub mod facts;
pub mod msgpack;
mod rpc;
pub mod session;
pub mod vital;
