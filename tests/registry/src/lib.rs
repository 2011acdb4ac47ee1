//! An image registry in memory for tests, with the faults and quirks of real ones as [`Rules`].
#![forbid(unsafe_code)]
#![allow(clippy::unwrap_used)]

mod blobs;
mod login;
mod routes;
mod rules;
mod tls;

use std::{
    collections::{HashMap, HashSet},
    convert::Infallible,
    io,
    net::SocketAddr,
    sync::{Arc, Mutex, MutexGuard},
};

use bytes::Bytes;
use http::{HeaderMap, HeaderName, Method, Response, StatusCode};
use http_body_util::{BodyExt, Full, combinators::BoxBody};
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use tokio::{net::TcpListener, task::JoinSet};
use tokio_rustls::TlsAcceptor;
use weft_image::{
    digest::Digest,
    manifest::{Descriptor, OCI_CONFIG, OCI_LAYER, OCI_MANIFEST},
    name::ImageName,
};

pub use rules::{Login, Quirk, Rules};
pub use tls::{certificate_for, self_signed};

pub const USER: &str = "ann";
pub const PASSWORD: &str = "s3cret: ü";
pub const IDENTITY: &str = "identity+token/1";

#[derive(Debug, Clone)]
pub struct Seen {
    pub method: Method,
    pub path: String,
    pub headers: HeaderMap,
}

impl Seen {
    pub fn header(&self, name: HeaderName) -> Option<&str> {
        self.headers.get(name)?.to_str().ok()
    }
}

#[derive(Default)]
pub struct State {
    pub rules: Rules,
    pub seen: Vec<Seen>,
    pub blobs: HashMap<Digest, Bytes>,
    /// Repositories with their blobs.
    pub links: HashSet<(String, Digest)>,
    /// Media types and contents by repository and tag or digest.
    pub manifests: HashMap<(String, String), (String, Bytes)>,
    uploads: HashMap<String, Vec<u8>>,
    tokens: HashMap<String, String>,
}

impl State {
    /// Ends the rights of all tokens that were issued so far.
    pub fn expire_tokens(&mut self) {
        self.tokens.values_mut().for_each(String::clear);
    }

    fn put_manifest(&mut self, repository: &str, tag: &str, kind: &str, bytes: Bytes) -> Digest {
        let digest = Digest::of(&bytes);
        for reference in [tag.to_owned(), digest.to_string()] {
            let key = (repository.to_owned(), reference);
            self.manifests.insert(key, (kind.to_owned(), bytes.clone()));
        }
        digest
    }
}

pub struct Server {
    pub address: SocketAddr,
    state: Arc<Mutex<State>>,
    /// Stops the server when it is dropped.
    _task: JoinSet<()>,
}

type Answer = Response<BoxBody<Bytes, io::Error>>;

impl Server {
    /// Starts a server on a free port of the loopback interface.
    pub async fn start(rules: Rules) -> Server {
        Server::on(std::net::TcpListener::bind("127.0.0.1:0").unwrap(), rules)
    }

    /// Starts a server in the current runtime. The socket may be of another network namespace.
    pub fn on(listener: std::net::TcpListener, rules: Rules) -> Server {
        listener.set_nonblocking(true).unwrap();
        let listener = TcpListener::from_std(listener).unwrap();
        let address = listener.local_addr().unwrap();
        let tls = rules.tls.clone().map(TlsAcceptor::from);
        let state = Arc::new(Mutex::new(State { rules, ..State::default() }));
        let (mut task, shared) = (JoinSet::new(), state.clone());
        task.spawn(async move {
            let mut connections = JoinSet::new();
            while let Ok((stream, _)) = listener.accept().await {
                // A head and a body in two packets would wait for a delayed acknowledgement.
                let _ = stream.set_nodelay(true);
                let (state, tls) = (shared.clone(), tls.clone());
                connections.spawn(async move {
                    let service = service_fn(move |request| {
                        let state = state.clone();
                        async move { Ok::<_, Infallible>(routes::answer(&state, request).await) }
                    });
                    let http = hyper::server::conn::http1::Builder::new();
                    // Some tests break connections on purpose.
                    let _ = match tls {
                        None => http.serve_connection(TokioIo::new(stream), service).await,
                        Some(tls) => match tls.accept(stream).await {
                            Ok(stream) => {
                                http.serve_connection(TokioIo::new(stream), service).await
                            }
                            Err(_) => return,
                        },
                    };
                });
            }
        });
        Server { address, state, _task: task }
    }

    pub fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap()
    }

    pub fn name(&self, rest: &str) -> ImageName {
        format!("{}/{rest}", self.address).parse().unwrap()
    }

    /// Counts the requests with this method and a path that contains `part`.
    pub fn count(&self, method: Method, part: &str) -> usize {
        let state = self.state();
        state.seen.iter().filter(|seen| seen.method == method && seen.path.contains(part)).count()
    }

    /// Stores an image with these layers and returns the digest of its manifest.
    pub fn add_image(&self, name: &str, tars: &[Vec<u8>]) -> Digest {
        let diff_ids: Vec<_> = tars.iter().map(|tar| Digest::of(tar)).collect();
        let config = serde_json::json!({
            "architecture": weft_image::platform::Platform::host().architecture,
            "os": "linux",
            "config": { "Cmd": ["sleep", "1000000"], "Env": ["PATH=/bin"] },
            "rootfs": { "type": "layers", "diff_ids": diff_ids },
        });
        let config = self.add_blob(name, OCI_CONFIG, config.to_string().into_bytes());
        let layers: Vec<_> = tars
            .iter()
            .map(|tar| self.add_blob(name, &format!("{OCI_LAYER}+gzip"), gzip(tar)))
            .collect();
        let manifest = serde_json::json!({
            "schemaVersion": 2, "mediaType": OCI_MANIFEST, "config": config, "layers": layers,
        });
        self.add_manifest(name, OCI_MANIFEST, manifest.to_string())
    }

    pub fn add_blob(&self, name: &str, media_type: &str, bytes: Vec<u8>) -> Descriptor {
        let (digest, size) = (Digest::of(&bytes), bytes.len() as u64);
        let repository = name.split(':').next().unwrap().to_owned();
        let mut state = self.state();
        state.blobs.insert(digest, bytes.into());
        state.links.insert((repository, digest));
        Descriptor::new(media_type, digest, size)
    }

    pub fn add_manifest(&self, name: &str, media_type: &str, text: impl Into<Bytes>) -> Digest {
        let (repository, tag) = name.split_once(':').unwrap();
        self.state().put_manifest(repository, tag, media_type, text.into())
    }
}

pub fn gzip(bytes: &[u8]) -> Vec<u8> {
    let mut out = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
    io::Write::write_all(&mut out, bytes).unwrap();
    out.finish().unwrap()
}

/// Returns an archive of regular files.
pub fn tar(files: &[(&str, &[u8])]) -> Vec<u8> {
    let mut archive = Vec::new();
    for (name, content) in files {
        archive.extend(weft_image::tar::write_header(name, content.len() as u64));
        archive.extend_from_slice(content);
        archive.resize(archive.len().next_multiple_of(512), 0);
    }
    archive.resize(archive.len() + 1024, 0);
    archive
}

fn plain(status: StatusCode, headers: &[(&str, &str)], body: impl Into<Bytes>) -> Answer {
    let mut answer = Response::builder().status(status);
    for (name, value) in headers {
        answer = answer.header(*name, *value);
    }
    answer.body(Full::new(body.into()).map_err(|never| match never {}).boxed()).unwrap()
}

fn refuse(status: StatusCode, code: &str, headers: &[(&str, &str)]) -> Answer {
    let body =
        serde_json::json!({ "errors": [{ "code": code, "message": format!("{code} \x1b[31m") }] });
    plain(status, headers, body.to_string())
}

/// Decodes the fields of a form or a query.
fn fields(form: &str) -> Vec<(String, String)> {
    let pairs = form.split('&').filter_map(|field| field.split_once('='));
    pairs.map(|(name, value)| (name.to_owned(), unescape(value))).collect()
}

fn unescape(text: &str) -> String {
    let mut bytes = Vec::new();
    let mut parts = text.split('%');
    bytes.extend(parts.next().unwrap().bytes());
    for part in parts {
        bytes.push(u8::from_str_radix(&part[..2], 16).unwrap());
        bytes.extend(part[2..].bytes());
    }
    String::from_utf8(bytes).unwrap()
}
