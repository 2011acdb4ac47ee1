//! Conversion of times, durations, addresses and metadata.

use std::{net::IpAddr, str::FromStr, time::Duration};

use ipnet::IpNet;
use weft_model::{
    Time,
    object::{Meta, PendingReason},
    spec::{Field, Invalid},
};

use crate::v1;

/// Milliseconds in a second, and nanoseconds in a millisecond.
const MILLIS: u64 = 1_000;
const NANOS_PER_MILLI: u64 = 1_000_000;
/// Maximum number of seconds in a duration (limit of protobuf, about 10,000 years).
const SPAN_SECONDS_MAX: u64 = 315_576_000_000;

pub fn timestamp(time: Time) -> prost_types::Timestamp {
    prost_types::Timestamp {
        seconds: i64::try_from(time.0 / MILLIS).unwrap_or(i64::MAX),
        // Less than a thousand times a million.
        nanos: (time.0 % MILLIS * NANOS_PER_MILLI) as i32,
    }
}

/// Parses a point in time, cut to milliseconds. Times before 1970 become 1970.
pub fn time(stamp: &prost_types::Timestamp) -> Time {
    let seconds = u64::try_from(stamp.seconds).unwrap_or(0);
    let millis = u64::try_from(stamp.nanos).unwrap_or(0) / NANOS_PER_MILLI;
    Time(seconds.saturating_mul(MILLIS).saturating_add(millis))
}

pub fn duration(span: Duration) -> prost_types::Duration {
    prost_types::Duration {
        seconds: span.as_secs().min(SPAN_SECONDS_MAX) as i64,
        nanos: span.subsec_nanos() as i32,
    }
}

/// Parses a duration.
pub fn span(
    field: Field,
    wire: Option<&prost_types::Duration>,
) -> Result<Option<Duration>, Invalid> {
    let Some(wire) = wire else { return Ok(None) };
    let seconds = u64::try_from(wire.seconds).ok();
    let nanos = u32::try_from(wire.nanos).ok().filter(|nanos| *nanos < 1_000_000_000);
    match seconds.zip(nanos) {
        Some((seconds, nanos)) => Ok(Some(Duration::new(seconds, nanos))),
        None => {
            let value = format!("{} s {} ns", wire.seconds, wire.nanos);
            Err(Invalid::new(field, value, "must be a duration that is not negative"))
        }
    }
}

/// Parses text; `what` describes the expected format in the error.
pub(super) fn parse<T: FromStr>(field: Field, text: &str, what: &str) -> Result<T, Invalid> {
    text.parse().map_err(|_| Invalid::new(field, text, format!("must be {what}")))
}

pub(super) fn address(field: Field, text: &str) -> Result<IpAddr, Invalid> {
    parse(field, text, "an IPv4 or IPv6 address")
}

/// Parses a prefix. Stricter than the parser of the prefix type, which accepts `010.0.0.0/8`: some
/// programs read such a number as octal.
pub(super) fn prefix(field: Field, text: &str) -> Result<IpNet, Invalid> {
    let invalid = || Invalid::new(field.clone(), text, "must be a prefix such as 10.1.0.0/24");
    let (address, length) = text.split_once('/').ok_or_else(invalid)?;
    let address: IpAddr = address.parse().map_err(|_| invalid())?;
    let plain = length == "0" || !length.starts_with(['0', '+']);
    let length = length.parse().ok().filter(|_| plain).ok_or_else(invalid)?;
    IpNet::new(address, length).map_err(|_| invalid())
}

/// Parses a field that may be empty.
pub(super) fn optional<T>(
    text: &str,
    parse: impl FnOnce(&str) -> Result<T, Invalid>,
) -> Result<Option<T>, Invalid> {
    if text.is_empty() { Ok(None) } else { parse(text).map(Some) }
}

pub(super) fn meta(meta: &Meta) -> v1::Meta {
    v1::Meta {
        version: meta.version,
        created_at: Some(timestamp(meta.created)),
        updated_at: Some(timestamp(meta.updated)),
    }
}

/// Converts the reason why an object is pending. `retry` is the time of the next automatic attempt,
/// if known.
pub fn stuck(stuck: &PendingReason, retry: Option<Time>) -> v1::Stuck {
    v1::Stuck {
        reason: stuck.reason.clone(),
        hint: stuck.hint.clone(),
        since: Some(timestamp(stuck.since)),
        next_retry: retry.map(timestamp),
        awaits_service: stuck.awaits_service,
    }
}

/// Converts an unordered map of a message to an ordered one, or back.
pub(super) fn map<K, V, M>(from: impl IntoIterator<Item = (K, V)>) -> M
where
    M: FromIterator<(K, V)>,
{
    from.into_iter().collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn negative_duration_is_an_error() {
        for (seconds, nanos) in [(-1, 0), (0, -1), (0, 1_000_000_000)] {
            let wire = prost_types::Duration { seconds, nanos };
            assert_eq!(
                span(Field::UpdateDelay, Some(&wire)).unwrap_err().field,
                Field::UpdateDelay
            );
        }
        assert_eq!(span(Field::UpdateDelay, None), Ok(None));
    }

    proptest! {
        #[test]
        fn times_and_spans_are_kept(millis in 0..4_000_000_000_000_u64, nanos in 0..10_u64.pow(15)) {
            prop_assert_eq!(time(&timestamp(Time(millis))), Time(millis));
            let wanted = Duration::from_nanos(nanos);
            prop_assert_eq!(span(Field::UpdateDelay, Some(&duration(wanted))), Ok(Some(wanted)));
        }
    }
}
