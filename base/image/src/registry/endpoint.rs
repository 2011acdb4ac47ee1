//! Requests to one registry, with authorization, redirects and retries.

use std::{
    collections::HashMap,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use bytes::Bytes;
use futures::{FutureExt as _, future::BoxFuture};
use http::{
    HeaderMap, HeaderValue, Method, Request, Response, StatusCode, Uri, header, uri::Scheme,
};
use hyper::body::Incoming;
use tokio::{
    sync::{Mutex, OnceCell},
    time::Instant,
};

use super::{
    Error, Shared,
    challenge::{self, Challenge},
    rate_limit::RateLimit,
    transport::{Transport, full},
    url::{self, authority, is_https, origin},
};
use crate::auth::Credentials;

/// Maximum number of requests for one call: ten redirects, and some challenges.
const MAX_REQUESTS: usize = 14;
const MAX_ATTEMPTS: u32 = 6;
/// Attempts for a mirror, which has the registry behind it.
const MIRROR_ATTEMPTS: u32 = 2;
/// Maximum delay that a registry may ask for. Requests with a longer one fail.
const MAX_WAIT: Duration = Duration::from_secs(120);

/// A server, with the credentials and tokens of one caller.
pub(super) struct Endpoint {
    pub(super) host: String,
    pub(super) shared: Arc<Shared>,
    pub(super) transport: Transport,
    pub(super) credentials: Option<Credentials>,
    /// Tokens by origin and scope.
    pub(super) tokens: Mutex<HashMap<(String, String), Token>>,
    /// Secrets of all `Authorization` headers so far.
    pub(super) sent: parking_lot::Mutex<Vec<String>>,
    pub(super) root: OnceCell<Root>,
    scheme: OnceCell<Scheme>,
    /// Path before `/v2/`, which only mirrors have.
    prefix: String,
    attempts: u32,
    rate_limit: Arc<RateLimit>,
    /// Whether the server has answered before. Only then are connection errors retried.
    reached: AtomicBool,
    dead: AtomicBool,
}

/// An `Authorization` header, with the challenge that it answers.
#[derive(Clone)]
pub(super) struct Token {
    pub(super) header: HeaderValue,
    pub(super) challenge: Challenge,
    pub(super) renewal: Option<Instant>,
}

/// Response to `/v2/` without credentials.
pub(super) struct Root {
    /// URL that gave the response, after redirects.
    pub(super) uri: Uri,
    pub(super) challenge: Option<Challenge>,
}

/// A request that can be sent several times.
#[derive(Clone)]
pub(super) struct Call {
    pub(super) method: Method,
    /// Path on the server, or a complete URL.
    pub(super) target: String,
    pub(super) headers: HeaderMap,
    pub(super) body: Bytes,
    /// Scope that the token must have: `repository:NAME:pull`.
    pub(super) scope: String,
    /// Name of the object for errors.
    pub(super) what: String,
    /// Time that the response may take to begin, as a multiple of the usual timeout.
    pub(super) patience: u32,
}

impl Call {
    pub(super) fn new(method: Method, target: String, scope: &str, what: &str) -> Call {
        let (headers, body) = Default::default();
        let (scope, what) = (scope.to_owned(), what.to_owned());
        Call { method, target, headers, body, scope, what, patience: 1 }
    }

    pub(super) fn header(mut self, name: header::HeaderName, value: &str) -> Call {
        if let Ok(value) = HeaderValue::from_str(value) {
            self.headers.append(name, value);
        }
        self
    }

    /// Whether the status asks to send the same request elsewhere.
    fn is_redirected_by(&self, status: StatusCode) -> bool {
        match status.as_u16() {
            301..=303 => [Method::GET, Method::HEAD].contains(&self.method),
            307 | 308 => true,
            _ => false,
        }
    }
}

impl Endpoint {
    /// Without a scheme, HTTPS is used, or what an insecure registry supports.
    pub(super) fn new(
        shared: Arc<Shared>,
        host: &str,
        scheme: Option<Scheme>,
        credentials: Option<Credentials>,
    ) -> Endpoint {
        Endpoint {
            host: host.to_owned(),
            transport: Transport::new(shared.clone(), host),
            rate_limit: shared.rate_limit(host),
            shared,
            credentials,
            tokens: Mutex::default(),
            sent: parking_lot::Mutex::default(),
            root: OnceCell::new(),
            scheme: OnceCell::new_with(scheme),
            prefix: String::new(),
            attempts: MAX_ATTEMPTS,
            reached: AtomicBool::new(false),
            dead: AtomicBool::new(false),
        }
    }

    pub(super) fn mirror(shared: Arc<Shared>, address: &Uri) -> Endpoint {
        let mut mirror =
            Endpoint::new(shared, &authority(address), address.scheme().cloned(), None);
        address.path().trim_end_matches('/').clone_into(&mut mirror.prefix);
        mirror.attempts = MIRROR_ATTEMPTS;
        mirror
    }

    /// Whether a request to this server has failed for good.
    pub(super) fn is_dead(&self) -> bool {
        self.dead.load(Ordering::Relaxed)
    }

    /// Records that a request failed for good, before the next server is tried.
    pub(super) fn give_up(&self, error: &Error) {
        tracing::debug!(host = self.host, %error, "request failed");
        if !matches!(error, Error::NotFound { .. }) {
            self.dead.store(true, Ordering::Relaxed);
        }
    }

    /// Sends a request, and retries it after temporary errors. The response has the URL that gave
    /// it as an extension.
    pub(super) async fn send(&self, call: &Call) -> Result<Response<Incoming>, Error> {
        let mut attempt = 1;
        loop {
            match self.send_once(call).await {
                Err(error) if attempt < self.attempts && self.is_retryable(&error) => {
                    tracing::debug!(host = self.host, what = call.what, %error, "retrying the request");
                    self.back_off(&error, attempt).await;
                }
                result => return result,
            }
            attempt += 1;
        }
    }

    pub(super) fn is_retryable(&self, error: &Error) -> bool {
        error.is_retryable(self.reached.load(Ordering::Relaxed), MAX_WAIT)
    }

    /// Delays the next request after the failure of an attempt, counted from 1.
    pub(super) async fn back_off(&self, error: &Error, attempt: u32) {
        let delay = self.shared.settings.retry_delay * (1 << (attempt - 1));
        match error {
            Error::RateLimited { wait, .. } => self.rate_limit.pause(wait.unwrap_or(delay)),
            _ => tokio::time::sleep(delay).await,
        }
    }

    /// Sends a request, follows redirects and answers challenges. Waits while the registry limits
    /// requests. Each token is sent only to the server that asked for it.
    ///
    /// The future is boxed, because it is large and part of many others.
    pub(super) fn send_once<'a>(
        &'a self,
        call: &'a Call,
    ) -> BoxFuture<'a, Result<Response<Incoming>, Error>> {
        Box::pin(self.follow(call))
    }

    async fn follow(&self, call: &Call) -> Result<Response<Incoming>, Error> {
        self.rate_limit.wait().await;
        let mut uri = self.address(&call.target).await?;
        let mut answered = Vec::new();
        for _ in 0..MAX_REQUESTS {
            let token = self.token_for(&uri, call).await;
            let mut answer = self.exchange(call, &uri, token.clone()).await?;
            let status = answer.status();
            if status.is_success() {
                answer.extensions_mut().insert(uri);
                return Ok(answer);
            }
            if call.is_redirected_by(status) {
                uri = url::location(&uri, answer.headers())?;
                continue;
            }
            let mut challenge =
                challenge::best(answer.headers()).filter(|_| status == StatusCode::UNAUTHORIZED);
            // A token that has expired may get a 401 without a challenge, too.
            let is_stranger = token.is_none() || status == StatusCode::UNAUTHORIZED;
            if challenge.is_none() && is_stranger && self.is_home(&uri) {
                challenge = self.implied_challenge(status).await;
            }
            let challenge = challenge.filter(|_| !answered.contains(&origin(&uri)));
            match challenge {
                Some(challenge) if self.authorize(&challenge, call, &uri, token).await? => {
                    answered.push(origin(&uri));
                }
                _ => return Err(self.failure(answer, call, &uri).await),
            }
        }
        Err(Error::protocol(&self.host, "too many redirects"))
    }

    /// Sends a request, follows redirects, and returns the last URL and its response with any
    /// status. The login and the body go only to the first host, and never lose their encryption.
    pub(super) async fn follow_plainly(
        &self,
        call: &Call,
        login: Option<HeaderValue>,
    ) -> Result<(Uri, Response<Incoming>), Error> {
        let first = self.address(&call.target).await?;
        let mut uri = first.clone();
        for _ in 0..MAX_REQUESTS {
            let is_trusted = uri.host() == first.host() && (is_https(&uri) || !is_https(&first));
            if !is_trusted && !call.body.is_empty() {
                let reason = format!("the login is redirected to {}", origin(&uri));
                return Err(Error::protocol(&authority(&first), reason));
            }
            let answer = self.exchange(call, &uri, login.clone().filter(|_| is_trusted)).await?;
            if !call.is_redirected_by(answer.status()) {
                return Ok((uri, answer));
            }
            uri = url::location(&uri, answer.headers())?;
        }
        Err(Error::protocol(&authority(&first), "too many redirects"))
    }

    async fn exchange(
        &self,
        call: &Call,
        uri: &Uri,
        authorization: Option<HeaderValue>,
    ) -> Result<Response<Incoming>, Error> {
        let mut request = Request::new(full(call.body.clone()));
        *request.method_mut() = call.method.clone();
        *request.uri_mut() = uri.clone();
        *request.headers_mut() = call.headers.clone();
        request.headers_mut().extend(authorization.map(|value| (header::AUTHORIZATION, value)));
        if [Method::POST, Method::PUT].contains(&call.method) {
            // hyper sends no length for an empty body, and Google answers that with 411.
            request.headers_mut().insert(header::CONTENT_LENGTH, call.body.len().into());
        }
        let timeout = self.shared.settings.timeout * call.patience;
        let answer = self.transport.exchange(request, timeout, None).await?;
        self.reached.store(true, Ordering::Relaxed);
        Ok(answer)
    }

    /// Returns the URL of a path on this server.
    pub(super) async fn address(&self, target: &str) -> Result<Uri, Error> {
        let uri = if target.starts_with('/') {
            self.url(self.scheme.get_or_try_init(|| self.find_scheme().boxed()).await?, target)
        } else {
            target.parse().ok()
        };
        uri.ok_or_else(|| Error::protocol(&self.host, "invalid address"))
    }

    fn url(&self, scheme: &Scheme, path: &str) -> Option<Uri> {
        format!("{scheme}://{}{}{path}", self.host, self.prefix).parse().ok()
    }

    /// Returns HTTPS, or HTTP for an insecure registry that does not support it.
    async fn find_scheme(&self) -> Result<Scheme, Error> {
        if !self.transport.is_insecure().await {
            return Ok(Scheme::HTTPS);
        }
        let with_tls = match self.probe(&Scheme::HTTPS).await {
            Ok(_) => return Ok(Scheme::HTTPS),
            Err(error @ (Error::UnknownHost { .. } | Error::Settings(_))) => return Err(error),
            Err(error) => error,
        };
        match self.probe(&Scheme::HTTP).await {
            // Servers with TLS answer plain requests with 400, or not at all.
            Ok(StatusCode::BAD_REQUEST) | Err(_) if matches!(with_tls, Error::Tls { .. }) => {
                Err(with_tls)
            }
            plain => plain.map(|_| Scheme::HTTP),
        }
    }

    async fn probe(&self, scheme: &Scheme) -> Result<StatusCode, Error> {
        let invalid = || Error::Settings(format!("invalid host {:?}", self.host));
        let mut request = Request::new(full(Bytes::new()));
        *request.uri_mut() = self.url(scheme, "/v2/").ok_or_else(invalid)?;
        Ok(self.transport.exchange(request, self.shared.settings.timeout, None).await?.status())
    }

    pub(super) fn is_encrypted(&self) -> bool {
        self.scheme.get() != Some(&Scheme::HTTP)
    }

    pub(super) fn is_home(&self, uri: &Uri) -> bool {
        let home = self.scheme.get().and_then(|scheme| self.url(scheme, "/"));
        home.is_some_and(|home| origin(&home) == origin(uri))
    }
}
