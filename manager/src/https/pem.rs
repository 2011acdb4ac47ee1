//! The certificate of a host: its chain and private key in one PEM text.

use rustls::{
    crypto::ring,
    pki_types::{CertificateDer, PrivateKeyDer, pem::PemObject as _},
    sign::CertifiedKey,
};
use weft_model::{Time, secret::SecretData, spec::escape};
use x509_parser::{extensions::GeneralName, time::ASN1Time};

/// Maximum size of the text, of which every edge gets a copy for each host.
const BYTES_MAX: usize = 32 * 1024;

/// The first certificate of a chain.
pub(crate) struct Leaf {
    pub(crate) der: CertificateDer<'static>,
    pub(crate) issuer: String,
    pub(crate) begins: Time,
    pub(crate) expires: Time,
    names: Vec<String>,
}

impl Leaf {
    /// Errors are phrases without a subject: "has no ...".
    pub(crate) fn of(pem: &SecretData) -> Result<Self, String> {
        let der = CertificateDer::from_pem_slice(pem.text().as_bytes())
            .map_err(|_| "has no certificate in PEM format")?;
        let (_, parsed) = x509_parser::parse_x509_certificate(&der)
            .map_err(|error| format!("has a damaged certificate: {error}"))?;
        let names = parsed.subject_alternative_name().ok().flatten();
        let names = names.iter().flat_map(|it| &it.value.general_names).filter_map(|it| match it {
            GeneralName::DNSName(name) => Some(name.to_ascii_lowercase()),
            _ => None,
        });
        let time = |at: ASN1Time| Time(u64::try_from(at.timestamp()).unwrap_or(0) * 1000);
        Ok(Self {
            issuer: parsed.issuer().to_string(),
            begins: time(parsed.validity().not_before),
            expires: time(parsed.validity().not_after),
            names: names.collect(),
            der: der.clone(),
        })
    }

    /// Like [`Self::of`], and checks that an edge can serve `host` with the text.
    pub(crate) fn serving(pem: &SecretData, host: &str) -> Result<Self, String> {
        if pem.bytes().len() > BYTES_MAX {
            return Err(format!("has more than {BYTES_MAX} bytes"));
        }
        let (leaf, text) = (Self::of(pem)?, pem.text());
        let chain = CertificateDer::pem_slice_iter(text.as_bytes()).collect::<Result<_, _>>();
        let chain = chain.map_err(|_| "has a damaged PEM section")?;
        let key = PrivateKeyDer::from_pem_slice(text.as_bytes())
            .map_err(|_| "has no unencrypted private key in PEM format")?;
        CertifiedKey::from_der(chain, key, &ring::default_provider()).map_err(|it| match it {
            rustls::Error::InconsistentKeys(_) => {
                "has a key that does not belong to its first certificate".to_owned()
            }
            other => format!("cannot be used: {other}"),
        })?;
        let wildcard = host.split_once('.').map(|(_, parent)| format!("*.{parent}"));
        if leaf.names.is_empty() {
            return Err("has a certificate without subject alternative names".to_owned());
        }
        if !leaf.names.iter().any(|name| name == host || Some(name) == wildcard.as_ref()) {
            return Err(format!("is valid only for {}", escape(&leaf.names.join(", "), 200)));
        }
        Ok(leaf)
    }
}
