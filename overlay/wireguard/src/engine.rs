//! The engine: turns a configuration into sockets and lanes, and keeps those that have not changed.

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    net::TcpStream,
    sync::{Arc, mpsc},
    thread::{self, JoinHandle},
    time::{Duration, Instant},
};

use boringtun::{noise::rate_limiter::RateLimiter, x25519::PublicKey};

use crate::{
    Config, Handover, Key, Status,
    lane::{Counters, Handle, Lane, Order, Report, Setup},
    router::Router,
    sys::Udp,
    tables::{BadConfig, Tables},
    verifier::{self, Limiters, RESPONSES, Rules, Shared},
};

/// Timeout for a lane's report; a lane is never busy for long.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(2);

/// How long packets may still use former keys after others were put first. A node that does not
/// answer within this time has no packets to lose, and must not delay the others.
const MOVE_TIMEOUT: Duration = Duration::from_secs(2);
/// Polling interval while packets use former keys; a handshake takes about a millisecond.
const MOVE_POLL: Duration = Duration::from_millis(5);

/// Carries packets from its configuration until it is dropped.
pub struct Engine {
    tables: Arc<Tables>,
    sockets: BTreeMap<u16, Arc<Udp>>,
    limiters: BTreeMap<Key, Arc<RateLimiter>>,
    lanes: Vec<Running>,
    /// Counters of lanes that have ended.
    ended: Counters,
    sifters: BTreeMap<Key, Arc<Limiters>>,
    shared: Arc<Shared>,
    router: Option<Router>,
}

/// A lane and its thread.
struct Running {
    handle: Handle,
    thread: JoinHandle<io::Result<()>>,
}

/// Why a configuration was rejected. The previous one stays in effect.
#[derive(Debug, thiserror::Error)]
pub enum Refused {
    #[error("invalid configuration")]
    Config(#[from] BadConfig),
    #[error("failed to listen on UDP port {port}")]
    Port {
        port: u16,
        #[source]
        source: io::Error,
    },
    #[error("failed to start a thread")]
    Thread(#[source] io::Error),
}

impl Engine {
    /// Starts an engine without a configuration.
    pub fn new() -> io::Result<Self> {
        let shared = Arc::new(Shared::default());
        let theirs = Arc::clone(&shared);
        thread::Builder::new().name("verifier".to_owned()).spawn(move || verifier::run(&theirs))?;
        Ok(Self {
            tables: Arc::default(),
            sockets: BTreeMap::new(),
            limiters: BTreeMap::new(),
            lanes: Vec::new(),
            ended: Counters::default(),
            sifters: BTreeMap::new(),
            shared,
            router: None,
        })
    }

    /// Replaces the configuration. If it puts other keys first, packets use them when this returns.
    /// Sessions, sockets and devices that are also part of the new configuration are not touched,
    /// and none of their packets are lost.
    ///
    /// # Errors
    /// Fails if the configuration is invalid; nothing has changed then. A missing device is no
    /// error: the engine waits for it.
    pub fn set(&mut self, config: Config) -> Result<(), Refused> {
        if config == self.tables.config {
            return Ok(());
        }
        let tables = Arc::new(Tables::new(config)?);
        let turned = self.tables.sends_by_other_keys(&tables);
        let sockets = self.bind(&tables)?;
        while self.lanes.len() < tables.lanes() {
            let lane = self.start(self.lanes.len()).map_err(Refused::Thread)?;
            self.lanes.push(lane);
        }
        // Before the lanes, which may send a handshake by a detour at once.
        self.follow_paths(&tables.config).map_err(Refused::Thread)?;
        self.sockets = sockets;
        self.tables = tables;
        self.follow_identities();
        // The other lanes must not hand frames to a lane that has ended, so they are reconfigured
        // first.
        let ending = self.lanes.split_off(self.tables.lanes());
        self.publish();
        for lane in ending {
            self.end(lane);
        }
        if turned {
            self.wait_until_moved();
        }
        Ok(())
    }

    fn follow_paths(&mut self, config: &Config) -> io::Result<()> {
        match (&self.router, &config.paths) {
            (_, None) => self.router = None,
            (None, Some(paths)) => self.router = Some(Router::start(paths.clone())?),
            (Some(_), _) if config.paths == self.tables.config.paths => {}
            (Some(router), Some(paths)) => router.configure(paths.clone()),
        }
        Ok(())
    }

    /// Takes over a TLS connection with another node.
    pub fn adopt(&self, socket: TcpStream, handover: &Handover) -> io::Result<()> {
        let router = self.router.as_ref().ok_or_else(|| io::Error::other("it has no paths"))?;
        router.adopt(socket, handover)
    }

    /// Waits, at most for [`MOVE_TIMEOUT`], until no packet is sent with former keys, so that they
    /// can be removed.
    fn wait_until_moved(&self) {
        let begun = Instant::now();
        let moving = |lane: &Running| ask(&lane.handle).is_some_and(|it| !it.moving.is_empty());
        while begun.elapsed() < MOVE_TIMEOUT && self.lanes.iter().any(moving) {
            thread::sleep(MOVE_POLL);
        }
    }

    /// Returns the sockets of a configuration; open ones are reused.
    fn bind(&self, tables: &Tables) -> Result<BTreeMap<u16, Arc<Udp>>, Refused> {
        let ports: BTreeSet<u16> = tables.own.iter().flat_map(|own| own.ports.clone()).collect();
        let bind = |port| match self.sockets.get(&port) {
            Some(socket) => Ok((port, Arc::clone(socket))),
            None => Udp::bind(port)
                .map(|socket| (port, Arc::new(socket)))
                .map_err(|source| Refused::Port { port, source }),
        };
        ports.into_iter().map(bind).collect()
    }

    fn start(&self, number: usize) -> io::Result<Running> {
        let (lane, handle) = Lane::new(number, Arc::clone(&self.shared.queue))?;
        let thread = thread::Builder::new().name(format!("lane-{number}")).spawn(|| lane.run())?;
        Ok(Running { handle, thread })
    }

    fn end(&mut self, lane: Running) {
        if let Some(report) = ask(&lane.handle) {
            self.ended.merge(report.counters);
        }
        lane.handle.send_order(Order::Stop);
        // The result only says that polling failed, and then nothing is left to stop.
        let _ = lane.thread.join();
    }

    fn follow_identities(&mut self) {
        let own: Vec<Key> = self.tables.own.iter().map(|own| own.public).collect();
        self.limiters.retain(|key, _| own.contains(key));
        self.sifters.retain(|key, _| own.contains(key));
        for key in own {
            let limiter = || Arc::new(RateLimiter::new(&PublicKey::from(key.0), RESPONSES));
            self.limiters.entry(key).or_insert_with(limiter);
            self.sifters.entry(key).or_insert_with(|| Arc::new(Limiters::new(&key)));
        }
        let nodes = &self.tables.config.nodes;
        self.ended.keep(|node| nodes.contains_key(&node));
    }

    /// Configures all threads, and waits until the lanes have applied it.
    fn publish(&self) {
        let lanes: Vec<Handle> = self.lanes.iter().map(|lane| lane.handle.clone()).collect();
        for (number, lane) in lanes.iter().enumerate() {
            let ports = self.tables.own.iter().filter_map(|own| own.ports.get(number));
            let socket = |port: &u16| Some((*port, Arc::clone(self.sockets.get(port)?)));
            lane.send_order(Order::Configure(Box::new(Setup {
                tables: Arc::clone(&self.tables),
                sockets: ports.filter_map(socket).collect(),
                limiters: self.limiters.clone(),
                lanes: lanes.clone(),
            })));
        }
        // A lane handles its orders in sequence, so an answer means that the earlier ones are done.
        for lane in &lanes {
            ask(lane);
        }
        // After the lanes, which must know a node before they receive its initiations.
        *self.shared.rules.lock() = Arc::new(Rules {
            tables: Arc::clone(&self.tables),
            limiters: self.sifters.clone(),
            lanes,
        });
    }

    /// Returns the configuration, with each private key replaced by its public half.
    pub fn config(&self) -> Config {
        self.tables.config.without_private_keys()
    }

    pub fn status(&self) -> Status {
        let mut counters = self.ended.clone();
        let mut devices = BTreeMap::new();
        for report in self.lanes.iter().filter_map(|lane| ask(&lane.handle)) {
            counters.merge(report.counters);
            devices.extend(report.devices);
        }
        counters.merge(self.shared.counters.lock().clone());
        let (peers, drops) = counters.into_parts();
        Status {
            version: env!("CARGO_PKG_VERSION").to_owned(),
            pid: std::process::id(),
            peers,
            drops,
            devices,
            paths: self.router.as_ref().map(Router::status),
        }
    }
}

impl Drop for Engine {
    fn drop(&mut self) {
        self.shared.queue.close();
        for lane in std::mem::take(&mut self.lanes) {
            self.end(lane);
        }
    }
}

/// Asks a lane for its report; `None` if the lane has ended.
fn ask(lane: &Handle) -> Option<Report> {
    let (sender, answer) = mpsc::sync_channel(1);
    lane.send_order(Order::Report(sender));
    answer.recv_timeout(ANSWER_TIMEOUT).ok()
}
