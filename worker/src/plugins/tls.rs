//! TLS for plugins at an `https://` address.

use std::{
    io,
    path::{Path, PathBuf},
    sync::Arc,
};

use rustls::{ClientConfig, RootCertStore, pki_types::ServerName};
use serde::Deserialize;
use tokio::net::TcpStream;
use tokio_rustls::{TlsConnector, client::TlsStream};
use weft_identity::pem::{self, PemError};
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
        let provider = weft_identity::provider();
        let builder = ClientConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .map_err(io::Error::other)?;
        let builder = if self.insecure_skip_verify || self.ca_file.as_os_str().is_empty() {
            builder.dangerous().with_custom_certificate_verifier(any_certificate())
        } else {
            let mut roots = RootCertStore::empty();
            roots.add_parsable_certificates(read(&self.ca_file, pem::certificates)?);
            builder.with_root_certificates(roots)
        };
        if self.cert_file.as_os_str().is_empty() {
            return Ok(builder.with_no_client_auth());
        }
        let key = read(&self.key_file, pem::private_key)?;
        builder
            .with_client_auth_cert(read(&self.cert_file, pem::certificates)?, key)
            .map_err(io::Error::other)
    }
}

fn read<T>(path: &Path, parse: fn(&str) -> Result<T, PemError>) -> io::Result<T> {
    let parsed = std::fs::read(path)
        .and_then(|bytes| parse(&weft_os::text::decode(&bytes)?).map_err(io::Error::other));
    parsed.map_err(|error| io::Error::other(format!("cannot read {}: {error}", path.display())))
}
