//! Formats times: "About a minute ago" in tables, RFC 3339 with nanoseconds in `inspect`. The
//! current time is an argument.

use jiff::Timestamp;
pub use weft_proto::facts::time::{human, timestamp};

use crate::protobuf::ProtoTimestamp;

/// Docker's value for "never".
pub const ZERO: &str = "0001-01-01T00:00:00Z";

/// Formats a time as RFC 3339 in UTC, or [`ZERO`] if there is none.
pub fn rfc3339(time: Option<&ProtoTimestamp>) -> String {
    time.and_then(timestamp).map_or_else(|| ZERO.to_owned(), |time| time.to_string())
}

/// Formats a time in the local zone, to the second; empty without one.
pub fn local(time: Option<&ProtoTimestamp>) -> String {
    let zoned =
        time.and_then(timestamp).map(|it| it.to_zoned_datetime(jiff::tz::TimeZone::system()));
    zoned.map(|it| it.strftime("%F %T").to_string()).unwrap_or_default()
}

/// Formats a time as "3 minutes ago"; empty if there is none.
pub fn ago(time: Option<&ProtoTimestamp>, now: Timestamp) -> String {
    match time.and_then(timestamp) {
        Some(time) => format!("{} ago", human(now.as_second() - time.as_second())),
        None => String::new(),
    }
}

/// Formats a duration like Go: `1h30m0s`, `24h0m0s` or `10s`.
pub fn go_duration(nanos: i128) -> String {
    const NANO: i128 = 1_000_000_000;
    if nanos % NANO != 0 && nanos < NANO {
        return format!("{}ms", nanos as f64 / 1e6);
    }
    let (seconds, rest) = (nanos / NANO, nanos % NANO);
    let (h, m, s) = (seconds / 3600, seconds / 60 % 60, seconds % 60);
    let fraction =
        if rest == 0 { String::new() } else { format!(".{rest:09}").trim_end_matches('0').into() };
    match (h, m) {
        (0, 0) => format!("{s}{fraction}s"),
        (0, m) => format!("{m}m{s}{fraction}s"),
        (h, m) => format!("{h}h{m}m{s}{fraction}s"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn timestamps() {
        let time = ProtoTimestamp { seconds: 1_700_000_000, nanos: 5_000_000 };
        assert_eq!(rfc3339(Some(&time)), "2023-11-14T22:13:20.005Z");
        assert_eq!(rfc3339(None), ZERO);
        let now = Timestamp::from_second(1_700_000_090).unwrap();
        assert_eq!(ago(Some(&time), now), "About a minute ago");
    }

    #[test]
    fn durations_in_go_format() {
        assert_eq!(go_duration(10_000_000_000), "10s");
        assert_eq!(go_duration(90 * 60 * 1_000_000_000), "1h30m0s");
        assert_eq!(go_duration(1_500_000_000), "1.5s");
        assert_eq!(go_duration(250_000_000), "250ms");
    }
}
