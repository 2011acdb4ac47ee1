//! Names outside the cluster: forwarded to the client's upstream servers from the host's namespace,
//! and cached.
//!
//! Queries are written anew (random ID, random port, random letter case of the name, only the
//! question and an OPT record), and answers are parsed and checked before any part of them is used.
//! So an upstream server sees nothing of a client except its question, and a client receives
//! nothing but valid answers to it.

mod cache;
#[doc(hidden)]
pub mod fuzzing;
mod order;
mod relay;
mod upstream;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Instant;

use futures::FutureExt;
use futures::future::{BoxFuture, Shared, WeakShared};
use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use cache::{Cache, Key};
use order::UnresponsiveServers;
use relay::Relay;
pub use upstream::UpstreamError;

use crate::answer::ForwardedQuery;
use crate::codec::Rcode;
use crate::limits::{FORWARD_IN_FLIGHT, FORWARD_WAITING};
use crate::upstreams::Upstreams;

/// A query in flight, shared by all clients that wait for its answer.
type InFlightQuery = Shared<BoxFuture<'static, Option<Arc<Relay>>>>;

/// Queries upstream servers for all sandboxes and caches their answers. Cached answers and queries
/// in flight are shared by question and list of servers: sandboxes with other servers never share
/// answers.
#[derive(Debug, Default)]
pub(crate) struct Forwarder {
    cache: Mutex<Cache>,
    pending: Mutex<BTreeMap<Key, WeakShared<BoxFuture<'static, Option<Arc<Relay>>>>>>,
    silent: UnresponsiveServers,
}

/// Limits on the upstream queries of one sandbox.
#[derive(Debug)]
pub(crate) struct Quota {
    waiting: Arc<Semaphore>,
    in_flight: Arc<Semaphore>,
}

/// Permission of one client to wait for an answer.
pub(crate) struct QuerySlot {
    _waiting: OwnedSemaphorePermit,
    in_flight: Arc<Semaphore>,
}

impl Default for Quota {
    fn default() -> Self {
        Self {
            waiting: Arc::new(Semaphore::new(FORWARD_WAITING)),
            in_flight: Arc::new(Semaphore::new(FORWARD_IN_FLIGHT)),
        }
    }
}

impl Quota {
    /// Returns `None` if too many clients of the sandbox are waiting already.
    pub(crate) fn wait(&self) -> Option<QuerySlot> {
        let waiting = self.waiting.clone().try_acquire_owned().ok()?;
        Some(QuerySlot { _waiting: waiting, in_flight: self.in_flight.clone() })
    }
}

impl Forwarder {
    pub(crate) fn cached_reply(
        &self,
        upstreams: &Upstreams,
        external: &ForwardedQuery,
    ) -> Option<Vec<u8>> {
        let key = Key::new(upstreams, external);
        let (relay, age) = self.cache.lock().get(&key, Instant::now())?;
        Some(relay.reply(external, age))
    }

    /// Returns the reply of the servers; SERVFAIL if none answered in time.
    pub(crate) async fn ask(
        self: Arc<Self>,
        upstreams: Upstreams,
        external: ForwardedQuery,
        place: QuerySlot,
    ) -> Vec<u8> {
        let key = Key::new(&upstreams, &external);
        let pending_query = match self.pending_query(&key) {
            Some(pending_query) => pending_query,
            None => {
                let turn = place.in_flight.clone().acquire_owned();
                let Ok(Ok(turn)) = tokio::time::timeout(upstreams.timeout, turn).await else {
                    return external.reply(Rcode::ServFail);
                };
                // Another client may have completed the same question meanwhile.
                if let Some(reply) = self.cached_reply(&upstreams, &external) {
                    return reply;
                }
                self.pending_query(&key)
                    .unwrap_or_else(|| self.start(key, upstreams, &external, turn))
            }
        };
        match pending_query.await {
            Some(relay) => relay.reply(&external, 0),
            None => external.reply(Rcode::ServFail),
        }
    }

    fn pending_query(&self, key: &Key) -> Option<InFlightQuery> {
        self.pending.lock().get(key).and_then(WeakShared::upgrade)
    }

    /// Starts a query. It stays in flight, and keeps its slot, as long as any client waits for the
    /// answer, even if the first one has gone.
    fn start(
        self: &Arc<Self>,
        key: Key,
        upstreams: Upstreams,
        external: &ForwardedQuery,
        turn: OwnedSemaphorePermit,
    ) -> InFlightQuery {
        let landing = InFlightGuard { forwarder: self.clone(), key: key.clone(), _turn: turn };
        let question = external.clone();
        let pending_query = async move {
            let found = order::ask(&upstreams, &question, &landing.forwarder.silent).await?;
            let relay = Arc::new(found.relay);
            if found.keep {
                let key = landing.key.clone();
                landing.forwarder.cache.lock().insert(key, relay.clone(), Instant::now());
            }
            Some(relay)
        };
        let pending_query = pending_query.boxed().shared();
        if let Some(weak) = pending_query.downgrade() {
            self.pending.lock().insert(key, weak);
        }
        pending_query
    }
}

/// Removes a query in flight when it ends, with an answer or because no client waits for it any
/// more.
struct InFlightGuard {
    forwarder: Arc<Forwarder>,
    key: Key,
    _turn: OwnedSemaphorePermit,
}

impl Drop for InFlightGuard {
    fn drop(&mut self) {
        self.forwarder.pending.lock().remove(&self.key);
    }
}
