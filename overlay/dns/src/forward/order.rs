//! Queries several servers in the order of resolv.conf(5): the next one if one fails or is silent,
//! then all of them again. Answers of earlier servers are still accepted then. While an earlier
//! server may still answer, an NXDOMAIN of a later one does not count: a company's servers know
//! names that public ones deny.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use futures::future::{BoxFuture, FutureExt};
use futures::stream::{FuturesUnordered, StreamExt};
use parking_lot::Mutex;
use tokio::time::Instant;

use super::relay::Relay;
use super::upstream::{self, UpstreamError};
use crate::answer::ForwardedQuery;
use crate::limits::{UPSTREAM_HEAD_START, UPSTREAMS};
use crate::upstreams::Upstreams;

/// Most silent servers that are remembered; if there are more, all are treated as new.
const SILENT_MAX: usize = 256;

/// Servers that have not answered recently, and the position where the next query starts with
/// `rotate`.
#[derive(Debug, Default)]
pub(super) struct UnresponsiveServers {
    servers: Mutex<BTreeSet<SocketAddr>>,
    turn: AtomicUsize,
}

impl UnresponsiveServers {
    fn mark_silent(&self, server: SocketAddr) {
        let mut servers = self.servers.lock();
        if servers.len() >= SILENT_MAX {
            servers.clear();
        }
        servers.insert(server);
    }

    /// Returns the head start of a server over later ones.
    fn precedence(&self, server: SocketAddr, timeout: Duration) -> Duration {
        match self.servers.lock().contains(&server) {
            true => timeout.min(UPSTREAM_HEAD_START),
            false => timeout,
        }
    }
}

pub(super) struct Found {
    pub(super) relay: Relay,
    /// Whether it may be cached; false for an NXDOMAIN by a server that is not the first.
    pub(super) keep: bool,
}

/// Queries the servers until one has an answer.
pub(super) async fn ask(
    upstreams: &Upstreams,
    external: &ForwardedQuery,
    silent: &UnresponsiveServers,
) -> Option<Found> {
    let mut servers = upstreams.servers.clone();
    servers.truncate(UPSTREAMS);
    if upstreams.rotate && !servers.is_empty() {
        let turn = silent.turn.fetch_add(1, Ordering::Relaxed) % servers.len();
        servers.rotate_left(turn);
    }
    let among = |servers| {
        let (turns, last, asked, open, denial, reached) = Default::default();
        Round { servers, upstreams, external, silent, turns, last, asked, open, denial, reached }
    };
    let mut round = among(&servers);
    let found = round.run().await;
    if found.is_some() || round.reached || upstreams.behind_stub.is_empty() {
        return found;
    }
    among(&upstreams.behind_stub).run().await
}

/// Answer of a server, with the server's position in the order.
type ServerAnswer = (usize, Result<Relay, UpstreamError>);

struct Round<'a> {
    servers: &'a [SocketAddr],
    upstreams: &'a Upstreams,
    external: &'a ForwardedQuery,
    silent: &'a UnresponsiveServers,
    /// Number of queries sent: each server gets `attempts`, in turn.
    turns: usize,
    /// Server that was queried last.
    last: usize,
    asked: FuturesUnordered<BoxFuture<'a, ServerAnswer>>,
    /// Servers that have not answered, and the end of their head start over later ones.
    open: BTreeMap<usize, Instant>,
    /// NXDOMAIN of the earliest server that returned one.
    denial: Option<(usize, Relay)>,
    /// Whether any server was reachable.
    reached: bool,
}

impl Round<'_> {
    async fn run(&mut self) -> Option<Found> {
        let most = self.servers.len() * self.upstreams.attempts as usize;
        let mut next = Instant::now();
        loop {
            let decided = self.decided();
            if decided.is_some_and(|at| at <= Instant::now()) {
                return self.denied();
            }
            let more = self.turns < most && self.denial.is_none();
            tokio::select! {
                Some((at, result)) = self.asked.next() => {
                    if let Some(found) = self.handle_answer(at, result) {
                        return Some(found);
                    }
                    if at == self.last && !self.open.contains_key(&at) {
                        next = Instant::now();
                    }
                }
                () = tokio::time::sleep_until(next), if more => next = self.take_turn(),
                () = tokio::time::sleep_until(decided.unwrap_or(next)), if decided.is_some() => {}
                else => return self.denied(),
            }
        }
    }

    /// Queries the next server, unless it has answered; returns when the one after it is due.
    fn take_turn(&mut self) -> Instant {
        if self.open.contains_key(&self.last) {
            self.silent.mark_silent(self.servers[self.last]);
        }
        let (now, count) = (Instant::now(), self.servers.len());
        let (at, first) = (self.turns % count, self.turns < count);
        self.turns += 1;
        if !first && !self.open.contains_key(&at) {
            return now;
        }
        let (server, external, timeout) = (self.servers[at], self.external, self.upstreams.timeout);
        let asking = async move { (at, upstream::exchange(server, external, timeout).await) };
        self.asked.push(asking.boxed());
        self.last = at;
        let precedence = self.silent.precedence(server, timeout);
        self.open.entry(at).or_insert(now + precedence);
        // The client waits `timeout` for this resolver, so all servers are queried within that
        // time.
        now + precedence.min(timeout / u32::try_from(count).unwrap_or(u32::MAX))
    }

    /// Processes an answer; returns it if it counts immediately.
    fn handle_answer(&mut self, at: usize, result: Result<Relay, UpstreamError>) -> Option<Found> {
        if !matches!(result, Err(UpstreamError::UnresponsiveServers { .. })) {
            self.open.remove(&at);
            self.silent.servers.lock().remove(&self.servers[at]);
        }
        self.reached |= !matches!(result, Err(UpstreamError::Io { .. }));
        match result {
            Ok(_) if self.denial.as_ref().is_some_and(|(earlier, _)| *earlier < at) => None,
            Ok(relay) if at > 0 && relay.is_denial() => {
                self.denial = Some((at, relay));
                None
            }
            Ok(relay) => Some(Found { relay, keep: true }),
            Err(error) => {
                tracing::debug!(%error, "upstream server failed");
                None
            }
        }
    }

    /// Returns when the NXDOMAIN counts, if there is one: as soon as the head start of all earlier
    /// servers is over.
    fn decided(&self) -> Option<Instant> {
        let (at, _) = self.denial.as_ref()?;
        let earlier = self.open.range(..at).map(|(_, until)| *until).max();
        Some(earlier.unwrap_or_else(Instant::now))
    }

    fn denied(&mut self) -> Option<Found> {
        self.denial.take().map(|(_, relay)| Found { relay, keep: false })
    }
}
