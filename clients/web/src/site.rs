//! The requests of the page, and who may make them.

use std::net::{IpAddr, SocketAddr};

use bytes::Bytes;
use hyper::http::{HeaderValue, StatusCode, header, request::Parts, uri::Authority};
use nix::unistd::Uid;
use serde_json::json;
use tokio::{net::TcpStream, sync::Mutex, time::Instant};
use weft_client::Client;
use weft_operations::overview::{INTERVAL, Sampler};
use weft_proto::convert::status::hint_of;

use crate::{
    address::Address,
    http::{Page, Site, content, plain, streamed},
    logs, owner, pages,
    source::Source,
};

const POLICY: &str = "default-src 'self'; img-src data:; base-uri 'none'; frame-ancestors 'none'";
const SCRIPT: &str = "text/javascript; charset=utf-8";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Audience {
    /// Whoever reaches the port. Logs are not shown.
    Anyone,
    /// Only the user of this process, and root.
    Owner,
}

pub struct Web {
    source: Source,
    address: SocketAddr,
    audience: Audience,
    /// The start of all paths, if that takes the place of the check of the user.
    secret: String,
    samples: Mutex<(Sampler, Option<(Instant, Bytes)>)>,
}

impl Web {
    pub fn new(client: Client, address: SocketAddr, audience: Audience) -> Self {
        Self {
            source: Source::new(client),
            address,
            audience,
            secret: String::new(),
            samples: Mutex::default(),
        }
    }

    /// Serves the page to whoever knows `secret`, at `/SECRET/`. An empty one changes nothing.
    #[must_use]
    pub fn behind(self, secret: String) -> Self {
        Self { secret, ..self }
    }

    async fn view(&self, address: &Address) -> Page {
        let json = match self.source.snapshot().await.as_deref() {
            Some(Ok(snapshot)) => {
                let shows_logs = self.audience == Audience::Owner;
                json!(pages::build(&self.source, snapshot, address, shows_logs).await)
            }
            Some(Err(problem)) => json!({"error": problem}),
            None => json!({"loading": true}),
        };
        content("application/json", json.to_string())
    }

    /// Returns what `weft top` shows, for scripts.
    async fn overview(&self) -> Bytes {
        let (sampler, last) = &mut *self.samples.lock().await;
        if let Some((_, json)) = last.as_ref().filter(|(at, _)| at.elapsed() < INTERVAL / 2) {
            return json.clone();
        }
        let json = match sampler.sample(&self.source.client()).await {
            Ok(overview) => json!(overview),
            Err(status) => json!({"error": {"text": status.message(), "hint": hint_of(&status)}}),
        };
        last.insert((Instant::now(), json.to_string().into())).1.clone()
    }
}

impl Site for Web {
    fn admits(&self, stream: &TcpStream) -> bool {
        let is_own = |user: Uid| user.is_root() || user == Uid::effective();
        self.audience == Audience::Anyone
            || !self.secret.is_empty()
            || owner::of_peer(stream).map(Uid::from).is_some_and(is_own)
    }

    async fn get(&self, request: &Parts) -> Page {
        // Any web site can point its own name at the loopback address (DNS rebinding).
        if self.address.ip().is_loopback() && !has_local_host(request) {
            return plain(
                StatusCode::FORBIDDEN,
                "open this page as localhost or by its IP address\n",
            );
        }
        let Some(path) = request.uri.path().trim_start_matches('/').strip_prefix(&self.secret)
        else {
            return plain(StatusCode::FORBIDDEN, "open the address that weft ui has printed\n");
        };
        let path = path.trim_start_matches('/');
        let mut page = match path.split_once('/').unwrap_or((path, "")) {
            ("", "") => content("text/html; charset=utf-8", include_str!("assets/index.html")),
            ("page.css", "") => content("text/css", include_str!("assets/page.css")),
            ("page.js", "") => content(SCRIPT, include_str!("assets/page.js")),
            ("blocks.js", "") => content(SCRIPT, include_str!("assets/blocks.js")),
            ("log.js", "") => content(SCRIPT, include_str!("assets/log.js")),
            ("overview.json", "") => content("application/json", self.overview().await),
            ("view", page) => {
                self.view(&Address::parse(page, request.uri.query().unwrap_or(""))).await
            }
            ("log", id) if self.audience == Audience::Owner => {
                streamed("application/x-ndjson", logs::follow(self.source.client(), id.to_owned()))
            }
            ("log", _) => plain(StatusCode::FORBIDDEN, "only weft ui shows logs\n"),
            _ => plain(StatusCode::NOT_FOUND, "the page is at /\n"),
        };
        for (name, value) in [
            (header::CONTENT_SECURITY_POLICY, POLICY),
            (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
            (header::HeaderName::from_static("cross-origin-resource-policy"), "same-origin"),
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
