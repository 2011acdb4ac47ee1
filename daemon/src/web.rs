//! `--web-addr`: a read-only page with the topology, health and traffic of the cluster.

use std::net::{IpAddr, SocketAddr};

use bytes::Bytes;
use http::{HeaderValue, StatusCode, header, request::Parts, uri::Authority};
use serde_json::json;
use tokio::{sync::Mutex, time::Instant};
use weft_client::Client;
use weft_operations::overview::{INTERVAL, Sampler};
use weft_proto::convert::status::hint_of;

use crate::pages::{Page, Site, content, plain};

const POLICY: &str = "default-src 'self'; img-src data:; base-uri 'none'; frame-ancestors 'none'";

pub struct Web {
    client: Client,
    address: SocketAddr,
    /// All visitors share the samples, so that their number does not load the cluster.
    samples: Mutex<(Sampler, Option<(Instant, Bytes)>)>,
}

impl Web {
    pub fn new(client: Client, address: SocketAddr) -> Self {
        Self { client, address, samples: Mutex::default() }
    }

    async fn overview(&self) -> Bytes {
        let (sampler, last) = &mut *self.samples.lock().await;
        if let Some((_, json)) = last.as_ref().filter(|(at, _)| at.elapsed() < INTERVAL / 2) {
            return json.clone();
        }
        let json = match sampler.sample(&self.client).await {
            Ok(overview) => json!(overview),
            Err(status) => json!({"error": {"text": status.message(), "hint": hint_of(&status)}}),
        };
        last.insert((Instant::now(), json.to_string().into())).1.clone()
    }
}

impl Site for Web {
    async fn get(&self, request: &Parts) -> Page {
        // Any web site can point its own name at the loopback address (DNS rebinding).
        if self.address.ip().is_loopback() && !has_local_host(request) {
            return plain(
                StatusCode::FORBIDDEN,
                "open this page as localhost or by its IP address\n",
            );
        }
        let mut page = match request.uri.path() {
            "/" => content("text/html; charset=utf-8", include_str!("web/index.html")),
            "/page.css" => content("text/css", include_str!("web/page.css")),
            "/page.js" => content("text/javascript; charset=utf-8", include_str!("web/page.js")),
            "/overview.json" => content("application/json", self.overview().await),
            _ => plain(StatusCode::NOT_FOUND, "the page is at /\n"),
        };
        for (name, value) in [
            (header::CONTENT_SECURITY_POLICY, POLICY),
            (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
            (header::CACHE_CONTROL, "no-store"),
        ] {
            page.headers_mut().insert(name, HeaderValue::from_static(value));
        }
        page
    }
}

fn has_local_host(request: &Parts) -> bool {
    let authority =
        request.headers.get(header::HOST).and_then(|it| Authority::try_from(it.as_bytes()).ok());
    authority.is_some_and(|authority| {
        let host = authority.host().trim_matches(['[', ']']);
        host.eq_ignore_ascii_case("localhost") || host.parse::<IpAddr>().is_ok()
    })
}
