//! Downloads and uploads of blobs.

use std::io;

use bytes::Bytes;
use futures::stream;
use http::{Method, Response, StatusCode, header};
use http_body_util::{BodyExt, StreamBody};
use hyper::body::Frame;
use weft_image::digest::Digest;

use crate::{Answer, Quirk, Seen, State, fields, plain, refuse};

pub(crate) fn download(state: &State, request: &Seen, repository: &str, digest: &str) -> Answer {
    let digest: Digest = digest.parse().unwrap();
    if let Some(storage) = &state.rules.storage {
        let to = format!("{storage}/v2/{repository}/blobs/{digest}?signature=a%2Fb");
        let is_found = state.rules.has(Quirk::FoundInStorage);
        let status = if is_found { StatusCode::FOUND } else { StatusCode::TEMPORARY_REDIRECT };
        return plain(status, &[("Location", &to)], "");
    }
    if !state.links.contains(&(repository.to_owned(), digest)) {
        return refuse(StatusCode::NOT_FOUND, "BLOB_UNKNOWN", &[]);
    }
    let mut bytes = state.blobs[&digest].to_vec();
    let size = bytes.len();
    if state.rules.damage {
        bytes[size / 2] ^= 1;
    }
    let range = request.header(header::RANGE).filter(|_| !state.rules.no_ranges);
    if range.is_some() && state.rules.has(Quirk::RefusedRanges) {
        return refuse(StatusCode::RANGE_NOT_SATISFIABLE, "RANGE_INVALID", &[]);
    }
    let from = range.map_or(0, |range| {
        range.strip_prefix("bytes=").unwrap().strip_suffix('-').unwrap().parse().unwrap()
    });
    let rest = Bytes::from(bytes).split_off(from);
    let answer = Response::builder().header(header::CONTENT_LENGTH, rest.len());
    let answer = match range {
        None => answer,
        Some(_) => answer
            .status(if state.rules.has(Quirk::RangeWithoutStatus) { 200_u16 } else { 206 })
            .header(header::CONTENT_RANGE, format!("bytes {from}-{}/{size}", size - 1)),
    };
    let cut = state.rules.cut.filter(|cut| *cut < rest.len());
    let mut pieces = vec![Ok(Frame::data(rest.slice(..cut.unwrap_or(rest.len()))))];
    pieces.extend(cut.map(|_| Err(io::Error::other("cut"))));
    let silent = state.rules.silent;
    let pieces = stream::unfold(pieces.into_iter(), move |mut pieces| async move {
        // Lets the server send the first piece before it sees the error.
        tokio::task::yield_now().await;
        let piece = pieces.next()?;
        if silent && piece.is_err() {
            std::future::pending::<()>().await;
        }
        Some((piece, pieces))
    });
    answer.body(BodyExt::boxed(StreamBody::new(Box::pin(pieces)))).unwrap()
}

pub(crate) fn upload(
    state: &mut State,
    request: &Seen,
    repository: &str,
    upload: &str,
    body: &[u8],
) -> Answer {
    let (method, rules) = (&request.method, state.rules.clone());
    let fields = fields(request.path.split_once('?').map_or("", |(_, query)| query));
    let find = |name: &str| fields.iter().find(|(key, _)| key == name).map(|(_, v)| v.clone());
    let directory = format!("{}/v2/{repository}/blobs/uploads/", rules.prefix);
    let directory = if rules.has(Quirk::RelativeLocation) {
        String::new()
    } else if rules.has(Quirk::LocationWithPort) {
        let (scheme, port) = if rules.tls.is_some() { ("https", 443) } else { ("http", 80) };
        let host = request.header(header::HOST).unwrap();
        let port = if host.contains(':') { String::new() } else { format!(":{port}") };
        format!("{scheme}://{host}{port}{directory}")
    } else {
        directory
    };
    let location = |id: &str| format!("{directory}{id}?state=x%3D");
    if *method == Method::POST {
        if let (Some(digest), Some(from)) = (find("mount"), find("from")) {
            let digest: Digest = digest.parse().unwrap();
            if state.links.contains(&(from, digest)) {
                state.links.insert((repository.to_owned(), digest));
                return plain(StatusCode::CREATED, &[], "");
            }
        }
        let id = format!("upload{}", state.uploads.len());
        state.uploads.insert(id.clone(), Vec::new());
        return plain(StatusCode::ACCEPTED, &[("Location", &location(&id))], "");
    }
    assert_eq!(find("state").as_deref(), Some("x="));
    let Some(received) = state.uploads.get_mut(upload) else {
        return refuse(StatusCode::NOT_FOUND, "BLOB_UPLOAD_UNKNOWN", &[]);
    };
    if rules.has(Quirk::NoChunks) && !received.is_empty() && !body.is_empty() {
        return refuse(StatusCode::METHOD_NOT_ALLOWED, "UNSUPPORTED", &[]);
    }
    received.extend_from_slice(body);
    if *method == Method::PATCH {
        let is_created = rules.has(Quirk::CreatedAfterPatch);
        let status = if is_created { StatusCode::CREATED } else { StatusCode::ACCEPTED };
        if rules.has(Quirk::NoLocationAfterPatch) {
            return plain(status, &[], "");
        }
        return plain(status, &[("Location", &location(upload))], "");
    }
    let bytes = std::mem::take(received);
    let digest: Digest = find("digest").unwrap().parse().unwrap();
    if Digest::of(&bytes) != digest {
        return refuse(StatusCode::BAD_REQUEST, "DIGEST_INVALID", &[]);
    }
    state.blobs.insert(digest, bytes.into());
    state.links.insert((repository.to_owned(), digest));
    plain(StatusCode::CREATED, &[], "")
}
