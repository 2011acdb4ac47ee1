//! Join tokens: `WFTKN-1-<50 digits: sha256 of the root>-<25 digits: secret>`, both parts in base
//! 36.
//!
//! The first part lets the joining node verify the server before it has a certificate; the second
//! one authenticates the joining node to the server. Only white space around a token is ignored,
//! and each kind of error has its own message.
//! No message contains a part of the token, because half of it is secret.

use std::fmt;
use std::str::FromStr;

use sha2::{Digest as _, Sha256};
use thiserror::Error;

use super::base36::{self, DecodeError};
use super::{pasted, pem};

pub(crate) const PREFIX: &str = "WFTKN";
/// The only token version so far.
const VERSION: &str = "1";
/// Number of parts: prefix, version, digest and secret.
const PARTS: usize = 4;
/// Number of digits for 32 bytes: 36^50 > 2^256.
const DIGEST_DIGITS: usize = 50;
/// Number of digits for 16 bytes: 36^25 > 2^128.
const SECRET_DIGITS: usize = 25;

/// Data that a node needs to join: the cluster to trust, and the proof that it may join.
///
/// There is no `==` on purpose: the manager compares secrets in constant time.
#[derive(Clone)]
pub struct JoinToken {
    /// SHA-256 of the root certificate's canonical PEM, see [`ca_digest`].
    pub ca_digest: [u8; 32],
    /// Determines the role; only known to the managers and to those who got the token from the
    /// operator.
    pub secret: [u8; 16],
}

impl JoinToken {
    /// Returns whether one of the certificates in `roots_pem` is the root that the token contains.
    pub fn pins(&self, roots_pem: &str) -> bool {
        pem::certificates(roots_pem)
            .is_ok_and(|roots| roots.iter().any(|root| ca_digest_of_der(root) == self.ca_digest))
    }
}

/// Returns the SHA-256 of the PEM bytes of a root certificate, as stored.
pub fn ca_digest(root_pem: &str) -> [u8; 32] {
    Sha256::digest(root_pem.as_bytes()).into()
}

/// Returns the same digest for a certificate in DER, through its canonical PEM.
pub fn ca_digest_of_der(der: &[u8]) -> [u8; 32] {
    ca_digest(&pem::certificate_pem(der))
}

/// Part of a token that a format error refers to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TokenPart {
    /// The third part, the digest of the root certificate.
    Digest,
    /// The fourth part, the secret.
    Secret,
}

impl fmt::Display for TokenPart {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Digest => "digest (third part)",
            Self::Secret => "secret (fourth part)",
        })
    }
}

/// Error for text that is not a join token. Does not tell whether the secret is valid.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum TokenFormatError {
    #[error("not a join token: it must start with `{PREFIX}-`")]
    Prefix,
    /// A terminal or a mail program has wrapped the token, or other words follow it.
    #[error("the join token contains a space or a line break")]
    WhiteSpace,
    #[error("unsupported version of the join token: this release supports version {VERSION}")]
    Version,
    #[error("join token has {found} parts between dashes, not {PARTS}")]
    Parts { found: usize },
    /// A part is too short or too long.
    #[error("the {part} of the join token has {found} characters, not {expected}")]
    Length {
        part: TokenPart,
        expected: usize,
        /// Actual length in bytes.
        found: usize,
    },
    #[error(
        "the {part} of the join token has a character other than 0-9 and a-z at offset {position}"
    )]
    Alphabet {
        part: TokenPart,
        /// Offset within the part, in bytes.
        position: usize,
    },
    #[error("the {part} of the join token is a number out of range")]
    OutOfRange { part: TokenPart },
}

impl FromStr for JoinToken {
    type Err = TokenFormatError;

    fn from_str(text: &str) -> Result<Self, TokenFormatError> {
        let text = pasted::trim(text);
        if text.starts_with(PREFIX) && text.contains(char::is_whitespace) {
            return Err(TokenFormatError::WhiteSpace);
        }
        let parts: Vec<&str> = text.split('-').take(PARTS + 1).collect();
        if parts[0] != PREFIX {
            return Err(TokenFormatError::Prefix);
        }
        if parts.get(1).is_some_and(|version| *version != VERSION) {
            return Err(TokenFormatError::Version);
        }
        let [_, _, digest, secret] = parts[..] else {
            return Err(TokenFormatError::Parts { found: text.split('-').count() });
        };
        Ok(Self {
            ca_digest: part(TokenPart::Digest, digest, DIGEST_DIGITS)?,
            secret: part(TokenPart::Secret, secret, SECRET_DIGITS)?,
        })
    }
}

fn part<const N: usize>(
    part: TokenPart,
    text: &str,
    expected: usize,
) -> Result<[u8; N], TokenFormatError> {
    if text.len() != expected {
        return Err(TokenFormatError::Length { part, expected, found: text.len() });
    }
    base36::decode(text).map_err(|error| match error {
        DecodeError::Alphabet { position } => TokenFormatError::Alphabet { part, position },
        DecodeError::OutOfRange => TokenFormatError::OutOfRange { part },
    })
}

impl fmt::Display for JoinToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let digest = base36::encode(&self.ca_digest, DIGEST_DIGITS);
        let secret = base36::encode(&self.secret, SECRET_DIGITS);
        write!(f, "{PREFIX}-{VERSION}-{digest}-{secret}")
    }
}

impl fmt::Debug for JoinToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let digest = base36::encode(&self.ca_digest, DIGEST_DIGITS);
        write!(f, "JoinToken({PREFIX}-{VERSION}-{digest}-…)")
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    /// Digest and secret as SwarmKit's token format encodes them, computed independently of this
    /// code.
    const DIGEST: &str = "34dvi31v87knx25nsoowcwtzo4vz28gpus46rhly3d5ayvalnx";
    const SECRET: &str = "000avh9he7dy896m08s18udxr";

    #[test]
    fn known_token_is_printed_and_parsed() {
        let pem = "-----BEGIN CERTIFICATE-----\nMA==\n-----END CERTIFICATE-----\n";
        let secret = std::array::from_fn(|i| i as u8);
        let token = JoinToken { ca_digest: ca_digest(pem), secret };
        let text = format!("WFTKN-1-{DIGEST}-{SECRET}");
        assert_eq!(token.to_string(), text);
        let parsed: JoinToken = text.parse().unwrap();
        assert_eq!((parsed.ca_digest, parsed.secret), (token.ca_digest, token.secret));
        assert_eq!(ca_digest_of_der(&[0x30]), token.ca_digest);
    }

    #[test]
    fn token_with_the_largest_values_round_trips() {
        let text =
            "WFTKN-1-6dp5qcb22im238nr3wvp0ic7q99w035jmy2iw7i6n43d37jtof-f5lxx1zz5pnorynqglhzmsp33";
        let token: JoinToken = text.parse().unwrap();
        assert_eq!((token.ca_digest, token.secret), ([0xff; 32], [0xff; 16]));
        assert_eq!(token.to_string(), text);
    }

    #[test]
    fn each_format_error_has_its_own_message() {
        use TokenFormatError as E;
        use TokenPart::{Digest, Secret};
        let length = |part, expected, found| E::Length { part, expected, found };
        let third_letter = |part| E::Alphabet { part, position: 2 };
        let cases = [
            (String::new(), E::Prefix),
            (format!("SWMTKN-1-{DIGEST}-{SECRET}"), E::Prefix),
            (format!("wftkn-1-{DIGEST}-{SECRET}"), E::Prefix),
            (format!("WFTKN-1-{DIGEST}- {SECRET}"), E::WhiteSpace),
            (format!("WFTKN-2-{DIGEST}-{SECRET}"), E::Version),
            (format!("WFTKN-01-{DIGEST}-{SECRET}"), E::Version),
            ("WFTKN".to_owned(), E::Parts { found: 1 }),
            (format!("WFTKN-1-{DIGEST}"), E::Parts { found: 3 }),
            (format!("WFTKN-1-{DIGEST}-{SECRET}-0"), E::Parts { found: 5 }),
            (format!("WFTKN-1{}", "-".repeat(1 << 20)), E::Parts { found: (1 << 20) + 2 }),
            (format!("WFTKN-1-{}-{SECRET}", &DIGEST[1..]), length(Digest, 50, 49)),
            (format!("WFTKN-1-0{DIGEST}-{SECRET}"), length(Digest, 50, 51)),
            (format!("WFTKN-1-{DIGEST}-{}", &SECRET[..24]), length(Secret, 25, 24)),
            (format!("WFTKN-1-{DIGEST}-{SECRET}0"), length(Secret, 25, 26)),
            (format!("WFTKN-1-{}-{SECRET}", DIGEST.to_uppercase()), third_letter(Digest)),
            // A Cyrillic letter that looks like `a` takes two bytes.
            (format!("WFTKN-1-{DIGEST}-00\u{430}{}", &SECRET[4..]), third_letter(Secret)),
            (format!("WFTKN-1-{}-{SECRET}", "z".repeat(50)), E::OutOfRange { part: Digest }),
            (format!("WFTKN-1-{DIGEST}-{}", "z".repeat(25)), E::OutOfRange { part: Secret }),
        ];
        for (text, expected) in cases {
            let shown: String = text.chars().take(100).collect();
            let error = text.parse::<JoinToken>().expect_err(&shown);
            assert_eq!(error, expected, "{shown}");
            assert!(!error.to_string().contains(&SECRET[4..]), "{error} tells the secret");
        }
    }

    #[test]
    fn debug_hides_the_secret() {
        let token: JoinToken = format!("WFTKN-1-{DIGEST}-{SECRET}").parse().unwrap();
        assert!(!format!("{token:?}").contains(SECRET));
    }

    #[test]
    fn white_space_around_a_token_is_ignored() {
        let text = format!("WFTKN-1-{DIGEST}-{SECRET}");
        for (before, after) in [(" ", " "), ("", "\r\n"), ("\u{feff}", "\u{a0}\u{200b}")] {
            let token: JoinToken = format!("{before}{text}{after}").parse().unwrap();
            assert_eq!(token.to_string(), text);
        }
    }

    proptest! {
        #[test]
        fn every_token_survives_the_round_trip(ca_digest: [u8; 32], secret: [u8; 16]) {
            let parsed: JoinToken = JoinToken { ca_digest, secret }.to_string().parse().unwrap();
            prop_assert_eq!((parsed.ca_digest, parsed.secret), (ca_digest, secret));
        }

        #[test]
        fn any_text_is_parsed_or_refused(text in "(WFTKN-1-)?[0-9a-zA-Z\\PC-]{0,90}") {
            if let Ok(token) = text.parse::<JoinToken>() {
                prop_assert_eq!(token.to_string(), text);
            }
        }
    }
}
