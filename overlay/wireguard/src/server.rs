//! The engine's process: one engine, and the socket for the daemon.

use std::{
    ffi::OsString,
    fs::{self, File},
    io::{self, Write},
    os::unix::{
        fs::{OpenOptionsExt, PermissionsExt},
        net::{UnixListener, UnixStream},
    },
    path::{Path, PathBuf},
    process::ExitCode,
    sync::{Arc, mpsc},
    thread,
    time::Duration,
};

use nix::{
    fcntl::{Flock, FlockArg},
    sys::{
        signal::{SigSet, Signal},
        socket::{getsockopt, sockopt},
        stat::{Mode, umask},
    },
};
use parking_lot::Mutex;
use weft_os::confine::WIRE;

use crate::{
    engine::Engine,
    message::{self, Call, Request, Response, VERSION},
    sys::{confine, exit_on_panic, receive_descriptor},
};

pub const SOCKET: &str = "wire.sock";
/// Name of the file that is locked while an engine runs.
const LOCK: &str = "wire.lock";
/// Timeout for the rest of a message once it has begun; the daemon is on the same machine.
const MESSAGE_TIMEOUT: Duration = Duration::from_secs(10);
/// Most connections at once; further ones are closed immediately.
const CONNECTIONS: usize = 16;

/// Why the engine did not start.
#[derive(Debug, thiserror::Error)]
pub enum RunError {
    #[error("an engine is already running in {0}")]
    Running(PathBuf),
    #[error("failed to {what}")]
    Io {
        what: String,
        #[source]
        source: io::Error,
    },
}

fn failed(what: impl Into<String>) -> impl FnOnce(io::Error) -> RunError {
    let what = what.into();
    |source| RunError::Io { what, source }
}

/// Runs the engine of a run directory until it is told to stop or receives SIGTERM or SIGINT. It
/// does nothing until it is configured.
pub fn run(run_dir: &Path) -> Result<(), RunError> {
    run_after(run_dir, || Ok(()))
}

/// Calls `opened` when it has its files, and no second thread yet.
fn run_after(run_dir: &Path, opened: impl FnOnce() -> io::Result<()>) -> Result<(), RunError> {
    let (sender, ended) = mpsc::channel();
    // Before the first thread is started, so that all threads block the signals and only the one
    // below receives them.
    let signals = SigSet::from_iter([Signal::SIGTERM, Signal::SIGINT]);
    signals.thread_block().map_err(io::Error::from).map_err(failed("block signals"))?;
    let _lock = lock_directory(run_dir)?;
    let path = run_dir.join(SOCKET);
    let listener = listen(&path)?;
    opened().map_err(failed("confine the process"))?;
    let engine = Engine::new().map_err(failed("start the engine"))?;
    let engine = Arc::new(Mutex::new(engine));
    let on_signal = sender.clone();
    spawn("signals", move || {
        // Both ways to stop have the same effect on the engine.
        let _ = signals.wait();
        let _ = on_signal.send(());
    })?;
    let theirs = Arc::clone(&engine);
    spawn("control", move || accept(&listener, &theirs, &sender))?;
    // An error would mean that all senders are gone, which also stops the engine.
    let _ = ended.recv();
    // Fails in a confined process; the daemon removes the socket then.
    let _ = fs::remove_file(path);
    Ok(())
}

fn spawn(name: &str, work: impl FnOnce() + Send + 'static) -> Result<(), RunError> {
    let thread = thread::Builder::new().name(name.to_owned()).spawn(work);
    thread.map(drop).map_err(failed("start a thread"))
}

fn lock_directory(run_dir: &Path) -> Result<Flock<File>, RunError> {
    let path = run_dir.join(LOCK);
    let file = File::options().create(true).write(true).truncate(false).mode(0o600).open(&path);
    let file = file.map_err(failed(format!("open {}", path.display())))?;
    Flock::lock(file, FlockArg::LockExclusiveNonblock)
        .map_err(|_| RunError::Running(run_dir.to_owned()))
}

/// Since we hold the lock, an existing socket was left by a killed engine.
fn listen(path: &Path) -> Result<UnixListener, RunError> {
    let _ = fs::remove_file(path);
    let before = umask(Mode::from_bits_truncate(0o177));
    let listener = UnixListener::bind(path);
    umask(before);
    let listener = listener.map_err(failed(format!("listen on {}", path.display())))?;
    let permissions = fs::Permissions::from_mode(0o600);
    fs::set_permissions(path, permissions).map_err(failed("protect the socket"))?;
    Ok(listener)
}

fn accept(listener: &UnixListener, engine: &Arc<Mutex<Engine>>, ended: &mpsc::Sender<()>) {
    let open = Arc::new(());
    for stream in listener.incoming() {
        let Ok(stream) = stream else {
            // Out of file descriptors: wait before the next attempt.
            thread::sleep(Duration::from_millis(100));
            continue;
        };
        if Arc::strong_count(&open) > CONNECTIONS || !is_allowed(&stream) {
            continue;
        }
        let (engine, ended, held) = (Arc::clone(engine), ended.clone(), Arc::clone(&open));
        // Without a thread the connection is closed, and the client tries again.
        let _ = spawn("connection", move || {
            serve(stream, &engine, &ended);
            drop(held);
        });
    }
}

/// Only root and the engine's own user may connect, because requests contain private keys.
fn is_allowed(stream: &UnixStream) -> bool {
    getsockopt(stream, sockopt::PeerCredentials)
        .is_ok_and(|who| who.uid() == 0 || who.uid() == nix::unistd::geteuid().as_raw())
}

fn serve(mut stream: UnixStream, engine: &Mutex<Engine>, ended: &mpsc::Sender<()>) {
    if stream.set_write_timeout(Some(MESSAGE_TIMEOUT)).is_err() {
        return;
    }
    while let Ok(request) = message::read::<Request>(&mut stream) {
        let stops = request.call == Call::Stop && request.version == VERSION;
        let response = respond(request, &mut stream, engine);
        let written = message::write(&mut stream, &response);
        if stops {
            // Fails only if the engine is already stopping.
            let _ = ended.send(());
        }
        if written.is_err() {
            return;
        }
    }
}

fn respond(request: Request, stream: &mut UnixStream, engine: &Mutex<Engine>) -> Response {
    if request.version != VERSION {
        let ours = env!("CARGO_PKG_VERSION");
        return Response::Refused(format!(
            "unsupported protocol version {}: weft {ours} speaks version {VERSION}",
            request.version
        ));
    }
    match request.call {
        Call::Set(config) => match engine.lock().set(config) {
            Ok(()) => Response::Done,
            Err(error) => Response::Refused(with_causes(&error)),
        },
        Call::Get => Response::Config(engine.lock().config()),
        Call::Status => Response::Status(engine.lock().status()),
        Call::Stop => Response::Done,
        Call::Adopt(handover) => message::write(stream, &Response::Done)
            .and_then(|()| receive_descriptor(stream))
            .and_then(|socket| engine.lock().adopt(socket.into(), &handover))
            .map_or_else(|error| Response::Refused(error.to_string()), |()| Response::Done),
    }
}

fn with_causes(error: &dyn std::error::Error) -> String {
    let mut text = error.to_string();
    let mut cause = error.source();
    while let Some(error) = cause {
        text.push_str(": ");
        text.push_str(&error.to_string());
        cause = error.source();
    }
    text
}

/// Entry point of `weft wire --run-dir DIR`: takes the arguments after `wire`, and returns when the
/// engine has stopped.
pub fn main(words: impl IntoIterator<Item = OsString>) -> ExitCode {
    exit_on_panic();
    let words: Vec<OsString> = words.into_iter().collect();
    let result = match words.as_slice() {
        [flag, dir] if flag == "--run-dir" => {
            run_after(dir.as_ref(), || confine(&WIRE, dir.as_ref())).map_err(|it| with_causes(&it))
        }
        _ => Err("usage: weft wire --run-dir DIR".to_owned()),
    };
    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            // Writing fails if the daemon that started this process is gone.
            let _ = writeln!(io::stderr(), "error: wire: {error}");
            ExitCode::FAILURE
        }
    }
}
