//! Answers a request: with a challenge, a redirect, the response of a task, or a refusal.

use std::sync::Arc;

use http::{
    HeaderValue, Method, Request, Response, StatusCode, Uri, Version,
    header::{CONNECTION, CONTENT_TYPE, LOCATION, UPGRADE},
};
use hyper::{
    body::Incoming,
    upgrade::{self, OnUpgrade},
};
use hyper_util::rt::TokioIo;

use crate::{
    BoxError,
    activity::Activity,
    admission::Ticket,
    body::Answer,
    headers::{self, Origin},
    refusal::Refusal,
    shared::Shared,
    tunnel,
    upload::Upload,
    upstream::{Failure, Lease},
};

/// Most tasks that are tried for one request.
const ATTEMPTS: usize = 8;

/// What the requests of one connection have in common.
pub struct Proxy {
    pub shared: Arc<Shared>,
    pub activity: Arc<Activity>,
    origin: Origin,
    _ticket: Ticket,
}

impl Proxy {
    pub fn new(shared: Arc<Shared>, origin: Origin, ticket: Ticket) -> Self {
        Self { shared, activity: Arc::default(), origin, _ticket: ticket }
    }

    pub async fn answer(self: &Arc<Self>, request: Request<Incoming>) -> Response<Answer> {
        let _waiting = self.activity.wait_for_task();
        let (version, is_head) = (request.version(), request.method() == Method::HEAD);
        let result = self.relay(request).await;
        let is_last = self.shared.ending.initialized()
            || result.as_ref().is_err_and(|refusal| refusal.ends_connection());
        let mut response = result.unwrap_or_else(|why| text(why.status(), format!("{why}\n")));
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
    ) -> Result<Response<Answer>, Refusal> {
        let host = headers::check(&request)?;
        if let Some(response) = self.own_answer(&host.name, request.uri())? {
            return Ok(response);
        }
        headers::for_task(&mut request, &host, &self.origin).map_err(|_| Refusal::Path)?;
        let client = request.headers().contains_key(UPGRADE).then(|| upgrade::on(&mut request));
        // A stream of gRPC may be silent for hours.
        let patience =
            (request.version() != Version::HTTP_2).then_some(self.shared.limits.patience);
        let request = request.map(|body| Upload::new(body, patience));
        let (mut response, lease) = self.send(&host.name, request).await?;
        if response.status() == StatusCode::SWITCHING_PROTOCOLS {
            let client = client.ok_or(Refusal::BadResponse)?;
            tokio::spawn(Arc::clone(self).join(client, upgrade::on(&mut response)));
            return Ok(response.map(|_| Answer::Own(None)));
        }
        headers::for_client(&mut response)?;
        let activity = Arc::clone(&self.activity);
        Ok(response.map(|body| Answer::Relayed { body, activity, waiting: None, _lease: lease }))
    }

    fn own_answer(&self, host: &str, uri: &Uri) -> Result<Option<Response<Answer>>, Refusal> {
        let table = self.shared.table.load();
        if let Some(authorization) = table.challenge(uri.path()) {
            return Ok(Some(text(StatusCode::OK, authorization.clone())));
        }
        if self.origin.secure || !table.find(host, uri.path())?.redirect {
            return Ok(None);
        }
        let path = uri.path_and_query().map_or("/", |path| path.as_str().trim_start_matches('*'));
        let location = match self.shared.https_port {
            443 => format!("https://{host}{path}"),
            port => format!("https://{host}:{port}{path}"),
        };
        let response = Response::builder().status(StatusCode::PERMANENT_REDIRECT);
        response
            .header(LOCATION, location)
            .body(Answer::Own(None))
            .map(Some)
            .map_err(|_| Refusal::Path)
    }

    async fn send(
        &self,
        host: &str,
        mut request: Request<Upload>,
    ) -> Result<(Response<Incoming>, Lease), Refusal> {
        let mut tried = Vec::new();
        while tried.len() < ATTEMPTS {
            // The tasks may have been replaced during the last attempt.
            let task = self.shared.table.load().find(host, request.uri().path())?.pick(&tried);
            let Some(task) = task else { break };
            let address = task.address;
            match task.send(request).await {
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

fn text(status: StatusCode, text: String) -> Response<Answer> {
    let mut response = Response::new(Answer::Own(Some(text.into())));
    *response.status_mut() = status;
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("text/plain"));
    response
}
