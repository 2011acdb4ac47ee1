//! The gateway's process: one thread moves the packets, and one reads the daemon's messages.

use std::{
    collections::BTreeMap,
    fs::File,
    io::{self, Read as _, Write as _},
    os::{
        fd::AsFd as _,
        unix::net::{UnixListener, UnixStream},
    },
    path::Path,
    process::ExitCode,
    sync::{Arc, mpsc},
    thread,
    time::{Duration, Instant, SystemTime},
};

use nix::sys::socket::{Backlog, getsockopt, listen, sockopt};

use super::{
    config::{Config, DeviceStatus, Statuses, limit_time},
    peers::{Number, Output, PACKET_MAX, Peers, Route},
    socket::Socket,
};
use crate::{
    Key, message,
    sys::{Poller, Wake, confine, exit_on_panic, receive_descriptor},
};

/// The first argument of the process.
pub const VERB: &str = "gateway";
const TICK: Duration = Duration::from_secs(1);
/// How long a new process waits for its configuration.
const FIRST_ORDER: Duration = Duration::from_secs(30);
/// Most packets from one descriptor before the others have their turn.
const BATCH: usize = 64;
// Tokens of the poller. The others are the numbers of devices.
const ORDERS: u64 = u64::MAX;
const DATAGRAMS: u64 = u64::MAX - 1;

/// A message of the daemon, and the connection for the answer.
type Order = (Change, UnixStream);

enum Change {
    Config(Option<Config>),
    /// With the last status that the daemon knows.
    Interfaces(Vec<(Key, DeviceStatus, File)>),
}

/// Entry point of `weft gateway`, whose standard output is the socket that the daemon connects to.
pub fn main(run_dir: &Path) -> ExitCode {
    exit_on_panic();
    let Err(error) = run(run_dir) else { return ExitCode::SUCCESS };
    // Writing fails if the daemon that started this process is gone.
    let _ = writeln!(io::stderr(), "error: {VERB}: {error}");
    ExitCode::FAILURE
}

fn run(run_dir: &Path) -> io::Result<()> {
    if getsockopt(&io::stdout(), sockopt::AcceptConn) != Ok(true) {
        return Err(io::Error::other("only the daemon starts this process"));
    }
    let listener = UnixListener::from(io::stdout().as_fd().try_clone_to_owned()?);
    // Makes this process the peer of new connections, so that the daemon can end it if it hangs.
    listen(&listener, Backlog::MAXCONN)?;
    listener.set_nonblocking(false)?;
    confine(&weft_os::confine::GATEWAY, run_dir)?;
    let (poller, wake) = (Poller::new()?, Arc::new(Wake::new()?));
    poller.watch(&*wake, ORDERS)?;
    let ((sender, orders), theirs) = (mpsc::channel(), Arc::clone(&wake));
    thread::Builder::new().spawn(move || accept(&listener, &sender, &theirs))?;
    let mut gateway = Gateway::new(poller);
    gateway.obey(orders.recv_timeout(FIRST_ORDER).map_err(io::Error::other)?);
    let (mut ready, mut buffer, mut ticked) = (Vec::new(), vec![0; PACKET_MAX], Instant::now());
    while !gateway.peers.all().is_empty() {
        gateway.poller.wait(Some(TICK.saturating_sub(ticked.elapsed())), &mut ready)?;
        if ticked.elapsed() >= TICK {
            ticked = Instant::now();
            gateway.peers.tick(SystemTime::now(), &mut gateway.ends);
        }
        for token in &ready {
            match *token {
                ORDERS => {
                    wake.take();
                    orders.try_iter().for_each(|order| gateway.obey(order));
                }
                DATAGRAMS => gateway.read_datagrams(&mut buffer),
                number => gateway.read_packets(number as Number, &mut buffer),
            }
        }
    }
    Ok(())
}

fn accept(listener: &UnixListener, orders: &mpsc::Sender<Order>, wake: &Wake) {
    for stream in listener.incoming() {
        let Ok(stream) = stream else {
            // Out of file descriptors.
            thread::sleep(TICK);
            continue;
        };
        let caller = getsockopt(&stream, sockopt::PeerCredentials);
        if caller.is_ok_and(|it| [0, nix::unistd::geteuid().as_raw()].contains(&it.uid())) {
            // The daemon closes the connection when it has no more to say.
            let _ = read_orders(&stream, orders, wake);
        }
    }
}

fn read_orders(
    mut stream: &UnixStream,
    orders: &mpsc::Sender<Order>,
    wake: &Wake,
) -> io::Result<()> {
    let pass = move |change| {
        orders.send((change, stream.try_clone()?)).map(|()| wake.wake()).map_err(io::Error::other)
    };
    limit_time(stream)?;
    pass(Change::Config(message::read(&mut stream)?))?;
    let resumed = message::read::<Statuses>(&mut stream)?.into_iter();
    let interfaces = resumed.map(|(key, last)| Ok((key, last, receive_descriptor(stream)?.into())));
    pass(Change::Interfaces(interfaces.collect::<io::Result<_>>()?))
}

/// The descriptors that packets leave through. A packet that one of them refuses is lost.
#[derive(Default)]
struct Ends {
    socket: Option<Socket>,
    interfaces: BTreeMap<Number, File>,
}

impl Output for Ends {
    fn send_to_device(&mut self, route: Route, datagram: &[u8]) {
        let _ = self.socket.as_ref().map(|socket| socket.send(route, datagram));
    }

    fn send_to_network(&mut self, number: Number, packet: &[u8]) {
        let _ = self.interfaces.get_mut(&number).map(|file| file.write(packet));
    }
}

impl Ends {
    fn listen(&mut self, poller: &Poller, port: u16) -> Result<(), String> {
        if self.socket.is_none() {
            let socket =
                Socket::bind(port).and_then(|it| poller.watch(&it, DATAGRAMS).map(|()| it));
            let failed = |error| format!("failed to listen on port {port}/udp: {error}");
            self.socket = Some(socket.map_err(failed)?);
        }
        Ok(())
    }
}

struct Gateway {
    poller: Poller,
    /// Private key and port, once they are configured.
    identity: Option<(Key, u16)>,
    peers: Peers,
    ends: Ends,
}

impl Gateway {
    fn new(poller: Poller) -> Self {
        let peers = Peers::new(Key(rand::random()));
        Self { poller, identity: None, peers, ends: Ends::default() }
    }

    fn obey(&mut self, (change, mut stream): Order) {
        match change {
            Change::Config(config) => self.configure(config),
            Change::Interfaces(interfaces) => {
                for (key, last, file) in interfaces {
                    if let Some(number) = self.peers.resume(key, last)
                        && self.poller.watch(&file, number.into()).is_ok()
                    {
                        self.ends.interfaces.insert(number, file);
                    }
                }
            }
        }
        let error = self.identity.and_then(|(_, port)| self.ends.listen(&self.poller, port).err());
        let statuses = self.peers.all().iter().map(|(number, peer)| {
            let lacks_interface = !self.ends.interfaces.contains_key(number);
            (
                peer.key,
                DeviceStatus { error: error.clone(), lacks_interface, ..peer.status.clone() },
            )
        });
        // A daemon that gets no answer asks again.
        let _ = message::write(&mut stream, &statuses.collect::<Statuses>());
    }

    fn configure(&mut self, config: Option<Config>) {
        let identity = config.as_ref().map(|it| (it.private_key, it.port));
        let is_new = std::mem::replace(&mut self.identity, identity) != identity;
        if is_new {
            self.peers.set(BTreeMap::new(), &mut self.ends);
            self.ends = Ends::default();
        }
        let Some(Config { private_key, devices, .. }) = config else { return };
        if is_new {
            self.peers = Peers::new(private_key);
        }
        self.peers.set(devices, &mut self.ends);
        self.ends.interfaces.retain(|number, _| self.peers.all().contains_key(number));
    }

    fn read_datagrams(&mut self, buffer: &mut [u8]) {
        let now = SystemTime::now();
        for _ in 0..BATCH {
            let received = self.ends.socket.as_ref().and_then(|socket| socket.receive(buffer));
            let Some((length, route)) = received else { return };
            self.peers.take_datagram(route, &buffer[..length], now, &mut self.ends);
        }
    }

    fn read_packets(&mut self, number: Number, buffer: &mut [u8]) {
        for _ in 0..BATCH {
            let Some(file) = self.ends.interfaces.get_mut(&number) else { return };
            match file.read(buffer) {
                Ok(length) => self.peers.take_packet(number, &buffer[..length], &mut self.ends),
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => return,
                // The interface was deleted. The next configuration creates it again.
                Err(_) => _ = self.ends.interfaces.remove(&number),
            }
        }
    }
}
