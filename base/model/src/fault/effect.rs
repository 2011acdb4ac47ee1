//! The effect of a fault on a packet, and the syntax of its values.

use std::{fmt, str::FromStr, time::Duration};

use serde::{Deserialize, Serialize};

use crate::spec::{Field, Invalid};

const DELAY_MAX: Duration = Duration::from_secs(60);

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Effect {
    /// A partition, which excludes all other effects.
    pub cut: Option<Cut>,
    pub delay: Duration,
    /// Largest difference between `delay` and the delay of a packet.
    pub jitter: Duration,
    pub loss: Loss,
    pub rate: Option<Rate>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Cut {
    /// Packets vanish.
    Drop,
    /// Packets are answered with a TCP reset or an ICMP error.
    Reject,
}

impl Effect {
    /// Returns whether packets pass unchanged.
    pub fn is_none(&self) -> bool {
        *self == Self::default()
    }

    pub fn check(&self) -> Result<(), Invalid> {
        if self.cut.is_some() && *self != (Self { cut: self.cut, ..Self::default() }) {
            let reason = "a partition cannot be combined with delay, jitter, loss or rate";
            return Err(Invalid::new(Field::FaultEffect, "partition", reason));
        }
        if self.delay > DELAY_MAX {
            let delay = format!("{:?}", self.delay);
            return Err(Invalid::new(Field::FaultDelay, delay, "must be at most 1m"));
        }
        if self.jitter > self.delay {
            let jitter = format!("{:?}", self.jitter);
            let invalid = Invalid::new(Field::FaultJitter, &jitter, "must not exceed the delay");
            return Err(invalid.hint(format!("give a delay of at least {jitter}")));
        }
        Ok(())
    }
}

/// Formats an effect as "50ms ±10ms, 1% loss, 10mbit".
impl fmt::Display for Effect {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { cut, delay, jitter, loss, rate } = *self;
        let cut = cut.map(|cut| match cut {
            Cut::Drop => "partition".to_owned(),
            Cut::Reject => "partition, rejecting".to_owned(),
        });
        let spread = if jitter.is_zero() { String::new() } else { format!(" ±{jitter:?}") };
        let delay = (!delay.is_zero()).then(|| format!("{delay:?}{spread}"));
        let loss = (!loss.is_none()).then(|| format!("{loss} loss"));
        let parts = [cut, delay, loss, rate.map(|rate| rate.to_string())];
        f.write_str(&parts.into_iter().flatten().collect::<Vec<_>>().join(", "))
    }
}

/// The share of packets that are lost.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Loss(u32);

impl Loss {
    pub const MILLION: u32 = 1_000_000;
    const PER_PERCENT: f64 = 10_000.0;

    pub fn of_percent(percent: f64) -> Result<Self, String> {
        let millionths = (percent * Self::PER_PERCENT).round();
        match percent == 0.0 || (1.0..=f64::from(Self::MILLION)).contains(&millionths) {
            true => Ok(Self(millionths as u32)),
            false => Err("must be from 0.0001% to 100%".to_owned()),
        }
    }

    pub fn percent(self) -> f64 {
        f64::from(self.0) / Self::PER_PERCENT
    }

    pub fn millionths(self) -> u32 {
        self.0
    }

    pub fn is_none(self) -> bool {
        self.0 == 0
    }
}

/// Parses a percentage, with or without its sign.
impl FromStr for Loss {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let text = text.trim();
        let percent = text.strip_suffix('%').unwrap_or(text).trim_end().parse();
        Self::of_percent(percent.map_err(|_| "must be a percentage such as 1% or 0.5%")?)
    }
}

impl fmt::Display for Loss {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}%", self.percent())
    }
}

/// A limit on the bits of IP packets in a second.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rate(u64);

impl Rate {
    const UNITS: [(&str, f64); 4] = [("gbit", 1e9), ("mbit", 1e6), ("kbit", 1e3), ("bit", 1.0)];

    pub fn of_bits(bits: u64) -> Result<Self, String> {
        match (1_000..=100_000_000_000).contains(&bits) {
            true => Ok(Self(bits)),
            false => Err("must be from 1kbit to 100gbit".to_owned()),
        }
    }

    pub fn bits(self) -> u64 {
        self.0
    }
}

/// Parses "50mbit" or "1.5 Gbit/s". "mbps" is refused, because tc takes it for bytes and most people
/// for bits.
impl FromStr for Rate {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let text = text.trim().to_ascii_lowercase();
        let text = text.strip_suffix("/s").unwrap_or(&text);
        let bits = Self::UNITS.iter().find_map(|(unit, factor)| {
            Some(text.strip_suffix(unit)?.trim_end().parse::<f64>().ok()? * factor)
        });
        let bits = bits.ok_or("must be a number with kbit, mbit or gbit, such as 50mbit")?;
        Self::of_bits(bits.round() as u64)
    }
}

impl fmt::Display for Rate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let bits = self.0 as f64;
        let found = Self::UNITS.into_iter().find(|(_, factor)| bits >= *factor);
        let (unit, factor) = found.unwrap_or(("bit", 1.0));
        write!(f, "{}{unit}", bits / factor)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_are_read_in_their_usual_forms_and_only_within_their_limits() {
        for (text, shown) in [("1%", "1%"), (" 0.5 % ", "0.5%"), ("100", "100%"), ("0", "0%")] {
            assert_eq!(text.parse::<Loss>().unwrap().to_string(), shown);
        }
        for text in ["", "%", "-1%", "101%", "nan", "inf", "0.00001%", "1,5%"] {
            assert!(text.parse::<Loss>().is_err(), "{text}");
        }
        for (text, shown) in
            [("50mbit", "50mbit"), ("1.5 Gbit/s", "1.5gbit"), ("2000kbit", "2mbit")]
        {
            assert_eq!(text.parse::<Rate>().unwrap().to_string(), shown);
        }
        for text in ["", "50", "50mbps", "50MB", "-1mbit", "999bit", "nanbit", "infmbit", "101gbit"]
        {
            assert!(text.parse::<Rate>().is_err(), "{text}");
        }
    }
}
