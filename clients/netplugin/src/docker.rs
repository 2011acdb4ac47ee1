//! HTTP server of the network plugin for Docker.

mod driver;
mod leftovers;
mod names;

use std::{
    convert::Infallible,
    fs, io,
    os::unix::fs::FileTypeExt as _,
    path::{Path, PathBuf},
    sync::Arc,
};

use bytes::Bytes;
use http::{HeaderValue, Request, Response, StatusCode, header::CONTENT_TYPE};
use http_body_util::{BodyExt as _, Full, Limited};
use hyper::{body::Incoming, server::conn::http1, service::service_fn};
use hyper_util::rt::TokioIo;
use serde::de::DeserializeOwned;
use tokio::net::{UnixListener, UnixStream};
use weft_client::{Connection, Error};
use weft_docker_types::objects;

use crate::{REQUEST_MAX, message};
use driver::Driver;

const MEDIA_TYPE: &str = "application/vnd.docker.plugins.v1.2+json";

type AnyError = Box<dyn std::error::Error + Send + Sync>;

#[derive(Debug)]
pub struct Paths {
    /// The plugin's own socket; Docker names the driver after it.
    pub socket: PathBuf,
    /// Docker's API, which knows the names of containers.
    pub docker_socket: PathBuf,
    /// Directory for the options of Docker's networks.
    pub state_dir: PathBuf,
}

objects! {
    struct Failure { "Err" message: String }
}

/// Serves Docker until the process is ended.
pub async fn serve(connection: &Connection, paths: &Paths) -> Result<(), Error> {
    let failed = |source| Error::Io { what: paths.socket.display().to_string(), source };
    let listener = listen(&paths.socket).await.map_err(failed)?;
    let driver = Arc::new(Driver::new(connection, paths));
    tokio::spawn(leftovers::collect(connection.clone()));
    loop {
        let (stream, _) = listener.accept().await.map_err(failed)?;
        // The plugin acts with the rights of root.
        if stream.peer_cred().is_ok_and(|peer| peer.uid() == 0) {
            let driver = Arc::clone(&driver);
            let service = service_fn(move |request| respond(Arc::clone(&driver), request));
            tokio::spawn(http1::Builder::new().serve_connection(TokioIo::new(stream), service));
        }
    }
}

/// Binds the socket, and replaces one that nobody listens on.
async fn listen(path: &Path) -> io::Result<UnixListener> {
    path.parent().map(fs::create_dir_all).transpose()?;
    let is_socket = fs::metadata(path).is_ok_and(|found| found.file_type().is_socket());
    if is_socket && UnixStream::connect(path).await.is_err() {
        fs::remove_file(path)?;
    }
    UnixListener::bind(path)
}

async fn respond(
    driver: Arc<Driver>,
    request: Request<Incoming>,
) -> Result<Response<Full<Bytes>>, Infallible> {
    let (head, body) = request.into_parts();
    let failure = |message| Failure { message }.into();
    let (status, body) = match read(body).await {
        Err(error) => (StatusCode::BAD_REQUEST, failure(error)),
        Ok(call) => match driver.handle(head.uri.path(), &call).await {
            Ok(Some(reply)) => (StatusCode::OK, reply),
            Ok(None) => (StatusCode::NOT_FOUND, failure("unknown method".into())),
            Err(error) => (StatusCode::OK, failure(message(&error))),
        },
    };
    let mut response = Response::new(Full::from(body.to_string()));
    *response.status_mut() = status;
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(MEDIA_TYPE));
    Ok(response)
}

/// Decodes a JSON body, which may be empty or null.
async fn read<T: DeserializeOwned + Default>(body: Incoming) -> Result<T, String> {
    let bytes = Limited::new(body, REQUEST_MAX).collect().await;
    match bytes.map_err(|error| error.to_string())?.to_bytes().trim_ascii() {
        b"" | b"null" => Ok(T::default()),
        text => serde_json::from_slice(text).map_err(|error| error.to_string()),
    }
}
