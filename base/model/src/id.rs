//! Typed identifiers: 32 random bytes, written as 64 hex digits, abbreviated to the first 12.

use std::{cmp::Ordering, fmt, str::FromStr};

use serde::{Deserialize, Deserializer, Serialize, Serializer, de};

pub const LENGTH: usize = 32;
/// Number of hex digits in the short form, which tables and names use.
pub const SHORT: usize = 12;

/// Number of characters of a task's ID in Swarm.
const SWARM_DIGITS: usize = 25;

/// Returns the ID under which Docker's clients know a task: the end of its own. Its container has
/// the whole ID, so that `docker inspect` can tell which of the two is meant.
pub fn swarm_task_id(id: &str) -> &str {
    id.get(id.len().saturating_sub(SWARM_DIGITS)..).unwrap_or(id)
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("not an ID: must be 64 hex digits")]
pub struct InvalidId;

macro_rules! id {
    ($(#[$doc:meta])* $name:ident) => {
        $(#[$doc])*
        #[derive(Clone, Copy, PartialEq, Eq, Hash)]
        pub struct $name([u8; LENGTH]);

        impl Ord for $name {
            #[inline]
            fn cmp(&self, other: &Self) -> Ordering {
                halves(&self.0).cmp(&halves(&other.0))
            }
        }

        impl PartialOrd for $name {
            fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
                Some(self.cmp(other))
            }
        }

        impl $name {
            /// Creates an identifier from these (random) bytes.
            pub const fn from_bytes(bytes: [u8; LENGTH]) -> Self {
                Self(bytes)
            }

            pub const fn first_byte(&self) -> u8 {
                self.0[0]
            }

            /// Returns the short form: the first 12 hex digits.
            pub fn short(&self) -> String {
                with_hex(&self.0[..SHORT / 2], str::to_owned)
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                with_hex(&self.0, |text| f.write_str(text))
            }
        }

        impl fmt::Debug for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                with_hex(&self.0[..SHORT / 2], |text| f.write_str(text))
            }
        }

        impl FromStr for $name {
            type Err = InvalidId;

            fn from_str(text: &str) -> Result<Self, InvalidId> {
                parse_hex(text).map(Self)
            }
        }

        impl Serialize for $name {
            fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
                with_hex(&self.0, |text| serializer.serialize_str(text))
            }
        }

        impl<'de> Deserialize<'de> for $name {
            fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
                deserializer.deserialize_str(HexVisitor).map(Self)
            }
        }
    };
}

id!(
    /// ID of a move of volumes.
    MoveId
);
id!(ClusterId);
id!(
    /// ID of a node, also contained in its certificate. Never reused.
    NodeId
);
id!(NetworkId);
id!(ServiceId);
id!(SecretId);
id!(
    /// ID of a task and of its container.
    TaskId
);
id!(
    /// ID of a container created by `weft run`.
    ContainerId
);
id!(
    /// ID of a point-to-point link between two containers.
    PointToPointId
);
id!(
    /// ID of an attachment: the membership of one network namespace in one network.
    AttachmentId
);

/// Gives the short form of a new ID a letter. It may become a host name, and resolvers take digits
/// alone for an address.
pub fn with_letter(mut bytes: [u8; LENGTH]) -> [u8; LENGTH] {
    if with_hex(&bytes[..SHORT / 2], |text| text.bytes().all(|it| it.is_ascii_digit())) {
        bytes[0] |= 0xc0;
    }
    bytes
}

/// Returns numbers in the order of the bytes. Comparing arrays calls `memcmp` at every node of a map.
#[inline]
fn halves(bytes: &[u8; LENGTH]) -> (u128, u128) {
    let (parts, _) = bytes.as_chunks();
    (u128::from_be_bytes(parts[0]), u128::from_be_bytes(parts[1]))
}

fn with_hex<T>(bytes: &[u8], take: impl FnOnce(&str) -> T) -> T {
    // IDs fill most of every log entry and assignment, so avoid one `write!` for each byte.
    let mut text = [0; 2 * LENGTH];
    let (pairs, _) = text.as_chunks_mut::<2>();
    for (pair, byte) in pairs.iter_mut().zip(bytes) {
        pair[0] = b"0123456789abcdef"[usize::from(byte >> 4)];
        pair[1] = b"0123456789abcdef"[usize::from(byte & 15)];
    }
    take(str::from_utf8(&text[..2 * bytes.len()]).expect("hex digits are ASCII"))
}

struct HexVisitor;

impl de::Visitor<'_> for HexVisitor {
    type Value = [u8; LENGTH];

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a string")
    }

    fn visit_str<E: de::Error>(self, text: &str) -> Result<Self::Value, E> {
        parse_hex(text).map_err(E::custom)
    }
}

fn parse_hex(text: &str) -> Result<[u8; LENGTH], InvalidId> {
    let digits = text.as_bytes();
    if digits.len() != LENGTH * 2 {
        return Err(InvalidId);
    }
    // A table, because branches on random digits are mispredicted.
    const INVALID: u8 = u8::MAX;
    const VALUES: [u8; 256] = {
        let (mut values, mut byte) = ([INVALID; 256], 0);
        while byte < 256 {
            if let Some(value) = (byte as u8 as char).to_digit(16) {
                values[byte] = value as u8;
            }
            byte += 1;
        }
        values
    };
    let mut bytes = [0; LENGTH];
    let (pairs, _) = digits.as_chunks::<2>();
    for (byte, pair) in bytes.iter_mut().zip(pairs) {
        let [high, low] = pair.map(|digit| VALUES[usize::from(digit)]);
        if high | low == INVALID {
            return Err(InvalidId);
        }
        *byte = high << 4 | low;
    }
    Ok(bytes)
}

/// Identifier of a write, chosen by the caller, by which retries are recognized.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct RequestId(String);

impl RequestId {
    /// Minimum length: enough for 64 random bits in hex.
    pub const MIN: usize = 16;
    pub const MAX: usize = 64;

    /// Returns the ID if the text is long enough to be unique and short enough to be stored.
    pub fn new(text: &str) -> Option<Self> {
        let fits = (Self::MIN..=Self::MAX).contains(&text.len());
        (fits && text.bytes().all(|byte| byte.is_ascii_graphic())).then(|| Self(text.to_owned()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn id_is_parsed_and_printed() {
        let id = TaskId::from_bytes([0xab; 32]);
        assert_eq!(id.to_string().parse(), Ok(id));
        assert_eq!(id.short(), "abababababab");
        for bad in ["", "ab", &"g".repeat(64), &"a".repeat(65), &"é".repeat(32)] {
            assert_eq!(bad.parse::<TaskId>(), Err(InvalidId), "{bad}");
        }
    }
}
