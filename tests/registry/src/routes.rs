//! Responses to requests, except for blobs and tokens.

use std::sync::Mutex;

use http::{Method, Request, StatusCode, header};
use http_body_util::BodyExt;
use hyper::body::Incoming;
use weft_image::{
    digest::Digest,
    manifest::{DOCKER_MANIFEST, OCI_MANIFEST},
};

use crate::{Answer, Quirk, Seen, State, blobs, login, plain, refuse, unescape};

pub(crate) async fn answer(state: &Mutex<State>, request: Request<Incoming>) -> Answer {
    let (head, body) = request.into_parts();
    let Ok(body) = body.collect().await.map(|body| body.to_bytes()) else {
        return plain(StatusCode::BAD_REQUEST, &[], "");
    };
    let mut state = state.lock().unwrap();
    let path = head.uri.path_and_query().unwrap().as_str().to_owned();
    let request = Seen { method: head.method, path, headers: head.headers };
    state.seen.push(request.clone());
    let mut answer = route(&mut state, &request, &body);
    if state.rules.has(Quirk::Indiscreet) && answer.status().as_u16() >= 400 {
        let login = request.header(header::AUTHORIZATION).unwrap_or_default();
        let body = unescape(&String::from_utf8_lossy(&body));
        let message = format!("refused {} with {login} {body}", request.path);
        let text = serde_json::json!({ "errors": [{ "message": message }] }).to_string();
        *answer.body_mut() = plain(StatusCode::OK, &[], text).into_body();
    }
    answer
}

fn route(state: &mut State, request: &Seen, body: &[u8]) -> Answer {
    if let Some(fault) = fault(state, request) {
        return fault;
    }
    let path = request.path.split('?').next().unwrap_or_default();
    if path.starts_with("/token") {
        return login::token(state, request, body);
    }
    let path = path.strip_prefix(state.rules.prefix).and_then(|path| path.strip_prefix("/v2/"));
    let Some(path) = path else { return refuse(StatusCode::NOT_FOUND, "PATH", &[]) };
    if let Some(refusal) = login::refusal(state, request, path) {
        return refusal;
    }
    if path.is_empty() {
        plain(StatusCode::OK, &[], "{}")
    } else if let Some((repository, upload)) = path.split_once("/blobs/uploads/") {
        blobs::upload(state, request, repository, upload, body)
    } else if let Some((repository, digest)) = path.split_once("/blobs/") {
        blobs::download(state, request, repository, digest)
    } else if let Some((repository, reference)) = path.split_once("/manifests/") {
        if request.method != Method::PUT {
            return manifest(state, request, repository, reference);
        }
        let media_type = request.header(header::CONTENT_TYPE).unwrap();
        if media_type == OCI_MANIFEST && state.rules.has(Quirk::OnlyDockerManifests) {
            return refuse(StatusCode::BAD_REQUEST, "MANIFEST_INVALID", &[]);
        }
        let digest = state.put_manifest(repository, reference, media_type, body.to_vec().into());
        plain(StatusCode::CREATED, &[("Docker-Content-Digest", &digest.to_string())], "")
    } else {
        refuse(StatusCode::NOT_FOUND, "PATH", &[])
    }
}

/// Returns the response of whatever stands in front of the registry, if it gives one itself.
fn fault(state: &mut State, request: &Seen) -> Option<Answer> {
    let rules = &mut state.rules;
    let counts = request.path != "/v2/" && !request.path.starts_with("/token");
    let lacks_length = [Method::POST, Method::PUT].contains(&request.method)
        && !request.headers.contains_key(header::CONTENT_LENGTH);
    if let Some(server) = &rules.moved {
        let to = format!("{server}{}", request.path);
        Some(plain(StatusCode::TEMPORARY_REDIRECT, &[("Location", &to)], ""))
    } else if lacks_length && rules.has(Quirk::NeedsLength) {
        Some(plain(StatusCode::LENGTH_REQUIRED, &[], ""))
    } else if request.method == Method::HEAD && rules.has(Quirk::NoHead) {
        Some(plain(StatusCode::METHOD_NOT_ALLOWED, &[], ""))
    } else if counts && rules.busy > 0 {
        rules.busy -= 1;
        if rules.has(Quirk::PlainLimit) {
            let headers = [("Content-Type", "text/plain; charset=utf-8")];
            return Some(plain(StatusCode::TOO_MANY_REQUESTS, &headers, "no pulls are left\n"));
        }
        let wait: Vec<_> = rules.retry_after.iter().map(|wait| ("Retry-After", *wait)).collect();
        Some(refuse(StatusCode::TOO_MANY_REQUESTS, "TOOMANYREQUESTS", &wait))
    } else if counts && rules.broken > 0 {
        rules.broken -= 1;
        Some(refuse(StatusCode::INTERNAL_SERVER_ERROR, "UNKNOWN", &[]))
    } else {
        None
    }
}

fn manifest(state: &State, request: &Seen, repository: &str, reference: &str) -> Answer {
    let rules = &state.rules;
    let accepts = |kind: &str| request.header(header::ACCEPT).is_some_and(|t| t.contains(kind));
    if rules.has(Quirk::NeedsJson) && !accepts("application/json") && !accepts("*/*") {
        return plain(StatusCode::NOT_ACCEPTABLE, &[], "");
    }
    let is_accepted = accepts(DOCKER_MANIFEST);
    let is_hidden = request.method == Method::HEAD && rules.has(Quirk::HeadFindsNothing);
    let found = state.manifests.get(&(repository.to_owned(), reference.to_owned()));
    let Some((media_type, bytes)) = found.filter(|_| is_accepted && !is_hidden) else {
        return refuse(StatusCode::NOT_FOUND, "MANIFEST_UNKNOWN", &[]);
    };
    let media_type =
        if rules.has(Quirk::WrongContentType) { "text/plain" } else { media_type.as_str() };
    let digest =
        if rules.has(Quirk::WrongDigestHeader) { Digest::of(b"") } else { Digest::of(bytes) };
    let digest = digest.to_string();
    let mut headers = vec![("Content-Type", media_type)];
    if !rules.has(Quirk::NoDigestHeader) {
        headers.push(("Docker-Content-Digest", &digest));
    }
    plain(StatusCode::OK, &headers, bytes.clone())
}
