//! Answers a request: with a challenge, a redirect, the response of a task, or a refusal.

use std::{net::IpAddr, sync::Arc};

use http::{
    HeaderValue, Method, Request, Response, StatusCode, Version,
    header::{CONNECTION, CONTENT_TYPE, LOCATION, UPGRADE, WWW_AUTHENTICATE},
};
use hyper::{
    body::{Body as _, Incoming},
    upgrade::{self, OnUpgrade},
};
use hyper_util::rt::TokioIo;

use crate::{
    BoxError, access,
    activity::Activity,
    admission::Ticket,
    body::Answer,
    download::Download,
    headers::{self, Origin},
    journal,
    refusal::Refusal,
    shared::Shared,
    trail::Trail,
    tunnel,
    upload::Upload,
    upstream::{Failure, Lease},
};

/// Most tasks that are tried for one request.
const ATTEMPTS: usize = 8;
/// Tells a load balancer whether to use this node, with any host.
const HEALTH_PATH: &str = "/.well-known/weft/health";

/// What the requests of one connection have in common.
pub struct Proxy {
    pub shared: Arc<Shared>,
    pub activity: Arc<Activity>,
    origin: Origin,
    /// Whether a balancer has named the client in `origin`.
    is_passed_on: bool,
    _ticket: Ticket,
}

impl Proxy {
    pub fn new(shared: Arc<Shared>, origin: Origin, ticket: Ticket) -> Self {
        Self { shared, activity: Arc::default(), origin, is_passed_on: false, _ticket: ticket }
    }

    /// Returns whether the peer has yet to name its client with the PROXY protocol.
    pub fn is_from_balancer(&self) -> bool {
        !self.is_passed_on
            && self
                .shared
                .table
                .load()
                .balancers
                .iter()
                .any(|net| net.contains(&self.origin.address))
    }

    pub fn pass_for(&mut self, client: Option<IpAddr>) -> std::io::Result<()> {
        if let Some(client) = client {
            let secure = self.origin.secure;
            self.origin = Origin::new(client, if secure { 443 } else { 80 }, secure)
                .map_err(std::io::Error::other)?;
            self.is_passed_on = true;
        }
        Ok(())
    }

    /// Answers the health check of a balancer. Many ask for `/` at the node's address, or name no host.
    fn health(&self, request: &Request<Incoming>) -> Option<Response<Answer>> {
        let table = self.shared.table.load();
        let is_default_check = || {
            table
                .trusted_proxies
                .iter()
                .chain(&table.balancers)
                .any(|net| net.contains(&self.origin.address))
                && !request.headers().contains_key("x-forwarded-for")
                && headers::check(request).ok().is_none_or(|host| {
                    host.name.trim_matches(['[', ']']).parse::<IpAddr>().is_ok()
                        && table.find(&host.name, "/").is_err()
                })
        };
        let path = request.uri().path();
        (path == HEALTH_PATH || path == "/" && is_default_check()).then(|| match table.draining {
            true => text(StatusCode::SERVICE_UNAVAILABLE, "draining\n".to_owned()),
            false if self.shared.reach.is_cut_off(&table) => {
                text(StatusCode::SERVICE_UNAVAILABLE, "no task can be reached\n".to_owned())
            }
            false => text(StatusCode::OK, "ok\n".to_owned()),
        })
    }

    pub async fn answer(self: &Arc<Self>, request: Request<Incoming>) -> Response<Answer> {
        let _waiting = self.activity.wait_for_task();
        let (version, is_head) = (request.version(), request.method() == Method::HEAD);
        let line = journal::line(&request);
        let mut trail = Trail::new(&self.shared.journal, line, self.origin.address);
        let result = self.relay(request, &mut trail).await;
        let is_last = self.shared.ending.initialized()
            || result.as_ref().is_err_and(|refusal| refusal.ends_connection());
        let mut response = result.unwrap_or_else(refusal);
        match (trail.finish(Some(counted_status(&response))), response.body_mut()) {
            (Some(entry), Answer::Relayed { body, download, .. }) if !body.is_end_stream() => {
                let has_length = body.size_hint().exact().is_some();
                *download =
                    Some(Box::new(Download::new(Arc::clone(&self.shared), entry, has_length)));
            }
            (Some(entry), _) => self.shared.journal.add(entry),
            (None, _) => {}
        }
        if version == Version::HTTP_2 {
            // hyper leaves out the body only in HTTP/1.
            if is_head {
                *response.body_mut() = Answer::Own(None);
            }
        } else if is_last && response.status() != StatusCode::SWITCHING_PROTOCOLS {
            response.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
        }
        response
    }

    async fn relay(
        self: &Arc<Self>,
        mut request: Request<Incoming>,
        trail: &mut Trail<'_>,
    ) -> Result<Response<Answer>, Refusal> {
        if let Some(response) = self.health(&request) {
            return Ok(response);
        }
        // If this worked, nobody would notice that visitors can write the header of the protocol themselves.
        if self.is_from_balancer() {
            return Err(Refusal::NoClient);
        }
        let host = headers::check(&request)?;
        let forwarded = access::behind_proxy(
            &self.origin,
            request.headers(),
            &self.shared.table.load().trusted_proxies,
        );
        let origin = forwarded.as_ref().unwrap_or(&self.origin);
        if let Some(response) = self.own_answer(&host.name, &mut request, origin, trail)? {
            return Ok(response);
        }
        headers::for_task(&mut request, &host, origin).map_err(|_| Refusal::Path)?;
        let client = request.headers().contains_key(UPGRADE).then(|| upgrade::on(&mut request));
        // A stream of gRPC may be silent for hours.
        let patience =
            (request.version() != Version::HTTP_2).then_some(self.shared.limits.patience);
        let request = request.map(|body| Upload::new(body, patience));
        let (mut response, lease) = self.send(&host.name, request, trail).await?;
        if response.status() == StatusCode::SWITCHING_PROTOCOLS {
            let client = client.ok_or(Refusal::BadResponse)?;
            tokio::spawn(Arc::clone(self).join(client, upgrade::on(&mut response)));
            return Ok(response.map(|_| Answer::Own(None)));
        }
        headers::for_client(&mut response)?;
        let activity = Arc::clone(&self.activity);
        Ok(response.map(|body| Answer::Relayed {
            body,
            activity,
            waiting: None,
            download: None,
            _lease: lease,
        }))
    }

    fn own_answer(
        &self,
        host: &str,
        request: &mut Request<Incoming>,
        origin: &Origin,
        trail: &mut Trail<'_>,
    ) -> Result<Option<Response<Answer>>, Refusal> {
        let (table, uri) = (self.shared.table.load(), request.uri());
        if let Some(authorization) = table.challenge(uri.path()) {
            return Ok(Some(text(StatusCode::OK, authorization.clone())));
        }
        let target = table.find(host, uri.path())?;
        (trail.client, trail.route) = (origin.address, Some(Arc::clone(&target.counter)));
        trail.timeout = target.timeout;
        let moved = target.moved(uri);
        if moved.is_none() && (origin.secure || !target.redirect) {
            if let Some(guard) = &target.guard {
                access::admit(guard, origin, request.headers_mut())?;
            }
            return Ok(None);
        }
        let path = uri.path_and_query().map_or("/", |path| path.as_str().trim_start_matches('*'));
        let location = match self.shared.https_port {
            443 => format!("https://{host}{path}"),
            port => format!("https://{host}:{port}{path}"),
        };
        let response = Response::builder().status(StatusCode::PERMANENT_REDIRECT);
        response
            .header(LOCATION, moved.unwrap_or(location))
            .body(Answer::Own(None))
            .map(Some)
            .map_err(|_| Refusal::Path)
    }

    async fn send(
        &self,
        host: &str,
        mut request: Request<Upload>,
        trail: &mut Trail<'_>,
    ) -> Result<(Response<Incoming>, Lease), Refusal> {
        let mut tried = Vec::new();
        while tried.len() < ATTEMPTS {
            // The tasks may have been replaced during the last attempt.
            let task = self.shared.table.load().find(host, request.uri().path())?.pick(&tried);
            let Some((task, counter)) = task else { break };
            trail.try_task(counter);
            let address = task.address;
            let sent = request.body_mut().sent();
            let timeout = async {
                sent.await;
                trail.wait().await;
            };
            let result = tokio::select! {
                biased;
                result = task.send(request) => result,
                () = timeout => return Err(Refusal::Timeout),
            };
            match result {
                Ok(answered) => return Ok(answered),
                Err(Failure::Sent(refusal)) => return Err(refusal),
                Err(Failure::Unsent(unsent)) => request = *unsent,
            }
            tried.push(address);
        }
        Err(if tried.is_empty() { Refusal::NoTask } else { Refusal::Unreachable })
    }

    /// Owns `self`, so that the connection still counts as open.
    async fn join(self: Arc<Self>, client: OnUpgrade, task: OnUpgrade) -> Result<(), BoxError> {
        let (client, task) = (TokioIo::new(client.await?), TokioIo::new(task.await?));
        Ok(tunnel::join(client, task, self.shared.limits.patience).await?)
    }
}

/// gRPC answers 200 also for a call that fails. Faults of the server count as in `google.rpc.Code`.
fn counted_status(response: &Response<Answer>) -> StatusCode {
    match response.headers().get("grpc-status").map(HeaderValue::as_bytes) {
        Some(b"2" | b"13" | b"15") => StatusCode::INTERNAL_SERVER_ERROR,
        Some(b"14") => StatusCode::SERVICE_UNAVAILABLE,
        Some(b"4") => StatusCode::GATEWAY_TIMEOUT,
        _ => response.status(),
    }
}

fn refusal(why: Refusal) -> Response<Answer> {
    let mut response = text(why.status(), format!("{why}\n"));
    if why == Refusal::Password {
        let challenge = HeaderValue::from_static(r#"Basic realm="restricted", charset="UTF-8""#);
        response.headers_mut().insert(WWW_AUTHENTICATE, challenge);
    }
    response
}

fn text(status: StatusCode, text: String) -> Response<Answer> {
    let mut response = Response::new(Answer::Own(Some(text.into())));
    *response.status_mut() = status;
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("text/plain"));
    response
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_faults_of_a_grpc_server_count_as_errors() {
        for (code, expected) in [("0", 200), ("5", 200), ("13", 500), ("14", 503)] {
            let response = Response::builder().header("grpc-status", code).body(Answer::Own(None));
            assert_eq!(counted_status(&response.unwrap()), expected, "{code}");
        }
    }
}
