//! Protobuf's times and durations.

pub use weft_proto::{convert::value::duration, facts::time::nanos};

pub type ProtoTimestamp = weft_proto::well_known::Timestamp;
pub type ProtoDuration = weft_proto::well_known::Duration;

pub fn timestamp(time: jiff::Timestamp) -> ProtoTimestamp {
    ProtoTimestamp { seconds: time.as_second(), nanos: time.subsec_nanosecond() }
}
