//! Forwarding of calls to the leader and to other nodes. Requests are forwarded unchanged, with a
//! header that has their origin.

use std::{
    pin::Pin,
    task::{Context, Poll},
};

use bytes::Bytes;
use futures::TryStreamExt as _;
use http::{HeaderMap, HeaderValue, Request, Response};
use http_body::{Body as HttpBody, Frame};
use http_body_util::{BodyStream, StreamBody};
use tonic::{Code, Status, body::Body};
use tower::{Service as _, ServiceExt as _};
use weft_identity::{address::HostPortError, connect_error};
use weft_model::{Node, error::chain};
use weft_proto::convert::status::{RETRY, hinted, outcome_unknown};

use super::Origin;
use crate::{
    shared::{Core, Reserved, Stream, no_leader},
    store::Peer,
};

/// Header with the origin of a forwarded call. It is trusted only from managers, and removed from
/// all other requests.
const ORIGIN: &str = "weft-origin";

/// Removes the origin header of a request, and returns it.
pub(super) fn take_origin(headers: &mut HeaderMap) -> Option<HeaderValue> {
    headers.remove(ORIGIN)
}

/// Parses the origin header of a manager.
///
/// # Errors
/// The header cannot be parsed. Ignoring it would give the call the rights of the manager.
pub(super) fn parse_origin(note: &HeaderValue) -> Result<Origin, Status> {
    serde_json::from_slice(note.as_bytes()).map_err(|error| {
        let message = format!("failed to parse the origin of the forwarded call: {error}");
        hinted(Code::PermissionDenied, message, Some("upgrade Weft on this manager"))
    })
}

fn origin_header(origin: &Origin) -> Result<HeaderValue, Status> {
    let text =
        serde_json::to_string(origin).map_err(|error| Status::internal(error.to_string()))?;
    HeaderValue::from_str(&text).map_err(|error| Status::internal(error.to_string()))
}

/// The leader, from this manager's point of view.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Leader {
    Own,
    Other(Peer),
}

/// Waits for a leader, at most `leader_wait`.
pub(super) async fn leader(core: &Core) -> Result<Leader, Status> {
    if core.store.leadership().borrow().is_leader() {
        return Ok(Leader::Own);
    }
    if core.store.voters().is_empty() {
        // Not added to the cluster yet: the caller can ask other managers.
        return Err(no_leader(core));
    }
    let mut leadership = core.store.leadership();
    let known = leadership.wait_for(|now| now.is_leader() || now.leader.is_some());
    let patience = async {
        tokio::time::sleep(core.timings.leader_wait * 3 / 4).await;
        // Only a majority can complete an election.
        if core.store.status().missing().is_empty() {
            tokio::time::sleep(core.timings.leader_wait / 4).await;
        }
    };
    let known = tokio::select! {
        known = known => known,
        () = patience => return Err(no_leader(core)),
    };
    match known {
        Ok(now) if now.is_leader() => Ok(Leader::Own),
        Ok(now) => match &now.leader {
            Some(peer) if peer.number != core.number => Ok(Leader::Other(peer.clone())),
            // This manager won the election but has not taken over yet.
            Some(_) | None => Err(leadership_moving()),
        },
        Err(_) => Err(Status::unavailable("this manager is shutting down")),
    }
}

/// Returns a manager that may reach the leader if this one cannot, because only the connection
/// between the two is broken.
pub(super) fn intermediary(core: &Core) -> Option<Peer> {
    let status = core.store.status();
    if !status.missing().is_empty() {
        return None;
    }
    let other = status.voters.into_iter().find(|voter| status.answering.contains(&voter.number))?;
    Some(Peer { number: other.number, address: other.address })
}

/// Returns the status for a forwarded call that did not arrive at the leader.
pub(super) fn leadership_moving() -> Status {
    hinted(Code::Unavailable, "leadership is changing to another manager", Some(RETRY))
}

/// Forwards the request to the manager `to` and returns its response, including trailers.
pub(super) async fn forward(
    core: &Core,
    to: Peer,
    request: Request<Body>,
    origin: &Origin,
) -> Response<Body> {
    let reserved = core.channels.manager(&to.address);
    send(reserved, &format!("the leader at {}", to.address), request, origin).await
}

pub(super) async fn to_node(
    core: &Core,
    node: &Node,
    request: Request<Body>,
    origin: &Origin,
) -> Response<Body> {
    let name = format!("node {}", node.description.hostname);
    if !node.in_touch() {
        let message = format!("cannot reach {name}: it is {}, {}", node.state.word(), node.message);
        let hint = format!("weft node inspect {}", node.description.hostname);
        return hinted(Code::Unavailable, message, Some(&hint)).into_http();
    }
    let reserved = core.channels.reserve_node(&node.description.address.to_string(), node.id);
    send(reserved, &name, request, origin).await
}

async fn send(
    to: Result<Reserved, HostPortError>,
    name: &str,
    mut request: Request<Body>,
    origin: &Origin,
) -> Response<Body> {
    match origin_header(origin) {
        Ok(note) => request.headers_mut().insert(ORIGIN, note),
        Err(status) => return status.into_http(),
    };
    let unreachable = |reason: String| {
        let message = format!("cannot reach {name}: {reason}");
        hinted(Code::Unavailable, message, Some(RETRY))
    };
    let Reserved { mut channel, stream } = match to {
        Ok(reserved) => reserved,
        Err(error) => return unreachable(error.to_string()).into_http(),
    };
    let ready = match channel.ready().await {
        Ok(ready) => ready,
        Err(error) => return unreachable(chain(&error)).into_http(),
    };
    match ready.call(request.map(without_empty_frames)).await {
        Ok(response) => {
            let name = name.to_owned();
            response
                .map(|body| Body::new(ForwardedBody { body: Some(body), name, _stream: stream }))
        }
        Err(error) if connect_error(&error).is_some() => unreachable(chain(&error)).into_http(),
        // The request was sent, so its outcome is unknown.
        Err(error) => {
            outcome_unknown(format!("lost the connection to {name}: {}", chain(&error))).into_http()
        }
    }
}

/// Clients end a request with an empty frame. Passed on by a wrapped body, that lacks the flag for the
/// end, and h2 closes a connection after 100 such frames, with all other calls on it.
fn without_empty_frames(body: Body) -> Body {
    let has_content =
        |frame: &Frame<Bytes>| std::future::ready(!frame.data_ref().is_some_and(Bytes::is_empty));
    Body::new(StreamBody::new(BodyStream::new(body).try_filter(has_content)))
}

/// A response body that holds its stream reservation until it has ended. If the connection breaks,
/// it ends with a status: clients could not interpret the stream reset that an error of the body
/// would cause.
struct ForwardedBody {
    body: Option<Body>,
    /// Name of the peer, for messages.
    name: String,
    _stream: Stream,
}

impl HttpBody for ForwardedBody {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let Some(body) = &mut self.body else { return Poll::Ready(None) };
        match std::task::ready!(Pin::new(body).poll_frame(cx)) {
            Some(Err(_)) => {
                self.body = None;
                let broken = outcome_unknown(format!("lost the connection to {}", self.name));
                Poll::Ready(Some(Ok(Frame::trailers(trailers(&broken)))))
            }
            frame => Poll::Ready(frame),
        }
    }

    fn is_end_stream(&self) -> bool {
        self.body.as_ref().is_none_or(Body::is_end_stream)
    }
}

pub(super) fn trailers(status: &Status) -> HeaderMap {
    let mut map = HeaderMap::new();
    // Fails only for messages that are not valid in a header; ours are plain text.
    let _ = status.add_header(&mut map);
    map
}
