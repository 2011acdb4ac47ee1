//! The connection to an ACME server.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use bytes::Bytes;
use futures::future::BoxFuture;
use http::{Request, StatusCode, Uri};
use http_body_util::{BodyExt as _, Limited};
use hyper_rustls::{HttpsConnector, HttpsConnectorBuilder};
use hyper_util::{
    client::legacy::{Client, connect::HttpConnector},
    rt::TokioExecutor,
};
use instant_acme::{BodyWrapper, BytesResponse, Error, HttpClient};
use rustls::RootCertStore;
use tower::BoxError;
use weft_http::retry_after;
use weft_model::{
    object::ClusterSpec,
    spec::{Field, Invalid},
};

const ANSWER_WITHIN: Duration = Duration::from_secs(30);
/// Maximum size of an answer, and of the trusted certificates.
const BYTES_MAX: usize = 256 * 1024;

/// Validates the settings that name the server.
pub(crate) fn check_settings(spec: &ClusterSpec) -> Result<(), Invalid> {
    if let Some(url) = &spec.acme_directory
        && !url.parse::<Uri>().is_ok_and(|it| it.scheme_str() == Some("https"))
    {
        return Err(Invalid::new(Field::AcmeDirectory, url, "must be a URL with https://")
            .hint("an empty value selects Let's Encrypt"));
    }
    let reason = match &spec.acme_ca {
        // Clients with read-only access can see the setting.
        Some(pem) if pem.contains("PRIVATE KEY") => "contains a private key",
        Some(pem) if pem.len() > BYTES_MAX => "is larger than 256 KiB",
        Some(pem) if roots(pem).is_empty() => "has no certificate in PEM format",
        Some(_) | None => return Ok(()),
    };
    Err(Invalid::new(Field::AcmeCa, "", reason).hint("give the root certificate of the server"))
}

fn roots(pem: &str) -> RootCertStore {
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(weft_identity::pem::readable_certificates(pem));
    roots
}

/// An answer with 5xx, which the library would try to read as a good one.
#[derive(Debug, thiserror::Error)]
#[error("{0}{1}")]
pub(crate) struct Unavailable(StatusCode, String);

#[derive(Clone)]
pub(crate) struct Authority {
    client: Client<HttpsConnector<HttpConnector>, BodyWrapper<Bytes>>,
    /// Seconds of [`Self::pause`]. The library's errors do not have the header.
    pause: Arc<AtomicU64>,
}

impl Authority {
    /// Trusts the certificates in `pem` and those of the host.
    pub(crate) async fn new(pem: &str) -> Result<Self, String> {
        let mut roots = roots(pem);
        let native = weft_proto::task::spawn_blocking(rustls_native_certs::load_native_certs).await;
        roots.add_parsable_certificates(native.into_iter().flat_map(|found| found.certs));
        if roots.is_empty() {
            return Err("the leader trusts no authority; install the package ca-certificates on \
                        the managers"
                .to_owned());
        }
        let tls = super::tls_client().with_root_certificates(roots).with_no_client_auth();
        let connector = HttpsConnectorBuilder::new().with_tls_config(tls).https_only();
        let client = Client::builder(TokioExecutor::new()).build(connector.enable_http1().build());
        Ok(Self { client, pause: Arc::default() })
    }

    /// Returns the time that the server has asked to wait because of a limit; zero if it has not.
    pub(crate) fn pause(&self) -> Duration {
        Duration::from_secs(self.pause.load(Ordering::Relaxed))
    }

    async fn send(self, request: Request<BodyWrapper<Bytes>>) -> Result<BytesResponse, BoxError> {
        let (parts, body) = self.client.request(request).await?.into_parts();
        let pause = match parts.status {
            StatusCode::TOO_MANY_REQUESTS => {
                retry_after(&parts.headers).or(Some(weft_model::acme::HOUR))
            }
            StatusCode::SERVICE_UNAVAILABLE => retry_after(&parts.headers),
            _ => None,
        };
        if let Some(pause) = pause {
            self.pause.store(pause.as_secs().max(1), Ordering::Relaxed);
        }
        let body = Limited::new(body, BYTES_MAX).collect().await?.to_bytes();
        if parts.status.is_server_error() {
            let problem = serde_json::from_slice::<serde_json::Value>(&body).unwrap_or_default();
            let detail = problem["detail"].as_str().map(|text| format!(": {text}"));
            return Err(Unavailable(parts.status, detail.unwrap_or_default()).into());
        }
        Ok(BytesResponse { parts, body: Box::new(body) })
    }
}

impl HttpClient for Authority {
    fn request(
        &self,
        request: Request<BodyWrapper<Bytes>>,
    ) -> BoxFuture<'static, Result<BytesResponse, Error>> {
        let answer = tokio::time::timeout(ANSWER_WITHIN, self.clone().send(request));
        Box::pin(async { answer.await.unwrap_or(Err("timed out".into())).map_err(Error::Other) })
    }
}
