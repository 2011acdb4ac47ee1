//! Times in records: decimal seconds since 1970, with an optional sign and fraction.

use std::fmt;

const SECOND: u32 = 1_000_000_000;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Time {
    pub seconds: i64,
    /// Nanoseconds after `seconds`, also before 1970.
    pub nanos: u32,
}

impl Time {
    /// Ignores the digits beyond nanoseconds.
    pub fn parse(text: &[u8]) -> Option<Self> {
        let text = str::from_utf8(text).ok()?;
        let (whole, fraction) = text.split_once('.').unwrap_or((text, ""));
        let mut digits = fraction.chars().chain(std::iter::repeat('0')).take(9);
        let nanos = digits.try_fold(0, |sum, digit| Some(sum * 10 + digit.to_digit(10)?))?;
        let seconds: i64 = whole.parse().ok()?;
        Some(match whole.starts_with('-') && nanos > 0 {
            true => Self { seconds: seconds.checked_sub(1)?, nanos: SECOND - nanos },
            false => Self { seconds, nanos },
        })
    }
}

impl fmt::Display for Time {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let second = i128::from(SECOND);
        let all = (i128::from(self.seconds) * second + i128::from(self.nanos)).abs();
        let sign = if self.seconds < 0 { "-" } else { "" };
        write!(f, "{sign}{}.{:09}", all / second, all % second)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_with_fractions_are_parsed() {
        for (text, seconds, nanos) in [
            ("0", 0, 0),
            ("1.5", 1, 500_000_000),
            ("-1.25", -2, 750_000_000),
            ("3.0000000019", 3, 1),
        ] {
            assert_eq!(Time::parse(text.as_bytes()), Some(Time { seconds, nanos }), "{text}");
        }
        assert!(["", "x", "1.x", "1e3"].iter().all(|text| Time::parse(text.as_bytes()).is_none()));
    }

    #[test]
    fn written_times_are_read_back() {
        for (text, seconds, nanos) in [
            ("1.000000002", 1, 2),
            ("-0.000000001", -1, 999_999_999),
            ("-9223372036854775808.000000000", i64::MIN, 0),
            ("-9223372036854775807.999999999", i64::MIN, 1),
        ] {
            let time = Time { seconds, nanos };
            assert_eq!(time.to_string(), text);
            assert_eq!(Time::parse(text.as_bytes()), Some(time));
        }
    }
}
