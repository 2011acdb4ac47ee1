//! All limits of this crate in one place, each with its reason.

use std::time::Duration;

/// TTL of the cluster's own names, in seconds. Clients forget a removed endpoint within this time,
/// and its address is reused only later.
pub const LOCAL_TTL: u32 = 5;

/// Largest UDP answer without EDNS (RFC 1035 section 4.2.1), and the lower limit of an EDNS size.
pub const UDP_MIN: usize = 512;
/// Upper limit of a UDP answer: fits an IPv6 packet of 1,280 bytes, so it is never fragmented.
pub const UDP_MAX: usize = 1232;
/// Largest message over TCP: the length prefix has 16 bits.
pub const TCP_MAX: usize = 65_535;
/// Receive buffer for one UDP query. Real queries are much shorter; a longer one is truncated by
/// the kernel, fails to parse and is answered with FORMERR.
pub const QUERY_MAX: usize = 2048;
/// Compression pointers followed in one name. Valid messages need one or two.
pub const POINTER_HOPS: usize = 10;
/// Records that a query may have besides its question (OPT, TSIG, and some reserve).
pub const QUERY_RECORDS: usize = 8;
/// Records that an upstream reply may have; more would be an attack on the clients.
pub const REPLY_RECORDS: usize = 2_000;

/// UDP queries processed from one socket before other sandboxes get their turn.
pub const UDP_BATCH: usize = 32;
/// Open TCP connections of one sandbox; one more is accepted and closed at once.
pub const TCP_CONNECTIONS: usize = 32;
/// Most bytes of replies collected on a connection before they are sent; one reply may exceed it.
pub const TCP_OUTPUT: usize = 65_536;
/// Timeout for one complete message to arrive, and for one batch of replies to be accepted.
pub const TCP_STALL: Duration = Duration::from_secs(2);
/// Pause after `accept` fails (out of file descriptors), to avoid a busy loop.
pub const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// Upstream servers used for one query, as in resolv.conf (MAXNS).
pub const UPSTREAMS: usize = 3;
/// Timeout of a server unless resolv.conf says otherwise (RES_TIMEOUT).
pub const UPSTREAM_TIMEOUT: Duration = Duration::from_secs(5);
/// Longest `timeout` of resolv.conf, in seconds (RES_MAXRETRANS).
pub const UPSTREAM_TIMEOUT_MAX: u64 = 30;
/// Queries to each server unless resolv.conf says otherwise (RES_DFLRETRY).
pub const UPSTREAM_ATTEMPTS: u32 = 2;
/// Most `attempts` of resolv.conf (RES_MAXRETRY).
pub const UPSTREAM_ATTEMPTS_MAX: u32 = 5;
/// Time without an answer after which a datagram is repeated; doubles each time.
pub const UPSTREAM_RETRANSMIT: Duration = Duration::from_secs(1);
/// Head start over the next server for one that was silent before, until it answers again.
pub const UPSTREAM_HEAD_START: Duration = Duration::from_millis(500);
/// Invalid replies on one upstream socket before it is abandoned.
pub const UPSTREAM_WRONG_REPLIES: usize = 16;
/// Different queries in flight for one sandbox, over UDP and all its connections; further ones are
/// queued. Each uses a socket.
pub const FORWARD_IN_FLIGHT: usize = 128;
/// Clients of one sandbox that wait for a slot or an answer; further ones get REFUSED. A program
/// that looks up 2,000 names at once, with both address types, stays below.
pub const FORWARD_WAITING: usize = 4_096;
/// Time in which a client that got no records for a name is expected to try its search domains.
pub const SEARCH_TIME: Duration = Duration::from_secs(2);
/// Such expected queries of one sandbox; the oldest are forgotten.
pub const SEARCH_QUERIES: usize = 1_024;

/// Cached answers of all sandboxes.
pub const CACHE_ENTRIES: usize = 4_096;
/// Largest cached answer, in bytes: with `CACHE_ENTRIES` it limits the cache to 16 MiB.
pub const CACHE_MESSAGE: usize = 4_096;
/// Longest time that an upstream answer is cached, and largest TTL given to a client, in seconds.
pub const CACHE_TTL: u32 = 300;
/// Longest time that a negative upstream answer is cached, in seconds (RFC 2308 section 5).
pub const CACHE_NEGATIVE_TTL: u32 = 60;
