//! Certificates as PEM (RFC 7468) in one canonical form, because join tokens contain the digest of
//! these bytes.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use rustls::pki_types::pem::{Error as ParserError, PemObject as _};
use rustls::pki_types::{CertificateDer, PrivateKeyDer, alg_id};
use thiserror::Error;

use super::pasted;

/// Base 64 characters per line (RFC 7468 section 2).
const LINE: usize = 64;

/// Error for a text that is not PEM. Unlike the parser's own, it contains nothing of the text.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub enum PemError {
    #[error("has lost its line breaks; a shell keeps them only inside quotes: echo \"$VARIABLE\"")]
    OneLine,
    #[error("is cut off: its END line is missing")]
    Truncated,
    #[error("is damaged between its BEGIN and END lines")]
    Damaged,
    #[error("contains no private key in PEM, or only an encrypted one")]
    NoKey,
}

impl PemError {
    fn of(text: &str, error: &ParserError) -> Self {
        match error {
            _ if text.lines().any(|line| line.contains("-BEGIN") && line.contains("-END")) => {
                Self::OneLine
            }
            ParserError::MissingSectionEnd { .. } => Self::Truncated,
            ParserError::NoItemsFound => Self::NoKey,
            _ => Self::Damaged,
        }
    }
}

/// Removes the indentation that a YAML file or a mail adds, and invisible characters around lines.
pub fn unindented(text: &str) -> String {
    text.lines().flat_map(|line| [pasted::trim(line), "\n"]).collect()
}

/// Returns the canonical PEM of a certificate: lines of 64 characters that end with a single line
/// feed.
pub fn certificate_pem(der: &[u8]) -> String {
    encode("CERTIFICATE", der)
}

/// Returns the canonical PEM of several certificates.
pub fn certificates_pem(chain: &[CertificateDer<'_>]) -> String {
    chain.iter().map(|certificate| certificate_pem(certificate)).collect()
}

/// Returns the canonical PEM of a private key in PKCS #8.
pub(super) fn private_key_pem(pkcs8_der: &[u8]) -> String {
    encode("PRIVATE KEY", pkcs8_der)
}

fn encode(label: &str, der: &[u8]) -> String {
    let text = STANDARD.encode(der);
    let mut pem = format!("-----BEGIN {label}-----\n");
    for line in text.as_bytes().chunks(LINE) {
        pem.extend(line.iter().copied().map(char::from));
        pem.push('\n');
    }
    pem.push_str(&format!("-----END {label}-----\n"));
    pem
}

/// Returns all certificates of a PEM text in order; other sections and text between them are
/// ignored.
pub fn certificates(text: &str) -> Result<Vec<CertificateDer<'static>>, PemError> {
    let found: Result<_, _> = CertificateDer::pem_slice_iter(unindented(text).as_bytes()).collect();
    found.map_err(|error| PemError::of(text, &error))
}

/// Returns the first private key of a PEM text.
pub(super) fn private_key(text: &str) -> Result<PrivateKeyDer<'static>, PemError> {
    PrivateKeyDer::from_pem_slice(unindented(text).as_bytes())
        .map_err(|error| PemError::of(text, &error))
}

/// Converts a private key from the older forms that OpenSSL and cfssl write, `EC PRIVATE KEY` and
/// `RSA PRIVATE KEY`, to PKCS #8. Returns `None` if the text has no usable key in these forms.
pub fn to_pkcs8(text: &str) -> Option<String> {
    let key = private_key(text).ok()?;
    let algorithms = match key {
        PrivateKeyDer::Sec1(_) => vec![alg_id::ECDSA_P256, alg_id::ECDSA_P384],
        PrivateKeyDer::Pkcs1(_) => vec![alg_id::RSA_ENCRYPTION],
        _ => return None,
    };
    let mut wrapped = algorithms.iter().map(|algorithm| {
        // `PrivateKeyInfo` of RFC 5208 section 5: version 0, algorithm and key.
        let fields = [der(0x02, &[0]), der(0x30, algorithm), der(0x04, key.secret_der())];
        private_key_pem(&der(0x30, &fields.concat()))
    });
    wrapped.find(|pem| rcgen::KeyPair::from_pem(pem).is_ok())
}

/// Encodes a value with its tag and length (X.690 section 8.1).
fn der(tag: u8, content: &[u8]) -> Vec<u8> {
    let digits = content.len().to_be_bytes().into_iter().skip_while(|digit| *digit == 0);
    let mut length: Vec<u8> = digits.collect();
    if !matches!(length[..], [..0x80]) {
        length.insert(0, 0x80 | length.len() as u8);
    }
    [&[tag], &length[..], content].concat()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn canonical_form_is_that_of_the_ca() {
        let key = rcgen::KeyPair::generate().unwrap();
        let root = rcgen::CertificateParams::default().self_signed(&key).unwrap();
        assert_eq!(certificate_pem(root.der()), root.pem());
        assert_eq!(certificates(&root.pem().repeat(2)).unwrap(), vec![root.der().clone(); 2]);
        assert_eq!(private_key_pem(key.serialized_der()), key.serialize_pem());
    }

    #[test]
    fn indented_keys_are_read_and_damage_is_named() {
        let key = rcgen::KeyPair::generate().unwrap();
        let text = key.serialize_pem();
        let indented = format!("\u{feff}  {}", text.replace('\n', " \r\n\t"));
        assert_eq!(private_key(&indented).unwrap().secret_der(), key.serialized_der());
        let table = [
            (text.replace('\n', " "), PemError::OneLine),
            (text.replace('\n', "\\n"), PemError::OneLine),
            (text[..100].to_owned(), PemError::Truncated),
            (text.replacen("\nM", "\n?", 1), PemError::Damaged),
            (text.replace("PRIVATE", "ENCRYPTED PRIVATE"), PemError::NoKey),
        ];
        for (text, wanted) in table {
            assert_eq!(private_key(&text).err(), Some(wanted));
        }
    }

    #[test]
    fn elliptic_keys_of_the_older_form_are_converted() {
        for algorithm in [&rcgen::PKCS_ECDSA_P256_SHA256, &rcgen::PKCS_ECDSA_P384_SHA384] {
            let key = rcgen::KeyPair::generate_for(algorithm).unwrap();
            let (_, info) = x509_parser::der_parser::parse_der(key.serialized_der()).unwrap();
            let inner = info.as_sequence().unwrap()[2].as_slice().unwrap();
            assert_eq!(to_pkcs8(&encode("EC PRIVATE KEY", inner)), Some(key.serialize_pem()));
            assert_eq!(to_pkcs8(&encode("RSA PRIVATE KEY", inner)), None);
        }
    }
}
