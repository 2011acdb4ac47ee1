//! Relays calls of a worker's administrators to managers. The request is forwarded unchanged, under
//! the name of the corresponding method for workers.

use std::time::Duration;

use bytes::Bytes;
use futures::{StreamExt as _, stream::FuturesUnordered};
use http::{Request, Response, Uri, request::Parts};
use http_body_util::{BodyExt as _, Full, Limited};
use tonic::{Code, Status, body::Body};
use tower::{Service as _, ServiceExt as _};
use weft_identity::{HostPort, LiveIdentity, channel};
use weft_proto::convert::status::{ask_manager, hinted, is_no_quorum};

/// Maximum size of a request; they contain little more than names.
const REQUEST_MAX: usize = 64 << 10;
/// Timeout per manager; a manager without a leader answers after two seconds.
const MANAGER_TIMEOUT: Duration = Duration::from_millis(2500);
/// Time that the first manager has before the others are asked too.
const HEAD_START: Duration = Duration::from_millis(200);

/// Returns the first answer of a manager. All relayed methods only read, so several may run. A
/// manager reports a lost quorum only after it has waited for a leader, so one that has a leader
/// answers earlier.
pub(super) async fn ask(
    identity: &LiveIdentity,
    managers: &[String],
    method: &'static str,
    request: Request<Body>,
) -> Response<Body> {
    let (head, body) = request.into_parts();
    let body = match Limited::new(body, REQUEST_MAX).collect().await {
        Ok(body) => body.to_bytes(),
        Err(error) => return Status::invalid_argument(error.to_string()).into_http(),
    };
    let asking = managers.iter().enumerate().map(|(place, manager)| {
        let asked = ask_one(identity, manager, method, &head, body.clone());
        async move {
            if place > 0 {
                tokio::time::sleep(HEAD_START).await;
            }
            (manager, tokio::time::timeout(MANAGER_TIMEOUT, asked).await)
        }
    });
    let mut asking: FuturesUnordered<_> = asking.collect();
    let (mut refused, mut last_resort) = (Vec::new(), None);
    // A former manager says at once that it is none.
    let is_precondition = |response: &Response<Body>| {
        let status = Status::from_header_map(response.headers());
        status.is_some_and(|status| status.code() == Code::FailedPrecondition)
    };
    while let Some((manager, answer)) = asking.next().await {
        match answer {
            Ok(Ok(response)) if is_precondition(&response) => last_resort = Some(response),
            Ok(Ok(response)) => return response,
            Ok(Err(why)) => refused.push((manager, why)),
            Err(_) => {}
        }
    }
    last_resort.unwrap_or_else(|| no_answer(managers, &refused).into_http())
}

/// Why a manager did not answer.
enum Refused {
    /// The manager is unreachable or cannot answer now.
    Unavailable(String),
    /// The manager's release does not have the method.
    Outdated,
}

async fn ask_one(
    identity: &LiveIdentity,
    manager: &str,
    method: &'static str,
    head: &Parts,
    body: Bytes,
) -> Result<Response<Body>, Refused> {
    let unavailable =
        |why: &dyn std::error::Error| Refused::Unavailable(weft_model::error::chain(why));
    let address: HostPort = manager.parse().map_err(|error| unavailable(&error))?;
    let mut request = Request::new(Body::new(Full::new(body)));
    *request.method_mut() = head.method.clone();
    *request.uri_mut() = Uri::from_static(method);
    *request.headers_mut() = head.headers.clone();
    let mut channel = channel(identity, &address);
    let ready = channel.ready().await.map_err(|error| unavailable(&error))?;
    let response = ready.call(request).await.map_err(|error| unavailable(&error))?;
    match Status::from_header_map(response.headers()) {
        Some(status) if status.code() == Code::Unavailable && !is_no_quorum(&status) => {
            Err(Refused::Unavailable(status.message().to_owned()))
        }
        Some(status) if status.code() == Code::Unimplemented => Err(Refused::Outdated),
        Some(_) | None => Ok(response),
    }
}

fn no_answer(managers: &[String], refused: &[(&String, Refused)]) -> Status {
    let outdated = refused.iter().find(|(_, why)| matches!(why, Refused::Outdated));
    if let Some((manager, _)) = outdated {
        let more = format!("manager {manager} runs a version that is too old to answer");
        return ask_manager(Code::FailedPrecondition, &more, &format!("manager {manager}"));
    }
    let whys = managers.iter().map(|manager| {
        let why = refused.iter().find(|(asked, _)| *asked == manager);
        match why {
            Some((_, Refused::Unavailable(why))) => format!("{manager}: {why}"),
            Some((_, Refused::Outdated)) | None => format!("{manager}: no answer"),
        }
    });
    let message = format!("no manager answers this node: {}", whys.collect::<Vec<_>>().join("; "));
    let hint = "run `weft doctor` to diagnose the connection";
    hinted(Code::Unavailable, message, Some(hint))
}
