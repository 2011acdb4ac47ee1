//! TLS for plugins at an `https://` address.

use std::{io, path::PathBuf, sync::Arc};

use rustls::{
    ClientConfig, RootCertStore,
    pki_types::{CertificateDer, PrivateKeyDer, ServerName, pem::PemObject as _},
};
use serde::Deserialize;
use tokio::net::TcpStream;
use tokio_rustls::{TlsConnector, client::TlsStream};
use weft_image::registry::any_certificate;

/// `TLSConfig` in `NAME.json`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(super) struct Tls {
    insecure_skip_verify: bool,
    /// As in Docker, the plugin's certificate is not checked without it.
    #[serde(rename = "CAFile")]
    ca_file: PathBuf,
    cert_file: PathBuf,
    key_file: PathBuf,
}

impl Tls {
    pub(super) async fn connect(
        &self,
        host: &str,
        stream: TcpStream,
    ) -> io::Result<TlsStream<TcpStream>> {
        let name = ServerName::try_from(host.to_owned()).map_err(io::Error::other)?;
        TlsConnector::from(Arc::new(self.settings()?)).connect(name, stream).await
    }

    fn settings(&self) -> io::Result<ClientConfig> {
        let provider = Arc::new(rustls::crypto::ring::default_provider());
        let builder = ClientConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .map_err(io::Error::other)?;
        let unreadable = |path: &PathBuf, error: rustls::pki_types::pem::Error| {
            io::Error::other(format!("cannot read {}: {error}", path.display()))
        };
        let certificates = |path: &PathBuf| {
            let all = CertificateDer::pem_file_iter(path);
            all.and_then(Iterator::collect::<Result<Vec<_>, _>>).map_err(|it| unreadable(path, it))
        };
        let builder = if self.insecure_skip_verify || self.ca_file.as_os_str().is_empty() {
            builder.dangerous().with_custom_certificate_verifier(any_certificate())
        } else {
            let mut roots = RootCertStore::empty();
            roots.add_parsable_certificates(certificates(&self.ca_file)?);
            builder.with_root_certificates(roots)
        };
        if self.cert_file.as_os_str().is_empty() {
            return Ok(builder.with_no_client_auth());
        }
        let key = PrivateKeyDer::from_pem_file(&self.key_file);
        let key = key.map_err(|error| unreadable(&self.key_file, error))?;
        builder.with_client_auth_cert(certificates(&self.cert_file)?, key).map_err(io::Error::other)
    }
}
