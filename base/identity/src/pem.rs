//! Certificates as PEM (RFC 7468) in one canonical form, because join tokens contain the digest of
//! these bytes.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use rustls::pki_types::pem::{Error as ParserError, PemObject as _};
use rustls::pki_types::{CertificateDer, PrivateKeyDer, alg_id};
use thiserror::Error;

use super::pasted;

const BEGIN: &str = "-----BEGIN ";
const END: &str = "-----END ";
/// Base 64 characters per line (RFC 7468 section 2).
const LINE: usize = 64;

/// Error for a text that is not PEM. Unlike the parser's own, it contains nothing of the text.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub enum PemError {
    #[error("has lost its line breaks; a shell keeps them only inside quotes: echo \"$VARIABLE\"")]
    OneLine,
    #[error("is cut off: its END line is missing")]
    Truncated,
    #[error("is cut off: a BEGIN line is missing")]
    Headless,
    #[error("has an encrypted private key; decrypt it: openssl pkey -in FILE")]
    Encrypted,
    #[error("is damaged between its BEGIN and END lines")]
    Damaged,
    #[error("contains no private key in PEM, or only an encrypted one")]
    NoKey,
}

impl PemError {
    fn of(text: &str, error: &ParserError) -> Self {
        match error {
            _ if text.contains("Proc-Type: 4,ENCRYPTED") => Self::Encrypted,
            ParserError::MissingSectionEnd { .. } => Self::Truncated,
            ParserError::NoItemsFound => Self::NoKey,
            _ => Self::Damaged,
        }
    }
}

/// Returns the characters of a secret that can belong to PEM; a parser ignores all others (RFC 7468
/// section 2). A secret cannot be decoded, because each file that `cat` has joined in it may have
/// another encoding.
pub fn characters(secret: &[u8]) -> String {
    let known = secret.iter().filter(|it| it.is_ascii_graphic() || it.is_ascii_whitespace());
    known.copied().map(char::from).collect()
}

/// Returns a text as strict parsers need it: without the indentation that a YAML file or a mail
/// adds, and with a line break wherever `cat` has joined files that lack their last one.
pub fn tidy(text: &str) -> String {
    let lines = text.split(['\n', '\r']).map(pasted::trim).flat_map(|line| {
        let marker = line.find(BEGIN).filter(|_| line.ends_with('-') && !line.starts_with('#'));
        <[&str; 2]>::from(line.split_at(marker.unwrap_or(0))).map(pasted::trim)
    });
    lines.filter(|line| !line.is_empty()).flat_map(|line| [line, "\n"]).collect()
}

/// Like [`tidy`], and refuses a section that lacks a marker, which the parser would skip.
fn whole(text: &str) -> Result<String, PemError> {
    let (text, mut is_open) = (tidy(text), false);
    for line in text.lines().filter(|line| line.starts_with(BEGIN) || line.starts_with(END)) {
        match (line.starts_with(BEGIN), is_open) {
            (true, _) if line.contains(END) => return Err(PemError::OneLine),
            (true, true) => return Err(PemError::Truncated),
            (false, false) => return Err(PemError::Headless),
            (begins, _) => is_open = begins,
        }
    }
    Ok(text)
}

/// Returns the certificates that can be read, for a text that an earlier release has accepted.
pub fn readable_certificates(text: &str) -> Vec<CertificateDer<'static>> {
    CertificateDer::pem_slice_iter(tidy(text).as_bytes()).map_while(Result::ok).collect()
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
    let found: Result<_, _> = CertificateDer::pem_slice_iter(whole(text)?.as_bytes()).collect();
    found.map_err(|error| PemError::of(text, &error))
}

/// Returns the first private key of a PEM text.
pub fn private_key(text: &str) -> Result<PrivateKeyDer<'static>, PemError> {
    PrivateKeyDer::from_pem_slice(whole(text)?.as_bytes())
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
    fn no_section_is_skipped() {
        let one = certificate_pem(b"certificate");
        let (bare, two) = (one.trim_end(), one.repeat(2));
        for (text, wanted) in [
            (bare.repeat(3), Ok(3)),
            (format!("{bare}\u{feff}{one} {bare}subject=a\n{one}"), Ok(4)),
            (two.replace('\n', "\r"), Ok(2)),
            (format!("# {}\n{one}", bare.replace('\n', "\n# ")), Ok(1)),
            (two.replacen(END, "", 1), Err(PemError::Truncated)),
            (two.replacen(BEGIN, "", 1), Err(PemError::Headless)),
            (two.replacen('\n', " ", 2), Err(PemError::OneLine)),
            (one.replacen('\n', "\nProc-Type: 4,ENCRYPTED\n", 1), Err(PemError::Encrypted)),
        ] {
            assert_eq!(certificates(&text).map(|all| all.len()), wanted, "{text}");
        }
    }

    #[test]
    fn secret_may_join_files_of_any_encodings() {
        let one = certificate_pem(b"certificate");
        let marked = format!("\u{feff}{}", one.replace('\n', "\r\n"));
        let files: [Vec<u8>; 5] = [
            one.clone().into(),
            marked.clone().into(),
            marked.encode_utf16().flat_map(u16::to_le_bytes).collect(),
            marked.encode_utf16().flat_map(u16::to_be_bytes).collect(),
            [b"friendlyName: M\xfcller\n", one.as_bytes()].concat(),
        ];
        for first in &files {
            for second in &files {
                let found = certificates(&characters(&[&first[..], second].concat()));
                assert_eq!(found.map(|all| certificates_pem(&all)), Ok(one.repeat(2)));
            }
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
