//! The poll loop: exited children, output, and requests of clients.

mod life;
mod output;
mod ports;
mod requests;

use std::io;
use std::os::fd::{AsRawFd, OwnedFd};
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::{Duration, Instant};

use crate::attach::Attached;
use crate::child::{Starting, Stdio, StdioFlags};
use crate::lines::Lines;
use crate::log::Log;
use crate::net::{self, Dns};
use crate::proxy::Proxy;
use crate::serve::{self, Client, MAX_CLIENTS, Waiting};
use crate::status::{Phase, Status};
use crate::{Args, sys};
use output::Pace;

/// Number of polled descriptors before those of clients.
const FIXED: usize = 8;
/// How long the shim waits for clients whose sockets cannot hold the rest of the output.
const DRAIN_DEADLINE: Duration = Duration::from_secs(2);
/// Exit code of a container that the runtime could not start (Docker's).
const NOT_STARTED: i32 = 125;

pub struct Shim {
    id: String,
    run_dir: PathBuf,
    state_dir: PathBuf,
    listener: OwnedFd,
    signals: OwnedFd,
    dns: Option<Dns>,
    status: Status,
    /// `None` with the log driver `none`.
    log: Option<Log>,
    lines: Option<Lines>,
    starting: Option<Starting>,
    oom_file: String,
    flags: StdioFlags,
    stdio: Stdio,
    /// Requested rows and columns of the terminal.
    window: Option<(u16, u16)>,
    clients: Vec<Client>,
    attached: Vec<Attached>,
    proxy: Option<Proxy>,
    /// Limit of open files for the container, which is lower than the shim's own.
    files: libc::rlimit,
    /// Time of the shutdown request.
    ending: Option<Instant>,
}

impl Shim {
    /// Binds the socket first, so that a restarted daemon can find the shim.
    pub fn new(args: &Args) -> Result<Self, String> {
        let listener = serve::listen(&args.run_dir).map_err(|e| format!("bind shim.sock: {e}"))?;
        let signals = sys::child_signals().map_err(|e| format!("signalfd: {e}"))?;
        let dns = net::enter(&args.net).map_err(|e| format!("network {}: {e}", args.net))?;
        let mut status = Status::new();
        status.dns_port = dns.as_ref().map_or(0, |d| d.port);
        status.save(&args.state_dir).map_err(|e| format!("write status: {e}"))?;
        Ok(Self {
            id: args.id.clone(),
            run_dir: args.run_dir.clone(),
            state_dir: args.state_dir.clone(),
            listener,
            signals,
            dns,
            status,
            log: Log::open(args),
            lines: Lines::open(args)?,
            starting: None,
            oom_file: String::new(),
            flags: StdioFlags::default(),
            stdio: Stdio::default(),
            window: None,
            clients: Vec::new(),
            attached: Vec::new(),
            proxy: None,
            files: sys::raise_files(),
            ending: None,
        })
    }

    pub fn run(mut self) -> ExitCode {
        loop {
            if self.may_end() {
                return self.finish();
            }
            let (mut polled, wait) = (self.poll_set(), self.timeout());
            let clients = self.clients.len();
            // SAFETY: the array is valid for its own length.
            let n = unsafe { libc::poll(polled.as_mut_ptr(), polled.len() as libc::nfds_t, wait) };
            if n < 0 && io::Error::last_os_error().kind() != io::ErrorKind::Interrupted {
                return ExitCode::FAILURE;
            }
            let ready = |index: usize| polled[index].revents != 0;
            // Output before children: all output must be in the log before the exit is reported.
            if ready(2) || ready(3) {
                self.copy_output(Pace::OfClients);
            }
            if ready(4) {
                self.on_report();
            }
            if ready(1) {
                self.on_children();
            }
            self.pass_on(ready(6), ready(7));
            let (asked, attached) = polled[FIXED..].split_at(clients);
            let asked: Vec<bool> = asked.iter().map(|p| p.revents != 0).collect();
            self.serve_attached(attached);
            self.serve_clients(&asked);
            if ready(0) && self.clients.len() < MAX_CLIENTS {
                self.clients.extend(serve::accept(&self.listener));
            }
        }
    }

    fn poll_set(&self) -> Vec<libc::pollfd> {
        let raw = |fd: &Option<OwnedFd>| fd.as_ref().map_or(-1, AsRawFd::as_raw_fd);
        let accepting =
            if self.clients.len() < MAX_CLIENTS { self.listener.as_raw_fd() } else { -1 };
        let report = self.starting.as_ref().map_or(-1, |s| s.report.as_raw_fd());
        let [listening, moving] = self.proxy.as_ref().map_or([-1, -1], Proxy::polled);
        let has_pending_input = self.attached.iter().any(Attached::has_pending_input);
        let stdin = if has_pending_input { raw(&self.stdio.stdin) } else { -1 };
        let held = self.is_held_up();
        let output = |fd| if held { -1 } else { raw(fd) };
        let input = |fd| libc::pollfd { fd, events: libc::POLLIN, revents: 0 };
        let fixed: [libc::pollfd; FIXED] = [
            input(accepting),
            input(self.signals.as_raw_fd()),
            input(output(&self.stdio.stdout)),
            input(output(&self.stdio.stderr)),
            input(report),
            libc::pollfd { fd: stdin, events: libc::POLLOUT, revents: 0 },
            input(listening),
            input(moving),
        ];
        let clients = self.clients.iter().map(|c| input(c.socket.as_raw_fd()));
        let open = self.stdio.stdin.is_some();
        let attached = self.attached.iter().map(|a| a.polled(open));
        fixed.into_iter().chain(clients).chain(attached).collect()
    }

    /// Returns the timeout for `poll` in milliseconds, or -1.
    fn timeout(&self) -> libc::c_int {
        let draining = self.ending.map(|since| DRAIN_DEADLINE.saturating_sub(since.elapsed()));
        let silent = self.proxy.as_ref().and_then(Proxy::timeout);
        let wait = draining.into_iter().chain(silent).min();
        wait.map_or(-1, |wait| wait.as_millis() as libc::c_int + 1)
    }

    /// Whether the shim can exit: nothing runs, and clients have all output or were given enough
    /// time.
    fn may_end(&self) -> bool {
        let Some(since) = self.ending.filter(|_| !self.alive()) else { return false };
        !self.is_held_up() || since.elapsed() >= DRAIN_DEADLINE
    }

    fn is_held_up(&self) -> bool {
        self.attached.iter().any(Attached::behind)
    }

    fn alive(&self) -> bool {
        self.starting.is_some() || self.status.phase == Phase::Running
    }

    /// Removes the socket before the last response, so that no client finds a socket without a
    /// shim.
    fn finish(mut self) -> ExitCode {
        // A client that gets the response may use the ports at once.
        self.proxy = None;
        let _ = std::fs::remove_file(self.run_dir.join("shim.sock"));
        self.respond_to_waiting(Waiting::Shutdown, |client, _| client.ok(""));
        ExitCode::SUCCESS
    }

    /// Responds to all clients that wait for `what`. Clients that cannot receive the response are
    /// dropped.
    fn respond_to_waiting(
        &mut self,
        what: Waiting,
        mut answer: impl FnMut(&mut Client, &str) -> io::Result<()>,
    ) {
        let text = self.status.text();
        self.clients.retain_mut(|c| c.waiting != what || answer(c, &text).is_ok());
    }

    fn save(&mut self) {
        self.status.log_lost = self.log.as_ref().map_or(0, |log| log.lost);
        // If the disk is full, the state is still available on the socket.
        let _ = self.status.save(&self.state_dir);
    }
}

fn text(field: &[u8]) -> std::borrow::Cow<'_, str> {
    String::from_utf8_lossy(field)
}
