//! The start and the end of `weft resolver`, and its side of the daemon's calls.

use std::{
    collections::BTreeMap,
    fs::File,
    io::{self, Seek as _},
    net::IpAddr,
    os::{
        fd::AsFd as _,
        unix::net::{UnixListener, UnixStream},
    },
    path::Path,
    process::ExitCode,
    sync::Arc,
    thread,
    time::Duration,
};

use nix::{
    poll::{PollFd, PollFlags, poll},
    sys::{
        resource::{Resource, getrlimit, setrlimit},
        signal::{SigSet, Signal},
        socket::{Backlog, getsockopt, listen, sockopt},
        stat::fstat,
    },
};
use parking_lot::Mutex;
use weft_dns::{DnsClient, Server, Zones};
use weft_overlay::wireguard::receive_descriptor;

use super::{
    answers::Answers,
    message::{self, Request, Status},
};
use crate::helper::Kind;

pub const VERB: &str = Kind::Resolver.verb();
/// Abstract socket that a daemon of any release holds.
pub const DAEMON_LOCK: &str = "weft.daemon";
/// Abstract socket of a daemon that knows this process. An earlier one reads the queries itself, and
/// would share them with a process whose names grow old.
pub const SUPERVISOR_LOCK: &str = "weft.supervisor";

/// Time for the queries that wait for an upstream server when the process ends.
const LAST_ANSWERS: Duration = Duration::from_millis(500);
/// Milliseconds between two searches for an earlier daemon, while none is connected.
const SEARCH_INTERVAL: u16 = 500;
/// Searches in a row that must find no reason to go on. A daemon releases its locks one by one.
const SEARCHES: u32 = 2;

struct Process {
    server: Arc<Server>,
    filter: Arc<Filter>,
    /// Inode of the UDP socket of each sandbox.
    inodes: BTreeMap<String, u64>,
    /// The list of the namespace's Unix sockets.
    sockets: File,
}

#[derive(Debug)]
struct Filter(Mutex<Answers>);

/// Entry point. Standard output is the socket that the daemon connects to.
pub fn main(run_dir: &Path) -> ExitCode {
    if getsockopt(&io::stdout(), sockopt::AcceptConn) != Ok(true) {
        // Nothing is left to do if that fails.
        let _ = io::Write::write_all(
            &mut io::stderr(),
            b"error: resolver: only the daemon starts this process\n",
        );
        return ExitCode::FAILURE;
    }
    if run(run_dir).is_ok() { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

fn run(run_dir: &Path) -> io::Result<()> {
    let listener = UnixListener::from(io::stdout().as_fd().try_clone_to_owned()?);
    // Makes this process the peer of new connections, so that the next daemon finds it.
    listen(&listener, Backlog::MAXCONN)?;
    listener.set_nonblocking(false)?;
    let mut process = match Process::start(run_dir) {
        Ok(process) => process,
        Err(error) => {
            let (daemon, _) = listener.accept()?;
            message::read::<Request>(&daemon)?;
            message::write(&daemon, &Err::<Status, _>(error.to_string()))?;
            return Err(error);
        }
    };
    let mut needless = 0;
    while needless < SEARCHES {
        if poll(&mut [PollFd::new(listener.as_fd(), PollFlags::POLLIN)], SEARCH_INTERVAL) == Ok(1) {
            process.obey(&listener.accept()?.0);
            needless = 0;
        } else if process.inodes.is_empty() || process.has_earlier_daemon().unwrap_or(false) {
            needless += 1;
        } else {
            needless = 0;
        }
    }
    finish(&process.server)
}

/// Leaves new queries in the sockets for the next server, and answers those that were read.
fn finish(server: &Server) -> io::Result<()> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build()?;
    Ok(runtime.block_on(async { tokio::time::timeout(LAST_ANSWERS, server.shutdown()).await })?)
}

impl Process {
    fn start(run_dir: &Path) -> io::Result<Self> {
        let (_, files) = getrlimit(Resource::RLIMIT_NOFILE)?;
        setrlimit(Resource::RLIMIT_NOFILE, files, files)?;
        let sockets = File::open("/proc/self/net/unix")?;
        let mut answers = Answers::open(run_dir)?;
        if let Some(warning) = weft_os::confine::RESOLVER.confine_on_host(run_dir)? {
            answers.warning = Some(warning);
        }
        let terminate = SigSet::from(Signal::SIGTERM);
        terminate.thread_block()?;
        let filter = Arc::new(Filter(answers.into()));
        let server = Arc::new(Server::start(Zones::default())?);
        server.filter(filter.clone());
        let ending = Arc::clone(&server);
        thread::Builder::new().spawn(move || {
            let is_clean = terminate.wait().is_ok() && finish(&ending).is_ok();
            std::process::exit(i32::from(!is_clean));
        })?;
        Ok(Self { server, filter, inodes: BTreeMap::new(), sockets })
    }

    fn has_earlier_daemon(&mut self) -> io::Result<bool> {
        let mut list = Vec::new();
        self.sockets.rewind()?;
        io::Read::read_to_end(&mut self.sockets, &mut list)?;
        let list = String::from_utf8_lossy(&list);
        let is_held = |name| list.contains(&format!(" @{name}\n"));
        Ok(is_held(DAEMON_LOCK) && !is_held(SUPERVISOR_LOCK))
    }

    /// Returns when the daemon has gone. After an error, it sees the connection end and starts another process.
    fn obey(&mut self, daemon: &UnixStream) {
        let mut zones = Zones::default();
        while self.take_request(daemon, &mut zones).is_ok() {}
    }

    fn take_request(&mut self, daemon: &UnixStream, zones: &mut Zones) -> io::Result<()> {
        match message::read(daemon)? {
            Request::Prepare(rules) => self.filter.0.lock().prepare(&rules),
            Request::Settle { verify } => self.filter.0.lock().settle(verify),
            Request::Zones(update) => {
                zones.apply(update);
                self.server.publish(zones.clone());
            }
            Request::Add(key, client) => self.add(&key, Arc::unwrap_or_clone(client), daemon)?,
            Request::Update(key, client) => {
                self.server.update(&key, Arc::unwrap_or_clone(client)).map_err(io::Error::other)?
            }
            Request::Remove(key) => self.remove(&key),
            Request::RemoveAllBut(kept) => self
                .server
                .sandboxes()
                .iter()
                .filter(|key| !kept.contains(*key))
                .for_each(|key| self.remove(key)),
            Request::Status => message::write(daemon, &Ok::<_, String>(self.status()))?,
            Request::Usage(pairs) => {
                // Queries need the lock while a daemon that was suspended does not read.
                let usage = self.filter.0.lock().usage(pairs);
                message::write(daemon, &usage)?;
            }
        }
        Ok(())
    }

    fn status(&self) -> Status {
        let mut answers = self.filter.0.lock();
        Status {
            totals: self.server.totals(),
            netlink_port: answers.netlink_port(),
            warning: answers.warning.take(),
        }
    }

    fn add(&mut self, key: &str, client: DnsClient, daemon: &UnixStream) -> io::Result<()> {
        let udp = receive_descriptor(daemon)?;
        let tcp = receive_descriptor(daemon)?;
        let inode = fstat(&udp)?.st_ino;
        // A new daemon sends the same sockets again, whose queries must go on.
        if self.inodes.get(key) == Some(&inode) {
            return self.server.update(key, client).map_err(io::Error::other);
        }
        self.remove(key);
        self.inodes.insert(key.to_owned(), inode);
        self.server.add(key, client, udp.into(), tcp.into()).map_err(io::Error::other)
    }

    fn remove(&mut self, key: &str) {
        self.inodes.remove(key);
        // Fails if the sandbox was never served.
        let _ = self.server.remove(key);
    }
}

impl weft_dns::server::Egress for Filter {
    fn admits(&self, sandbox: &str, name: &str) -> bool {
        self.0.lock().admits(sandbox, name)
    }

    fn answered(&self, sandbox: &str, name: &str, addresses: &[IpAddr]) -> bool {
        let mut answers = self.0.lock();
        let Err(error) = answers.add(sandbox, name, addresses) else { return true };
        answers.warning = Some(format!("failed to allow the addresses of {name}: {error}"));
        false
    }
}
