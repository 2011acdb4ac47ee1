//! Protobuf types and limits shared by the commands and the daemon.

use std::time::Duration;

/// Protobuf timestamp.
pub type ProtoTimestamp = weft_proto::well_known::Timestamp;
/// Protobuf duration.
pub type ProtoDuration = weft_proto::well_known::Duration;

/// Bytes of a backup per message. gRPC implementations accept 4 MiB by default.
pub const BACKUP_PART_BYTES: usize = 1024 * 1024;

/// Converts a duration. Values above the protobuf limit (about 10,000 years) are truncated.
pub fn duration(span: Duration) -> ProtoDuration {
    const MOST_SECONDS: u64 = 315_576_000_000;
    ProtoDuration {
        seconds: span.as_secs().min(MOST_SECONDS) as i64,
        nanos: span.subsec_nanos() as i32,
    }
}

/// Returns a duration in nanoseconds; `None` counts as zero.
pub fn nanos(span: Option<&ProtoDuration>) -> i128 {
    span.map_or(0, |span| i128::from(span.seconds) * 1_000_000_000 + i128::from(span.nanos))
}

/// Converts a timestamp.
pub fn timestamp(time: jiff::Timestamp) -> ProtoTimestamp {
    ProtoTimestamp { seconds: time.as_second(), nanos: time.subsec_nanosecond() }
}
