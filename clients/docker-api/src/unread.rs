//! Data that was written to a unix socket and that its peer has not read yet.

use std::{os::fd::AsRawFd as _, time::Duration};

use tokio::{
    net::UnixStream,
    time::{Instant, sleep},
};

/// Longest wait. Some clients read only after they have written all their input.
const LIMIT: Duration = Duration::from_secs(5);
const FIRST_PAUSE: Duration = Duration::from_millis(1);

/// Waits until the peer has read everything or has disconnected. The kernel has no event for this.
pub async fn wait_until_read(socket: &UnixStream) {
    let began = Instant::now();
    while has_unread(socket) && began.elapsed() < LIMIT {
        sleep(FIRST_PAUSE.max(began.elapsed() / 4)).await;
    }
}

#[allow(unsafe_code, reason = "nix, rustix and socket2 have no safe form of this ioctl")]
fn has_unread(socket: &UnixStream) -> bool {
    let mut queued: libc::c_int = 0;
    // SAFETY: The descriptor is open, and the request writes one int to `queued`.
    let result = unsafe { libc::ioctl(socket.as_raw_fd(), libc::TIOCOUTQ, &raw mut queued) };
    result == 0 && queued > 0
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn wait_ends_with_the_last_byte_a_disconnect_or_the_limit() {
        let reaches_limit = async |socket: &UnixStream| {
            let began = Instant::now();
            wait_until_read(socket).await;
            began.elapsed() >= LIMIT
        };
        let (mut server, mut client) = UnixStream::pair().unwrap();
        server.write_all(b"ab").await.unwrap();
        client.read_u8().await.unwrap();
        assert!(reaches_limit(&server).await);
        client.read_u8().await.unwrap();
        assert!(!reaches_limit(&server).await);
        server.write_all(b"c").await.unwrap();
        drop(client);
        assert!(!reaches_limit(&server).await);
    }
}
