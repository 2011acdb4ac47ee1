//! State of one served sandbox: its identity, limits and counters.

use std::future::Future;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Instant;

use arc_swap::ArcSwap;
use rand::Rng;

use super::search::Searches;
use super::{Origin, Shared, egress};
use crate::answer::{Answer, ForwardedQuery, Transport, answer};
use crate::codec::{ANSWER_COUNT, Rcode, name, query, u16_at};
use crate::dns_client::DnsClient;
use crate::forward::Quota;
use crate::resolve::is_claimed;

#[derive(Debug)]
pub(crate) struct Sandbox {
    key: Arc<str>,
    shared: Arc<Shared>,
    dns_client: ArcSwap<DnsClient>,
    quota: Quota,
    searches: Searches,
    pub(crate) counters: Counters,
}

pub(crate) enum Step<F> {
    /// The reply is in the buffer.
    Reply,
    Silence,
    /// The reply is available later.
    Later(F),
}

impl Sandbox {
    pub(crate) fn new(key: &str, shared: Arc<Shared>, dns_client: DnsClient) -> Self {
        Self {
            key: key.into(),
            shared,
            dns_client: ArcSwap::from_pointee(dns_client),
            quota: Quota::default(),
            searches: Searches::default(),
            counters: Counters::default(),
        }
    }

    pub(crate) fn update(&self, dns_client: DnsClient) {
        // A store visits every thread.
        if **self.dns_client.load() != dns_client {
            self.dns_client.store(Arc::new(dns_client));
        }
    }

    pub(crate) async fn ending(&self) {
        self.shared.ending.wait().await;
    }

    /// Answers a message into `out`, or returns a future with the reply.
    pub(crate) fn step<R: Rng>(
        &self,
        message: &[u8],
        transport: Transport,
        rng: &mut R,
        out: &mut Vec<u8>,
    ) -> Step<impl Future<Output = Vec<u8>> + Send + use<R>> {
        Counters::add(&self.counters.queries, 1);
        Counters::add(&self.counters.query_bytes, message.len());
        let (zones, dns_client) = (self.shared.zones.load(), self.dns_client.load());
        // Only the queries of a client with search domains are parsed a second time.
        let searchable = || dns_client.search.first().and_then(|_| query::parse(message).ok());
        match answer(&zones, &dns_client, message, transport, rng, out) {
            Answer::Reply => {
                if u16_at(out, ANSWER_COUNT) == Some(0)
                    && let Some(query) = searchable()
                    && is_claimed(&zones, &dns_client, &query.name)
                {
                    self.searches.begin(&query, &dns_client.search, Instant::now());
                }
                self.shared.counts.answered(Origin::Own, out);
                Step::Reply
            }
            Answer::Silence => {
                self.shared.counts.unanswered();
                Step::Silence
            }
            // REFUSED would end the search of musl.
            Answer::Forward(external)
                if searchable().is_some_and(|query| self.searches.take(&query, Instant::now()))
                    || self.shared.egress().is_some_and(|it| {
                        !it.admits(&self.key, &name::text(&external.question))
                    }) =>
            {
                *out = external.reply(Rcode::NxDomain);
                self.shared.counts.answered(Origin::Own, out);
                Step::Reply
            }
            Answer::Forward(external) => self.forward(external, &dns_client, out),
        }
    }

    fn forward(
        &self,
        external: ForwardedQuery,
        dns_client: &DnsClient,
        out: &mut Vec<u8>,
    ) -> Step<impl Future<Output = Vec<u8>> + Send + use<>> {
        Counters::add(&self.counters.external, 1);
        let shared = Arc::clone(&self.shared);
        if let Some(reply) = shared.forwarder.cached_reply(&dns_client.upstreams, &external) {
            Counters::add(&self.counters.cached, 1);
            let reply = egress::checked(shared.egress(), &self.key, &external, reply);
            shared.counts.answered(Origin::Kept, &reply);
            *out = reply;
            return Step::Reply;
        }
        let Some(place) = self.quota.wait() else {
            let refused = external.reply(Rcode::Refused);
            Counters::add(&self.counters.refused, 1);
            shared.counts.overflowed();
            shared.counts.answered(Origin::Own, &refused);
            *out = refused;
            return Step::Reply;
        };
        let (upstreams, began) = (dns_client.upstreams.clone(), Instant::now());
        let key = Arc::clone(&self.key);
        Step::Later(async move {
            let reply = shared.forwarder.clone().ask(upstreams, external.clone(), place).await;
            let reply = egress::checked(shared.egress(), &key, &external, reply);
            shared.counts.answered(Origin::Upstream, &reply);
            shared.counts.waited(began.elapsed());
            reply
        })
    }
}

/// Counters of a sandbox since it was added.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Stats<N = u64> {
    pub queries: N,
    pub query_bytes: N,
    pub replies: N,
    /// Together with `query_bytes`, the amplification that an attacker would get.
    pub reply_bytes: N,
    /// Queries for names outside the cluster.
    pub external: N,
    /// External queries answered from the cache.
    pub cached: N,
    /// External queries refused because of `FORWARD_WAITING`.
    pub refused: N,
    /// TCP connections closed because of a limit.
    pub closed: N,
}

pub(crate) type Counters = Stats<AtomicU64>;

impl Counters {
    fn add(counter: &AtomicU64, more: impl TryInto<u64>) {
        counter.fetch_add(more.try_into().unwrap_or(u64::MAX), Ordering::Relaxed);
    }

    pub(crate) fn replied(&self, bytes: usize) {
        Self::add(&self.replies, 1);
        Self::add(&self.reply_bytes, bytes);
    }

    pub(crate) fn closed(&self) {
        Self::add(&self.closed, 1);
    }

    pub(crate) fn read(&self) -> Stats {
        let read = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
        Stats {
            queries: read(&self.queries),
            query_bytes: read(&self.query_bytes),
            replies: read(&self.replies),
            reply_bytes: read(&self.reply_bytes),
            external: read(&self.external),
            cached: read(&self.cached),
            refused: read(&self.refused),
            closed: read(&self.closed),
        }
    }
}
