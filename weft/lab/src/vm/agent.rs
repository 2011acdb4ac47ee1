//! The process in a VM that serves the streams of the host.

use std::{
    fs::{self, File},
    io::{self, Read, Write},
    os::unix::net::UnixStream,
    path::{Path, PathBuf},
    process::Command,
    thread,
    time::Duration,
};

use bytes::Bytes;
use h2::{RecvStream, server::SendResponse};
use http::{Request, Response};

use super::{link, session};

pub(super) async fn run(daemon: &Path) -> io::Result<()> {
    let mut port = File::options().read(true).write(true).open(port()?)?;
    port.write_all(link::HELLO)?;
    // A read of the port returns one buffer even if more are waiting, which tokio does not expect.
    let (near, far) = UnixStream::pair()?;
    copy_in_thread(port.try_clone()?, far.try_clone()?);
    copy_in_thread(far, port);

    let (mut reader, writer) = asynchronous(near)?.into_split();
    link::skip_past(&mut reader, link::PREFACE).await?;
    let host = tokio::io::join(tokio::io::AsyncReadExt::chain(link::PREFACE, reader), writer);

    let mut builder = h2::server::Builder::new();
    builder.initial_window_size(link::STREAM_WINDOW).initial_connection_window_size(link::WINDOW);
    let mut connection = builder.handshake(host).await.map_err(io::Error::other)?;
    while let Some(stream) = connection.accept().await {
        let (request, respond) = stream.map_err(io::Error::other)?;
        tokio::spawn(serve(request, respond, daemon.to_owned()));
    }
    Ok(())
}

/// Waits for the only virtio serial port, whose name depends on the number of other devices.
fn port() -> io::Result<PathBuf> {
    loop {
        let mut devices = fs::read_dir("/dev")?.flatten();
        match devices.find(|entry| entry.file_name().to_string_lossy().starts_with("vport")) {
            Some(entry) => return Ok(entry.path()),
            None => thread::sleep(Duration::from_millis(20)),
        }
    }
}

fn copy_in_thread(mut from: impl Read + Send + 'static, mut to: impl Write + Send + 'static) {
    thread::spawn(move || {
        // `io::copy` would try to splice.
        let mut buffer = vec![0; link::CHUNK];
        while let Ok(length @ 1..) = from.read(&mut buffer)
            && to.write_all(&buffer[..length]).is_ok()
        {}
    });
}

/// Serves one stream. An error resets it.
async fn serve(
    request: Request<RecvStream>,
    mut respond: SendResponse<Bytes>,
    daemon: PathBuf,
) -> io::Result<()> {
    let socket = match request.uri().path() {
        link::API => tokio::net::UnixStream::connect(daemon).await?,
        link::EXEC => {
            let (near, far) = UnixStream::pair()?;
            thread::spawn(move || {
                if let Err(error) = session::run(&far) {
                    eprintln!("the lab's agent cannot run a command: {error}");
                }
            });
            asynchronous(near)?
        }
        link::POWER_OFF => {
            thread::spawn(|| Command::new("poweroff").env("PATH", session::PATH).status());
            return Ok(());
        }
        _ => return Ok(()),
    };
    let send = respond.send_response(Response::new(()), false).map_err(io::Error::other)?;
    link::join(socket, send, request.into_body()).await;
    Ok(())
}

fn asynchronous(socket: UnixStream) -> io::Result<tokio::net::UnixStream> {
    socket.set_nonblocking(true)?;
    tokio::net::UnixStream::from_std(socket)
}
