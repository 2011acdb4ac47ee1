//! Runs a command in a VM, from the host.

use std::{
    ffi::{OsStr, OsString},
    fs::File,
    io::{self, IsTerminal, Read, Write},
    os::{
        fd::AsRawFd,
        unix::{ffi::OsStrExt, net::UnixStream},
    },
    path::Path,
    sync::{Arc, Mutex},
    thread,
    time::Duration,
};

use nix::sys::termios::{self, SetArg, Termios};

use super::{
    frame::{Frame, Size, Terminal},
    link::CHUNK,
};

/// The supervisor's socket for commands, in the VM's directory.
pub(super) const SOCKET: &str = "exec.sock";
/// A command waits while its VM boots, which is slowest for a cloud image on a busy emulator.
pub(super) const BOOT_TIMEOUT: Duration = Duration::from_secs(1800);
const RESIZE_INTERVAL: Duration = Duration::from_millis(200);
/// The exit code of a process that SIGPIPE has ended.
const BROKEN_PIPE: u8 = 141;

/// Runs a command with the standard streams of this process, and returns its exit code. The command
/// gets a terminal if input and output are one.
pub(super) fn attached(dir: &Path, command: &[OsString]) -> io::Result<u8> {
    let size = size().filter(|_| io::stdin().is_terminal());
    let kind = std::env::var("TERM").unwrap_or_else(|_| "xterm".into());
    let socket = start(dir, command, size.map(|size| Terminal { kind, size }))?;
    let _raw = size.map(|_| Raw::enter()).transpose()?;
    let sender = Arc::new(Mutex::new(socket.try_clone()?));
    let send = move |frame: Frame| sender.lock().is_ok_and(|to| frame.write(&*to).is_ok());
    if let Some(size) = size {
        let send = send.clone();
        thread::spawn(move || send_sizes(size, send));
    }
    thread::spawn(move || send_input(send));
    receive(&socket, io::stdout(), io::stderr())
}

/// Runs a command without input, and returns its standard output.
pub(super) fn output(dir: &Path, command: &[&str]) -> io::Result<String> {
    let socket = start(dir, command, None)?;
    Frame::InputEnds.write(&socket).ok();
    let mut output = Vec::new();
    receive(&socket, &mut output, io::sink())?;
    Ok(String::from_utf8_lossy(&output).into_owned())
}

fn start(
    dir: &Path,
    command: &[impl AsRef<OsStr>],
    terminal: Option<Terminal>,
) -> io::Result<UnixStream> {
    // The path of a socket ends at 108 bytes.
    let dir = File::open(dir)?;
    let socket = UnixStream::connect(format!("/proc/self/fd/{}/{SOCKET}", dir.as_raw_fd()))?;
    let command = command.iter().map(|word| word.as_ref().as_bytes().to_vec().into()).collect();
    Frame::Start { command, terminal }.write(&socket)?;
    socket.set_read_timeout(Some(BOOT_TIMEOUT))?;
    Frame::read(&socket)?;
    socket.set_read_timeout(None)?;
    Ok(socket)
}

fn receive(socket: &UnixStream, mut output: impl Write, mut errors: impl Write) -> io::Result<u8> {
    loop {
        let written = match Frame::read(socket)? {
            Frame::Output(data) => output.write_all(&data).and_then(|()| output.flush()),
            Frame::Errors(data) => errors.write_all(&data),
            Frame::Exit(code) => return Ok(code),
            other => return Err(io::Error::other(format!("unexpected message {other:?}"))),
        };
        match written {
            Err(error) if error.kind() == io::ErrorKind::BrokenPipe => return Ok(BROKEN_PIPE),
            written => written?,
        }
    }
}

fn send_input(send: impl Fn(Frame) -> bool) {
    let mut buffer = vec![0; CHUNK];
    while let Ok(length @ 1..) = io::stdin().read(&mut buffer)
        && send(Frame::Input(buffer[..length].to_vec()))
    {}
    send(Frame::InputEnds);
}

fn send_sizes(mut last: Size, send: impl Fn(Frame) -> bool) {
    while let Some(size) = size()
        && (size == last || send(Frame::Resize(size)))
    {
        last = size;
        thread::sleep(RESIZE_INTERVAL);
    }
}

/// Returns the size of the terminal on standard output, if that is one.
fn size() -> Option<Size> {
    let size = terminal_size::terminal_size_of(io::stdout());
    let (columns, rows) = size.map_or((80, 24), |(columns, rows)| (columns.0, rows.0));
    io::stdout().is_terminal().then_some(Size { rows, columns })
}

/// Keeps the terminal on standard input in raw mode, and has its earlier settings.
struct Raw(Termios);

impl Raw {
    fn enter() -> io::Result<Raw> {
        let before = termios::tcgetattr(io::stdin())?;
        let mut raw = before.clone();
        termios::cfmakeraw(&mut raw);
        termios::tcsetattr(io::stdin(), SetArg::TCSADRAIN, &raw)?;
        Ok(Raw(before))
    }
}

impl Drop for Raw {
    fn drop(&mut self) {
        let _ = termios::tcsetattr(io::stdin(), SetArg::TCSADRAIN, &self.0);
    }
}
