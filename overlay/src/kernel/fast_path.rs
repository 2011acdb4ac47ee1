//! The fast path: an eBPF program on busy ports of overlays hands the segments of established TCP
//! connections straight to their next port, past the bridge and its rules.
//!
//! The map is only a cache. Other frames take the bridge, and the kernel detaches the programs when
//! this process ends, so nothing has to be observed, adopted or cleaned up.

mod bpf;
mod program;

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::os::fd::OwnedFd;
use std::sync::{Arc, mpsc};
use std::time::{Duration, Instant};

use nix::net::if_::if_nametoindex;
use rtnetlink::packet_route::{RouteNetlinkMessage, tc::TcMessage};

use self::program::{INTO_SANDBOX, Key, Port};
use super::socket::Socket;
use super::wire::{Message, get_u32};
use crate::compile::fast_path::{Forwarding, forwarding};
use crate::dataplane::Dataplane;

/// Interval at which the traffic of the ports is measured.
const INTERVAL: Duration = Duration::from_secs(1);
/// Bytes in both directions per interval from which a port is busy.
const BUSY_BYTES: u64 = 10_000_000;
/// Bytes that each packet counts in addition. The port of a container that only receives shows
/// nothing but its acknowledgements, because the fast path bypasses its other direction.
const PACKET_BYTES: u64 = 2_000;
/// Time after which a port that is no longer busy loses its program.
const IDLE: Duration = Duration::from_secs(60);
/// Most ports with a program. Each attachment and detachment may wait for an RCU grace period while
/// it holds the kernel's lock for all links, which would delay containers and the daemon's exit.
const PORTS_MAX: usize = 16;
/// Most entries of the map. Frames without an entry take the bridge.
const ENTRIES_MAX: u32 = 1 << 15;

/// A data plane that the kernel has, and the sandboxes for which that is not so.
type Applied = (Arc<Dataplane>, BTreeSet<String>);

/// Handle of the fast path's thread. Dropping it detaches the programs.
#[derive(Debug)]
pub struct FastPath(mpsc::Sender<Applied>);

impl FastPath {
    /// Starts the thread in the calling thread's network namespace.
    ///
    /// # Errors
    /// Fails if no thread can be started.
    pub fn start() -> io::Result<Self> {
        let (sender, updates) = mpsc::channel();
        let thread = std::thread::Builder::new().name("weft-fast-path".to_owned());
        thread.spawn(move || {
            if let Err(error) = run(&updates) {
                tracing::info!(%error, "the fast path is off; it needs Linux 6.6 with eBPF");
            }
        })?;
        Ok(Self(sender))
    }

    /// Follows a data plane that has been applied to all but the `troubled` sandboxes.
    pub fn follow(&self, applied: Arc<Dataplane>, troubled: BTreeSet<String>) {
        // The thread has ended if the kernel has no fast path.
        let _ = self.0.send((applied, troubled));
    }
}

fn run(updates: &mpsc::Receiver<Applied>) -> io::Result<()> {
    let (mut table, mut pending) = (Forwarding::default(), None);
    let mut loaded: Option<Loaded> = None;
    let (mut counters, mut due) = (BTreeMap::new(), Instant::now());
    loop {
        let update = if table.senders.is_empty() && pending.is_none() {
            updates.recv().map_err(Into::into)
        } else {
            updates.recv_timeout(due.saturating_duration_since(Instant::now()))
        };
        match update {
            Ok(update) => pending = updates.try_iter().last().or(Some(update)),
            Err(mpsc::RecvTimeoutError::Timeout) => {}
            Err(mpsc::RecvTimeoutError::Disconnected) => return Ok(()),
        }
        let now = Instant::now();
        // While no program reads the table, an update can wait for the next measurement.
        if let Some((applied, troubled)) = pending.take_if(|_| loaded.is_some() || now >= due) {
            table = forwarding(&applied, &troubled);
            loaded.iter_mut().try_for_each(|loaded| loaded.write(&table))?;
        }
        if now < due {
            continue;
        }
        due = now + INTERVAL;
        if let Some(loaded) = &mut loaded {
            let shaped =
                shaped_devices(&mut loaded.socket).unwrap_or_else(|| loaded.shaped.clone());
            if std::mem::replace(&mut loaded.shaped, shaped) != loaded.shaped {
                loaded.write(&table)?;
            }
        }
        for name in busy_ports(&table, &mut counters) {
            let loaded = match &mut loaded {
                Some(loaded) => loaded,
                none => none.insert(Loaded::new(&table)?),
            };
            loaded.attach(&name, &table, now)?;
        }
        loaded.take_if(|loaded| loaded.detach_idle(now));
    }
}

/// Returns the senders that were busy since `counters` were read, busiest first.
fn busy_ports(table: &Forwarding, counters: &mut BTreeMap<String, u64>) -> Vec<String> {
    let devices = std::fs::read_to_string("/proc/thread-self/net/dev").unwrap_or_default();
    let bytes = devices.lines().filter_map(|line| {
        let (name, numbers) = line.trim_start().split_once(':')?;
        table.senders.get(name)?;
        let numbers = Vec::from_iter(numbers.split_whitespace().flat_map(str::parse::<u64>));
        // Eight columns for each direction begin with its bytes and packets.
        let (directions, _) = numbers.as_chunks::<8>();
        Some((name.to_owned(), directions.iter().map(|it| it[0] + it[1] * PACKET_BYTES).sum()))
    });
    let before = std::mem::replace(counters, bytes.collect());
    let traffic = counters.iter().filter_map(|(name, bytes)| {
        Some((bytes.checked_sub(*before.get(name)?).filter(|it| *it >= BUSY_BYTES)?, name))
    });
    BTreeSet::from_iter(traffic).into_iter().rev().map(|(_, name)| name.clone()).collect()
}

/// Returns the indexes of the devices that somebody has given a queueing discipline with tc.
fn shaped_devices(socket: &mut Socket) -> Option<BTreeSet<u32>> {
    let question = Message::dump(&RouteNetlinkMessage::GetQueueDiscipline(TcMessage::default()));
    let found = socket.dump("queueing disciplines", &question, |message, found| {
        // Index and handle of `struct tcmsg`. The kernel's default has the handle 0.
        found.extend(get_u32(message.body, 4).filter(|_| get_u32(message.body, 8) != Some(0)));
    });
    found.ok().map(BTreeSet::from_iter)
}

/// The map and the programs in the kernel.
struct Loaded {
    map: bpf::Map,
    entries: BTreeMap<Key, u32>,
    for_sandboxes: OwnedFd,
    for_tunnels: OwnedFd,
    attached: BTreeMap<String, Attached>,
    /// Devices that are left to the bridge, because the programs would bypass their limits.
    shaped: BTreeSet<u32>,
    socket: Socket,
}

struct Attached {
    index: u32,
    last_busy: Instant,
    _link: OwnedFd,
}

impl Loaded {
    fn new(table: &Forwarding) -> io::Result<Self> {
        let map = bpf::Map::new(ENTRIES_MAX)?;
        let for_sandboxes = bpf::load(&program::assemble(Port::Sandbox, &map))?;
        let for_tunnels = bpf::load(&program::assemble(Port::Tunnel, &map))?;
        let (entries, attached) = Default::default();
        let mut socket = Socket::open(libc::NETLINK_ROUTE).map_err(io::Error::other)?;
        let shaped = shaped_devices(&mut socket).unwrap_or_default();
        let mut loaded =
            Self { map, entries, for_sandboxes, for_tunnels, attached, shaped, socket };
        loaded.write(table)?;
        Ok(loaded)
    }

    /// Makes the map match `table`, and detaches the programs of ports that have left it.
    fn write(&mut self, table: &Forwarding) -> io::Result<()> {
        let indexes = table.senders.keys().filter_map(|it| Some((it, self.usable_index(it)?)));
        let indexes = BTreeMap::from_iter(indexes);
        let mut wanted = BTreeMap::new();
        for (name, sender) in &table.senders {
            let Some(&index) = indexes.get(name) else { continue };
            match &sender.source {
                None => wanted.extend([(Key::tunnel(index), sender.vni)]),
                Some((mac, addresses)) => wanted
                    .extend(addresses.iter().map(|it| (Key::source(index, *mac, *it), sender.vni))),
            }
        }
        for ((vni, mac), name) in &table.destinations {
            let is_veth = table.senders.get(name).is_some_and(|port| port.source.is_some());
            let value = indexes.get(name).map(|it| if is_veth { it | INTO_SANDBOX } else { *it });
            wanted.extend(value.map(|value| (Key::destination(*vni, *mac), value)));
        }
        for key in self.entries.keys().filter(|key| !wanted.contains_key(key)) {
            self.map.remove(&key.0)?;
        }
        self.entries.retain(|key, _| wanted.contains_key(key));
        for (key, value) in wanted {
            let has_room = self.entries.len() < ENTRIES_MAX as usize;
            if self.entries.get(&key).map_or(has_room, |old| *old != value) {
                self.map.insert(&key.0, value)?;
                self.entries.insert(key, value);
            }
        }
        self.attached.retain(|name, port| indexes.get(name) == Some(&port.index));
        Ok(())
    }

    /// Gives a busy port its program, unless too many have one.
    fn attach(&mut self, name: &str, table: &Forwarding, now: Instant) -> io::Result<()> {
        if let Some(port) = self.attached.get_mut(name) {
            port.last_busy = now;
            return Ok(());
        }
        let sender = table.senders.get(name).filter(|_| self.attached.len() < PORTS_MAX);
        let (Some(sender), Some(index)) = (sender, self.usable_index(name)) else { return Ok(()) };
        let program = if sender.source.is_some() { &self.for_sandboxes } else { &self.for_tunnels };
        match bpf::attach(program, index) {
            Ok(link) => {
                tracing::debug!(port = name, "a busy port takes the fast path");
                self.attached.insert(name.into(), Attached { index, last_busy: now, _link: link });
                Ok(())
            }
            Err(error) if error.raw_os_error() == Some(libc::ENODEV) => Ok(()),
            Err(error) => Err(error),
        }
    }

    fn usable_index(&self, name: &str) -> Option<u32> {
        if_nametoindex(name).ok().filter(|index| !self.shaped.contains(index))
    }

    /// Detaches the programs of idle ports. Returns whether none is left.
    fn detach_idle(&mut self, now: Instant) -> bool {
        self.attached.retain(|_, port| now.duration_since(port.last_busy) < IDLE);
        self.attached.is_empty()
    }
}
