//! Protobuf's times and durations.

pub use weft_proto::convert::value::duration;

pub type ProtoTimestamp = weft_proto::well_known::Timestamp;
pub type ProtoDuration = weft_proto::well_known::Duration;

/// Returns a duration in nanoseconds; `None` counts as zero.
pub fn nanos(span: Option<&ProtoDuration>) -> i128 {
    span.map_or(0, |span| i128::from(span.seconds) * 1_000_000_000 + i128::from(span.nanos))
}

pub fn timestamp(time: jiff::Timestamp) -> ProtoTimestamp {
    ProtoTimestamp { seconds: time.as_second(), nanos: time.subsec_nanosecond() }
}
