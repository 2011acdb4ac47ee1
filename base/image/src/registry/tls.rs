//! TLS settings for each host, with the certificates of `/etc/docker/certs.d`.

use std::{
    fs, io,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use rustls::{
    CertificateError, ClientConfig, DigitallySignedStruct, OtherError, RootCertStore,
    SignatureScheme,
    client::{
        danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier},
        verify_server_cert_signed_by_trust_anchor, verify_server_name,
    },
    crypto::{verify_tls12_signature, verify_tls13_signature},
    pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime, pem::PemObject},
    server::ParsedCertificate,
};

use super::{
    Error,
    error::OldVersion,
    signature::{ALGORITHMS, provider},
};

/// Returns the certificate authorities that this machine trusts.
#[cfg(target_os = "linux")]
pub(super) fn system_roots() -> RootCertStore {
    let found = rustls_native_certs::load_native_certs();
    for error in &found.errors {
        tracing::warn!(%error, "cannot read a certificate authority of this machine");
    }
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(found.certs);
    roots
}

/// Only nodes connect to registries. Reading the keychain of macOS would need Apple's SDK to link.
#[cfg(not(target_os = "linux"))]
pub(super) fn system_roots() -> RootCertStore {
    RootCertStore::empty()
}

/// Returns the settings for one host. `directories` have its certificates by Docker's rules: `*.crt`
/// are authorities or the host's own certificate, `NAME.cert` with `NAME.key` identify this client.
/// `system` has the authorities of this machine; without them, the host's certificate is not checked.
pub(super) fn settings(
    directories: &[PathBuf],
    system: Option<&RootCertStore>,
) -> Result<ClientConfig, Error> {
    let builder = ClientConfig::builder_with_provider(Arc::new(provider()))
        .with_safe_default_protocol_versions()
        .map_err(|error| Error::Settings(error.to_string()))?;
    let mut own = HostCertificates::default();
    for directory in directories {
        own.read(directory)?;
    }
    let trust = if let Some(system) = system {
        let mut roots = system.clone();
        // Like Go, this skips a certificate of a bundle that it cannot parse.
        roots.add_parsable_certificates(own.authorities.iter().cloned());
        Trust::Checked { roots, listed: own.authorities }
    } else {
        Trust::Any
    };
    let builder = builder.dangerous().with_custom_certificate_verifier(Arc::new(trust));
    match own.client {
        None => Ok(builder.with_no_client_auth()),
        Some((path, chain, key)) => builder.with_client_auth_cert(chain, key).map_err(|error| {
            let path = path.display();
            Error::Settings(format!("{path}: the client certificate cannot be used: {error}"))
        }),
    }
}

/// Returns a verifier that accepts every server.
pub fn any_certificate() -> Arc<dyn ServerCertVerifier> {
    Arc::new(Trust::Any)
}

#[derive(Default)]
struct HostCertificates {
    authorities: Vec<CertificateDer<'static>>,
    client: Option<(PathBuf, Vec<CertificateDer<'static>>, PrivateKeyDer<'static>)>,
}

impl HostCertificates {
    fn read(&mut self, directory: &Path) -> Result<(), Error> {
        let entries = match fs::read_dir(directory) {
            Ok(entries) => entries,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
            Err(error) => return Err(unreadable(directory, error)),
        };
        let mut paths = entries
            .map(|entry| entry.map(|entry| entry.path()))
            .collect::<io::Result<Vec<PathBuf>>>()
            .map_err(|error| unreadable(directory, error))?;
        paths.sort();
        for path in paths {
            match path.extension().and_then(|extension| extension.to_str()) {
                Some("crt") => self.authorities.extend(certificates(&path)?),
                Some("cert") if self.client.is_none() => {
                    let key = path.with_extension("key");
                    let hint =
                        format!("If {} is an authority, rename it to ca.crt", path.display());
                    let pem = fs::read(&key)
                        .map_err(|error| unreadable(&key, format!("{error}. {hint}")))?;
                    // The parser's errors quote lines of the file.
                    let secret = PrivateKeyDer::from_pem_slice(&pem).map_err(|_| {
                        unreadable(&key, "expected a private key in PEM format, with its line breaks and no password")
                    })?;
                    self.client = Some((path.clone(), certificates(&path)?, secret));
                }
                _ => {}
            }
        }
        Ok(())
    }
}

fn certificates(path: &Path) -> Result<Vec<CertificateDer<'static>>, Error> {
    let pem = fs::read(path).map_err(|error| unreadable(path, error))?;
    // The parser's errors quote lines of the file, which may hold a key as well.
    let all: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(&pem).collect();
    all.map_err(|_| unreadable(path, "expected certificates in PEM format, with their line breaks"))
}

fn unreadable(path: &Path, error: impl std::fmt::Display) -> Error {
    Error::Settings(format!("cannot read {}: {error}", path.display()))
}

/// Certificates that a host may present.
#[derive(Debug)]
enum Trust {
    /// All, for hosts configured as insecure. A signature by a key that nobody vouches for proves
    /// nothing, so the handshake's is not checked, and any kind of key and certificate works.
    Any,
    /// Certificates that an authority has signed, and those in the host's directory.
    Checked { roots: RootCertStore, listed: Vec<CertificateDer<'static>> },
}

fn check_dates(certificate: &CertificateDer<'_>, now: UnixTime) -> Result<(), CertificateError> {
    let (_, parsed) = x509_parser::parse_x509_certificate(certificate)
        .map_err(|_| CertificateError::BadEncoding)?;
    let [not_before, not_after] =
        [parsed.validity().not_before, parsed.validity().not_after].map(|time| {
            let seconds = u64::try_from(time.timestamp()).unwrap_or(0);
            UnixTime::since_unix_epoch(Duration::from_secs(seconds))
        });
    if now < not_before {
        return Err(CertificateError::NotValidYetContext { time: now, not_before });
    }
    if now > not_after {
        return Err(CertificateError::ExpiredContext { time: now, not_after });
    }
    Ok(())
}

impl ServerCertVerifier for Trust {
    fn verify_server_cert(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        _: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        let Trust::Checked { roots, listed } = self else {
            return Ok(ServerCertVerified::assertion());
        };
        let parsed = ParsedCertificate::try_from(leaf).map_err(|error| {
            let version = x509_parser::parse_x509_certificate(leaf).map(|(_, c)| c.version().0 + 1);
            match version {
                Ok(old @ 1..=2) => {
                    CertificateError::Other(OtherError(Arc::new(OldVersion(old)))).into()
                }
                _ => error,
            }
        })?;
        // `openssl req -x509` marks a certificate as an authority, which no chain may end with.
        if listed.iter().any(|one| one.as_ref() == leaf.as_ref()) {
            check_dates(leaf, now)?;
        } else {
            verify_server_cert_signed_by_trust_anchor(
                &parsed,
                roots,
                intermediates,
                now,
                ALGORITHMS.all,
            )?;
        }
        verify_server_name(&parsed, name)?;
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        if matches!(self, Trust::Any) {
            return Ok(HandshakeSignatureValid::assertion());
        }
        verify_tls12_signature(message, certificate, signature, &ALGORITHMS)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        if matches!(self, Trust::Any) {
            return Ok(HandshakeSignatureValid::assertion());
        }
        verify_tls13_signature(message, certificate, signature, &ALGORITHMS)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        ALGORITHMS.supported_schemes()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_quote_nothing_of_a_file() {
        for (names, expected) in
            [(["a.crt", "b.crt"], "certificates"), (["a.cert", "a.key"], "key")]
        {
            let directory = tempfile::tempdir().unwrap();
            for name in names {
                let one_line = "-----BEGIN PRIVATE KEY----- AAAA -----END PRIVATE KEY-----\n";
                fs::write(directory.path().join(name), one_line).unwrap();
            }
            let error = settings(&[directory.path().into()], None).unwrap_err().to_string();
            assert!(error.contains(&format!("{expected} in PEM format")), "{error}");
            assert!(!error.contains("AAAA") && !error.contains("65, 65"), "{error}");
        }
    }
}
