//! Local input for a remote command: standard input, signals and the terminal size.

use std::{future::pending, io::Read};

use tokio::{
    signal::unix::{Signal, SignalKind, signal},
    sync::mpsc,
};
use weft_docker_types::detach_keys::{Escape, Typed};
use weft_proto::v1::exec_request::WindowSize;

use super::terminal;
use crate::error::{CliError, Result};

/// Maximum bytes of input per message.
const CHUNK: usize = 32 * 1024;

pub enum Event {
    Bytes(Vec<u8>),
    Closed,
}

/// Detects the detach keys; reading stops and `notify` is notified.
pub struct DetachKeys {
    pub escape: Escape,
    pub notify: mpsc::Sender<()>,
}

/// Reads standard input in a separate thread, because reads from a terminal cannot be cancelled.
/// The thread ends with the input, the session or the process.
pub fn spawn_reader<T: Send + 'static>(
    to_daemon: mpsc::Sender<T>,
    mut detach: Option<DetachKeys>,
    message: impl Fn(Event) -> T + Send + 'static,
) {
    std::thread::spawn(move || {
        let mut input = std::io::stdin().lock();
        let mut chunk = vec![0; CHUNK];
        loop {
            match input.read(&mut chunk) {
                Ok(0) => break,
                Ok(length) => {
                    let typed = match &mut detach {
                        Some(detach) => detach.escape.take(&chunk[..length]),
                        None => Typed::Bytes(chunk[..length].to_vec()),
                    };
                    let detached = matches!(typed, Typed::Detached(_));
                    let (Typed::Bytes(bytes) | Typed::Detached(bytes)) = typed;
                    if !bytes.is_empty()
                        && to_daemon.blocking_send(message(Event::Bytes(bytes))).is_err()
                    {
                        return;
                    }
                    if let Some(detach) = detach.take_if(|_| detached) {
                        // The receiver may be gone.
                        let _ = detach.notify.blocking_send(());
                        return;
                    }
                }
                Err(error) if error.kind() == std::io::ErrorKind::Interrupted => {}
                Err(_) => break,
            }
        }
        // The session may have ended.
        let _ = to_daemon.blocking_send(message(Event::Closed));
    });
}

/// A signal received while the command runs.
pub enum SignalEvent {
    Resized(WindowSize),
    Signal(u32),
}

/// Signals to handle while a command runs: terminal resizes, and signals to forward.
pub struct Signals {
    resize: Option<Signal>,
    others: Vec<(Signal, u32)>,
}

fn number_on_linux(kind: SignalKind) -> u32 {
    match kind.as_raw_value() {
        nix::libc::SIGUSR1 => 10,
        nix::libc::SIGUSR2 => 12,
        same => same.unsigned_abs(),
    }
}

impl Signals {
    /// Signals for `exec`: only those that terminate a process.
    pub fn terminating(tty: bool) -> Result<Self> {
        // With a terminal, Ctrl-C is sent as a key.
        let interrupt = (!tty).then_some(SignalKind::interrupt());
        Self::listen(tty, interrupt.into_iter().chain([SignalKind::terminate()]))
    }

    /// Signals for a container's main process: all common ones, if `proxied`.
    pub fn all(tty: bool, proxied: bool) -> Result<Self> {
        let kinds = [
            SignalKind::hangup(),
            SignalKind::interrupt(),
            SignalKind::quit(),
            SignalKind::terminate(),
            SignalKind::user_defined1(),
            SignalKind::user_defined2(),
        ];
        Self::listen(tty, kinds.into_iter().filter(|_| proxied))
    }

    fn listen(tty: bool, kinds: impl IntoIterator<Item = SignalKind>) -> Result<Self> {
        let made = (|| {
            let resize = if tty { Some(signal(SignalKind::window_change())?) } else { None };
            let others = kinds
                .into_iter()
                .map(|kind| Ok((signal(kind)?, number_on_linux(kind))))
                .collect::<std::io::Result<_>>()?;
            Ok(Self { resize, others })
        })();
        made.map_err(|source| CliError::io("cannot listen for signals", source))
    }

    pub async fn next(&mut self) -> SignalEvent {
        loop {
            tokio::select! {
                () = received(&mut self.resize) => if let Some(size) = terminal::size() {
                    return SignalEvent::Resized(size);
                },
                number = any(&mut self.others) => return SignalEvent::Signal(number),
            }
        }
    }
}

async fn received(signal: &mut Option<Signal>) {
    match signal {
        // `None`: no more signals will arrive.
        Some(signal) => {
            if signal.recv().await.is_none() {
                pending().await
            }
        }
        None => pending().await,
    }
}

async fn any(signals: &mut [(Signal, u32)]) -> u32 {
    std::future::poll_fn(|context| {
        for (signal, number) in signals.iter_mut() {
            if let std::task::Poll::Ready(Some(())) = signal.poll_recv(context) {
                return std::task::Poll::Ready(*number);
            }
        }
        std::task::Poll::Pending
    })
    .await
}
