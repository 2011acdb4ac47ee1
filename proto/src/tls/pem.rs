//! Certificates as PEM (RFC 7468) in one canonical form, because join tokens contain the digest of
//! these bytes.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use rustls::pki_types::pem::{Error as PemError, PemObject as _};
use rustls::pki_types::{CertificateDer, PrivateKeyDer, alg_id};

/// Base 64 characters per line (RFC 7468 section 2).
const LINE: usize = 64;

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
    let mut rest = text.as_str();
    while !rest.is_empty() {
        // Base 64 is ASCII, so any offset is a character boundary.
        let (line, tail) = rest.split_at(rest.len().min(LINE));
        pem.push_str(line);
        pem.push('\n');
        rest = tail;
    }
    pem.push_str(&format!("-----END {label}-----\n"));
    pem
}

/// Returns all certificates of a PEM text in order; other sections and text between them are
/// ignored.
pub fn certificates(text: &str) -> Result<Vec<CertificateDer<'static>>, PemError> {
    CertificateDer::pem_slice_iter(text.as_bytes()).collect()
}

/// Returns the first private key of a PEM text.
pub(super) fn private_key(text: &str) -> Result<PrivateKeyDer<'static>, PemError> {
    PrivateKeyDer::from_pem_slice(text.as_bytes())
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
