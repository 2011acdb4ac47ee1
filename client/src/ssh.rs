//! Connections through ssh(1), which runs `weft system dial-stdio` on the other host.

use std::{
    io,
    os::{fd::OwnedFd, unix::net::UnixStream},
};

use tokio::process::Command;
use tonic::transport::Channel;
use weft_proto::v1::{InfoRequest, cluster_service_client::ClusterServiceClient};

use crate::error::Error;

pub(crate) async fn connect(uri: &str, address: &str) -> Result<Channel, Error> {
    let args = arguments(address).ok_or_else(|| {
        Error::usage("--host", format!("{uri:?}: expected ssh://[USER@]HOST[:PORT][/SOCKET]"))
    })?;
    let unreachable = |why: String| Error::unreachable(uri, why);
    let mut stream =
        Some(start(&args).map_err(|error| unreachable(format!("cannot run ssh: {error}")))?);
    // A second login could ask for a password in the middle of the output.
    let channel = weft_identity::stream_channel(move || {
        std::future::ready(stream.take().ok_or_else(|| io::Error::other("ssh has exited")))
    });
    let answer = ClusterServiceClient::new(channel.clone()).info(InfoRequest {}).await;
    answer.map_err(|_| unreachable("no answer through ssh".to_owned()))?;
    Ok(channel)
}

fn arguments(address: &str) -> Option<Vec<String>> {
    let (login, socket) = address.split_once('/').unwrap_or((address, ""));
    let plain = login.chars().all(|c| c.is_ascii_alphanumeric() || "@:.-_[]".contains(c));
    if !plain || login.split('@').any(|part| part.is_empty() || part.starts_with('-')) {
        return None;
    }
    let host = format!("--host=unix:///{socket}");
    let words = ["weft"].into_iter().chain((!socket.is_empty()).then_some(host.as_str()));
    let command = shlex::try_join(words.chain(["system", "dial-stdio"])).ok()?;
    Some(vec!["-T".into(), "--".into(), format!("ssh://{login}"), command])
}

/// Starts ssh, which ends when the returned stream is closed.
fn start(args: &[String]) -> io::Result<tokio::net::UnixStream> {
    let (ours, theirs) = UnixStream::pair()?;
    let theirs = OwnedFd::from(theirs);
    Command::new("ssh").args(args).stdin(theirs.try_clone()?).stdout(theirs).spawn()?;
    ours.set_nonblocking(true)?;
    tokio::net::UnixStream::from_std(ours)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_stay_text() {
        let args = arguments("me@n1:2222/run/a b;c").unwrap();
        assert_eq!(args[2], "ssh://me@n1:2222");
        assert_eq!(
            shlex::split(&args[3]).unwrap(),
            ["weft", "--host=unix:///run/a b;c", "system", "dial-stdio"]
        );
        for bad in ["", "-v", "me@-v", "a b", "me@"] {
            assert_eq!(arguments(bad), None, "{bad}");
        }
    }
}
