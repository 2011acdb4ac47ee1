//! The certificate of a host: its chain and private key in one PEM text.

use std::time::Duration;

use rustls::{pki_types::CertificateDer, sign::CertifiedKey};
use weft_identity::pem::{self, PemError};
use weft_model::{Time, secret::SecretData, spec::escape};
use x509_parser::{
    certificate::X509Certificate, extensions::GeneralName, parse_x509_certificate,
    public_key::PublicKey, time::ASN1Time,
};

/// Maximum size of the text, of which every edge gets a copy for each host.
const BYTES_MAX: usize = 32 * 1024;
/// Time by which the clock of an authority may be ahead.
const AHEAD: Duration = Duration::from_secs(60);

/// The first certificate of a chain.
pub(crate) struct Leaf {
    pub(crate) der: CertificateDer<'static>,
    pub(crate) issuer: String,
    pub(crate) begins: Time,
    pub(crate) expires: Time,
    names: Vec<String>,
    is_for_servers: bool,
    /// The organization of the issuer, or else its name. Authorities alternate their intermediates.
    authority: String,
    /// The end of the issuer's certificate, if the chain has it and it is no root.
    intermediate_expires: Option<Time>,
    has_issuer: bool,
}

impl Leaf {
    /// Errors are phrases without a subject: "has no ...".
    pub(crate) fn of(pem: &SecretData) -> Result<Self, String> {
        let chain = pem::readable_certificates(&pem::characters(pem.bytes()));
        let der = chain.first().ok_or("has no certificate in PEM format")?;
        let parsed = parse(der)?;
        let issuers = chain.iter().flat_map(|it| parse(it));
        let issuers = Vec::from_iter(issuers.filter(|it| it.subject() == parsed.issuer()));
        let intermediates = issuers.iter().filter(|it| it.subject() != it.issuer());
        let organization = parsed.issuer().iter_organization().find_map(|it| it.as_str().ok());
        let usage = parsed.extended_key_usage().ok().flatten();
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
            is_for_servers: usage.is_none_or(|it| it.value.server_auth || it.value.any),
            authority: organization.map_or_else(|| parsed.issuer().to_string(), str::to_owned),
            intermediate_expires: intermediates.map(|it| time(it.validity().not_after)).max(),
            has_issuer: !issuers.is_empty(),
            der: der.clone(),
        })
    }

    /// Returns why clients refuse the certificate at this time.
    pub(crate) fn flaw(&self, now: Time) -> Option<String> {
        let date = |at| httpdate::fmt_http_date(crate::clock::system_time(at));
        if self.expires <= now {
            Some(format!("has a certificate that expired on {}", date(self.expires)))
        } else if self.begins > now + AHEAD {
            Some(format!("has a certificate that is not valid before {}", date(self.begins)))
        } else if let Some(end) = self.intermediate_expires.filter(|end| *end <= now) {
            Some(format!("has an intermediate certificate that expired on {}", date(end)))
        } else {
            (!self.is_for_servers).then(|| "has a certificate that is not for servers".to_owned())
        }
    }

    /// Returns why clients that accept `present` would refuse this certificate.
    pub(crate) fn worse_than(&self, present: &Self, now: Time) -> Option<String> {
        let needs_chain =
            present.intermediate_expires.is_some() && present.authority == self.authority;
        let no_chain =
            || format!("lacks the certificate of its issuer {}", escape(&self.issuer, 200));
        let flaw = self.flaw(now).or_else(|| (needs_chain && !self.has_issuer).then(no_chain));
        flaw.filter(|_| present.flaw(now).is_none())
    }

    /// Like [`Self::of`], and checks that an edge can serve `host` with the text.
    pub(crate) fn serving(pem: &SecretData, host: &str) -> Result<Self, String> {
        if pem.bytes().len() > BYTES_MAX {
            return Err(format!("has more than {BYTES_MAX} bytes"));
        }
        let text = pem::characters(pem.bytes());
        let chain = pem::certificates(&text).map_err(|error| error.to_string())?;
        chain.iter().try_for_each(|der| parse(der).map(drop))?;
        let leaf = Self::of(pem)?;
        let key = pem::private_key(&text).map_err(|error| match error {
            PemError::NoKey => "has no unencrypted private key in PEM format".to_owned(),
            other => other.to_string(),
        })?;
        CertifiedKey::from_der(chain, key, &weft_identity::provider()).map_err(|it| match it {
            rustls::Error::InconsistentKeys(_) => {
                "has a key that does not belong to its first certificate".to_owned()
            }
            rustls::Error::General(_) => format!(
                "has a key that cannot be used ({}); use RSA with 2048 to 4096 bits, Ed25519, \
                 or ECDSA P-256 or P-384 with a named curve and its public part",
                parse(&leaf.der).map(|it| kind_of_key(&it)).unwrap_or_default()
            ),
            other => format!("cannot be used: {other}"),
        })?;
        leaf.for_host(host)
    }

    pub(crate) fn for_host(self, host: &str) -> Result<Self, String> {
        let wildcard = host.split_once('.').map(|(_, parent)| format!("*.{parent}"));
        if self.names.is_empty() {
            return Err("has a certificate without subject alternative names".to_owned());
        }
        if !self.names.iter().any(|name| name == host || Some(name) == wildcard.as_ref()) {
            return Err(format!("is valid only for {}", escape(&self.names.join(", "), 200)));
        }
        Ok(self)
    }
}

fn parse(der: &[u8]) -> Result<X509Certificate<'_>, String> {
    let parsed = parse_x509_certificate(der).map(|(_, parsed)| parsed);
    parsed.map_err(|error| format!("has a damaged certificate: {error}"))
}

fn kind_of_key(certificate: &X509Certificate<'_>) -> String {
    let key = certificate.public_key();
    match (key.parsed(), key.algorithm.algorithm.to_id_string().as_str()) {
        (Ok(PublicKey::RSA(key)), _) => format!("RSA with {} bits", key.key_size()),
        // The size is rounded up to whole bytes.
        (Ok(PublicKey::EC(key)), _) if key.key_size() == 528 => "ECDSA P-521".to_owned(),
        (Ok(PublicKey::EC(key)), _) => format!("ECDSA with {} bits", key.key_size()),
        (_, "1.2.840.113549.1.1.10") => "RSA-PSS".to_owned(),
        (_, other) => format!("algorithm {other}"),
    }
}

#[cfg(test)]
mod tests {
    use rcgen::{
        CertificateParams, CertifiedIssuer, DnType, ExtendedKeyUsagePurpose, KeyPair, date_time_ymd,
    };

    use super::*;

    /// In the year 2030.
    const NOW: Time = Time(1_900_000_000_000);

    fn params(name: &str, years: [i32; 2]) -> CertificateParams {
        let mut params = CertificateParams::new([name.to_owned()]).unwrap();
        params.distinguished_name.push(DnType::CommonName, name);
        [params.not_before, params.not_after] = years.map(|year| date_time_ymd(year, 1, 1));
        params
    }

    #[test]
    fn replacement_is_judged_as_clients_would() {
        let (key, valid, past) = (|| KeyPair::generate().unwrap(), [2029, 2031], [2020, 2021]);
        let root = CertifiedIssuer::self_signed(params("root", valid), key()).unwrap();
        let [issuer, stale] = [valid, past]
            .map(|years| CertifiedIssuer::signed_by(params("mid", years), key(), &root).unwrap());
        let leaf = |params: CertificateParams, chain: &str| {
            let key = key();
            let own = params.signed_by(&key, &issuer).unwrap().pem();
            let text =
                [own.trim(), chain.trim(), &key.serialize_pem()].concat().into_bytes().into();
            Leaf::serving(&text, "a.test").unwrap()
        };
        let (host, chain) = (|years| params("a.test", years), &issuer.pem());
        let (good, expired) = (leaf(host(valid), chain), leaf(host(past), chain));
        let mut for_clients = host(valid);
        for_clients.extended_key_usages.push(ExtendedKeyUsagePurpose::ClientAuth);
        assert_eq!(good.worse_than(&good, NOW), None);
        for (new, why) in [
            (leaf(host(past), chain), "expired on Fri, 01 Jan 2021"),
            (leaf(host([2040, 2041]), chain), "not valid before"),
            (leaf(host(valid), &stale.pem()), "intermediate certificate that expired"),
            (leaf(host(valid), ""), "lacks the certificate of its issuer"),
            (leaf(for_clients, chain), "not for servers"),
        ] {
            assert!(new.worse_than(&good, NOW).is_some_and(|it| it.contains(why)), "{why}");
            assert_eq!(new.worse_than(&expired, NOW), None);
        }
    }
}
