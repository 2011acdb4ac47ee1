//! The receive path without threads, for the fuzzer and its regression tests.

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    net::SocketAddr,
    sync::Arc,
};

use boringtun::{noise::rate_limiter::RateLimiter, x25519::PublicKey};

use crate::{
    Cipher, Config, Key, Status, TrafficKey,
    lane::{Lane, Order, Setup},
    message,
    router::stream::{Decoder, Direction, packets},
    sys::Udp,
    tables::Tables,
    verifier::{self, Limiters, RESPONSES, Rules, Shared},
};

/// One lane and a verifier, which only run when they are called.
pub struct Receiver {
    lane: Lane,
    shared: Arc<Shared>,
}

impl Receiver {
    /// Creates a receiver with this configuration, in which nodes have one lane. The ports are
    /// opened in the calling thread's network namespace.
    pub fn new(config: Config) -> io::Result<Self> {
        let tables = Arc::new(Tables::new(config).map_err(io::Error::other)?);
        let shared = Arc::new(Shared::default());
        let (lane, handle) = Lane::new(0, Arc::clone(&shared.queue))?;
        let ports: BTreeSet<u16> = tables.own.iter().flat_map(|own| own.ports.clone()).collect();
        let sockets = ports.into_iter().map(|port| Ok((port, Arc::new(Udp::bind(port)?))));
        let sockets = sockets.collect::<io::Result<BTreeMap<_, _>>>()?;
        let limiter = |key: [u8; 32]| RateLimiter::new(&PublicKey::from(key), RESPONSES);
        let keys = || tables.own.iter().map(|own| own.public);
        let limiters = keys().map(|key| (key, Arc::new(limiter(key.0)))).collect();
        let lanes = vec![handle.clone()];
        *shared.rules.lock() = Arc::new(Rules {
            tables: Arc::clone(&tables),
            limiters: keys().map(|key| (key, Arc::new(Limiters::new(&key)))).collect(),
            lanes: lanes.clone(),
        });
        handle.send_order(Order::Configure(Box::new(Setup { tables, sockets, limiters, lanes })));
        let mut receiver = Self { lane, shared };
        receiver.lane.step();
        Ok(receiver)
    }

    /// Processes a datagram that arrived on one of its ports, and everything that follows from it.
    pub fn take(&mut self, port: u16, source: SocketAddr, datagram: &[u8]) {
        self.lane.take_one(port, source, datagram);
        verifier::drain(&self.shared);
        self.lane.step();
    }

    pub fn status(&mut self) -> Status {
        let mut counters = self.lane.counters();
        counters.merge(self.shared.counters.lock().clone());
        let (peers, drops) = counters.into_parts();
        let (version, devices) = (String::new(), BTreeMap::new());
        Status { version, pid: 0, peers, drops, devices, paths: None }
    }
}

/// Decodes a message of the daemon, and returns it encoded again.
pub fn request(mut bytes: &[u8]) -> io::Result<Vec<u8>> {
    let read: message::Request = message::read(&mut bytes)?;
    if let message::Call::Set(config) = &read.call {
        // Only checks that validation does not panic or take long; the result does not matter.
        let _ = Tables::new(config.clone());
    }
    let mut out = Vec::new();
    message::write(&mut out, &read)?;
    Ok(out)
}

/// Decodes an answer of the engine, and returns it encoded again.
pub fn response(mut bytes: &[u8]) -> io::Result<Vec<u8>> {
    let read: message::Response = message::read(&mut bytes)?;
    let mut out = Vec::new();
    message::write(&mut out, &read)?;
    Ok(out)
}

/// Feeds a relay with datagrams and messages.
pub fn relay(input: &[u8]) {
    crate::paths::fuzzing::run(input);
}

/// Reads `input` as the content of a TLS stream, and then as its records.
///
/// # Panics
/// If the packets of the content do not arrive.
pub fn stream(input: &[u8]) -> io::Result<()> {
    let key = TrafficKey { cipher: Cipher::Aes128Gcm, key: Key([1; 32]), iv: [2; 12], sequence: 0 };
    let (mut sending, mut decoder) = (Direction::new(&key)?, Decoder::new(&key)?);
    let (size, mut records) = (usize::from(input.first().copied().unwrap_or(0)) + 1, Vec::new());
    input.chunks(size).try_for_each(|content| sending.seal(content, &mut records))?;
    let frames = records.chunks(size + 7).map(|part| decoder.take(part));
    let frames = frames.collect::<io::Result<Vec<_>>>()?.concat();
    assert!(packets(&frames).eq(packets(input)), "other packets have arrived");
    assert!(decoder.take(input).unwrap_or_default().is_empty(), "a forged record was accepted");
    Ok(())
}
