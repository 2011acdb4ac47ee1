//! Forwarding to working and broken upstream servers.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use hickory_proto::op::{Message, ResponseCode};
use hickory_proto::rr::rdata::opt::EdnsOption;
use hickory_proto::rr::rdata::{A, SOA};
use hickory_proto::rr::{Name, RData, Record, RecordType};
use weft_dns::answer::Transport;
use weft_dns::dns_client::Outside;
use weft_dns::limits::{FORWARD_IN_FLIGHT, FORWARD_WAITING};
use weft_dns::{DnsClient, Server, Synced, Upstreams};

use crate::fake::{
    Fake, PATIENCE, add, ask_tcp, ask_udp, client, fake, good, large, lookup, receive, serve, slow,
    sockets,
};
use crate::support::{dns_client, ip, message, with_edns, zones};

/// `timeout:1` in resolv.conf, to keep tests with silent servers short.
const TIMEOUT: Duration = Duration::from_secs(1);

fn with(servers: &[SocketAddr]) -> DnsClient {
    asking(Upstreams { timeout: TIMEOUT, ..servers.to_vec().into() })
}

fn asking(upstreams: Upstreams) -> DnsClient {
    DnsClient { upstreams, ..dns_client(&["n1"]) }
}

fn forwarding_to(servers: &[SocketAddr]) -> (Server, SocketAddr) {
    serve(zones(Synced::Complete), with(servers))
}

/// Returns a reply with this code and no records.
fn failure(query: &Message, code: ResponseCode) -> Vec<u8> {
    let mut reply = good(query, 60, &[]);
    reply.metadata.response_code = code;
    reply.to_vec().unwrap()
}

fn truncated(query: &Message, addresses: &[[u8; 4]]) -> Vec<u8> {
    let mut reply = good(query, 60, addresses);
    reply.metadata.truncation = true;
    reply.to_vec().unwrap()
}

fn answer(query: &Message, ttl: u32) -> Vec<u8> {
    good(query, ttl, &[[192, 0, 2, 7]]).to_vec().unwrap()
}

fn lowered(query: &Message) -> Message {
    let mut lowered = query.clone();
    lowered.queries[0].set_name(query.queries[0].name().to_lowercase());
    lowered
}

/// Starts a server that knows no name.
async fn denying() -> Fake {
    fake(|query, _| {
        let mut reply = good(query, 60, &[]);
        reply.metadata.response_code = ResponseCode::NXDomain;
        let name = Name::from_ascii("com.").unwrap();
        let soa = SOA::new(name.clone(), name.clone(), 1, 2, 3, 4, 900);
        reply.add_authority(Record::from_rdata(name, 1_000_000, RData::SOA(soa)));
        vec![reply.to_vec().unwrap()]
    })
    .await
}

/// Returns an address without a listener.
fn nobody() -> SocketAddr {
    sockets().0.local_addr().unwrap()
}

fn has_upper(query: &Message) -> bool {
    query.queries[0].name().to_ascii().contains(|c: char| c.is_ascii_uppercase())
}

/// Enough letters that some are always sent in upper case.
const LETTERS: &str = "a-name-of-many-letters-so-that-some-are-always-capitals.example.";

async fn working(ttl: u32) -> Fake {
    fake(move |query, _| vec![answer(query, ttl)]).await
}

fn code(message: &Message) -> ResponseCode {
    message.metadata.response_code
}

#[tokio::test]
async fn only_question_and_answer_are_relayed() {
    let upstream = fake(|query, _| {
        let mut reply = good(query, 60, &[[192, 0, 2, 7]]);
        reply.metadata.authoritative = true;
        let extra = Name::from_ascii("additional.example.").unwrap();
        reply.add_additional(Record::from_rdata(extra, 5, RData::A(A::new(6, 6, 6, 6))));
        vec![reply.to_vec().unwrap()]
    })
    .await;
    let (_server, address) = forwarding_to(&[upstream.address]);
    let mut query = with_edns(message("A-Long-Name-With-Letters.Example.COM.", RecordType::A), 900);
    query.edns.as_mut().unwrap().options_mut().insert(EdnsOption::Unknown(10, vec![7; 8]));
    let reply = ask_udp(address, &query).await;
    assert_eq!(reply.metadata.id, query.metadata.id);
    assert_eq!(reply.queries[0].name().to_ascii(), "A-Long-Name-With-Letters.Example.COM.");
    assert_eq!(reply.answers[0].data.ip_addr(), Some(ip("192.0.2.7")));
    assert!(!reply.metadata.authoritative && reply.metadata.recursion_available);
    assert!(reply.additionals.is_empty());
    assert_eq!(reply.edns.as_ref().unwrap().max_payload(), 1232);

    let sent = upstream.seen.lock().unwrap()[0].clone();
    let read = Message::from_vec(&sent).unwrap();
    assert!(read.edns.unwrap().options().as_ref().is_empty(), "no cookie of the client");
    assert_ne!(read.queries[0].name().to_ascii(), "A-Long-Name-With-Letters.Example.COM.");
    assert!(read.queries[0].name().eq_ignore_root(query.queries[0].name()));
}

#[tokio::test]
async fn next_server_is_queried_after_a_failure() {
    type Behaviour = fn(&Message, Transport) -> Vec<Vec<u8>>;
    fn damaged(query: &Message, damage: fn(&mut Vec<u8>)) -> Vec<u8> {
        let mut bytes = good(query, 60, &[[6, 6, 6, 6]]).to_vec().unwrap();
        damage(&mut bytes);
        bytes
    }
    fn point_past_the_end(bytes: &mut [u8]) {
        let answer = bytes.len() - 16;
        bytes[answer + 2..answer + 4].copy_from_slice(&[0, 5]);
        bytes[answer + 12..].copy_from_slice(&[0xff, 0xff, 0, 0]);
    }
    let table: [(&str, Behaviour); 10] = [
        ("servfail", |query, _| vec![failure(query, ResponseCode::ServFail)]),
        ("refused", |query, _| vec![failure(query, ResponseCode::Refused)]),
        ("mute", |_, _| vec![]),
        ("wrong id", |query, _| vec![damaged(query, |bytes| bytes[0] ^= 1); 20]),
        ("wrong question", |query, _| vec![damaged(query, |bytes| bytes[13] ^= 1); 20]),
        ("a query", |query, _| vec![query.to_vec().unwrap(); 20]),
        ("noise", |_, _| vec![vec![0xff; 40]; 20]),
        ("cut short", |query, _| vec![damaged(query, |bytes| bytes.truncate(bytes.len() - 1))]),
        ("bad cname", |query, _| vec![damaged(query, |bytes| point_past_the_end(bytes))]),
        ("cut everywhere", |query, _| vec![truncated(query, &[])[..20].to_vec()]),
    ];
    for (what, behaviour) in table {
        let (bad, fine) = (fake(behaviour).await, working(60).await);
        let (_server, address) = forwarding_to(&[bad.address, fine.address]);
        let reply = lookup(address, "example.com.").await;
        assert_eq!(reply.answers.len(), 1, "{what}");
        assert_eq!(reply.answers[0].data.ip_addr(), Some(ip("192.0.2.7")), "{what}");
        assert!(bad.seen() > 0, "{what}: the bad one is asked first");
    }
}

#[tokio::test]
async fn no_server_answers() {
    let (nobody, mute) = (nobody(), fake(|_, _| vec![]).await);
    let (_server, address) = forwarding_to(&[nobody, mute.address, mute.address]);
    let start = Instant::now();
    let reply = lookup(address, "example.com.").await;
    assert_eq!(code(&reply), ResponseCode::ServFail);
    assert!(start.elapsed() < 2 * TIMEOUT + Duration::from_secs(2));
    let ids: BTreeSet<_> = mute.seen.lock().unwrap().iter().map(|m| [m[0], m[1]]).collect();
    assert_eq!(ids.len(), 4, "each that is listed is asked twice");
    // Failures are not cached.
    let (_server, address) = forwarding_to(&[nobody]);
    for _ in 0..2 {
        let reply = lookup(address, "example.com.").await;
        assert_eq!(code(&reply), ResponseCode::ServFail);
    }
}

#[tokio::test]
async fn truncated_answer_is_fetched_over_tcp() {
    let upstream = fake(|query, transport| match transport {
        Transport::Udp => vec![truncated(query, &[])],
        Transport::Tcp => vec![large(query)],
    })
    .await;
    let (_server, address) = forwarding_to(&[upstream.address]);
    let query = message("big.example.com.", RecordType::TXT);
    let small = ask_udp(address, &query).await;
    assert!(small.metadata.truncation);
    // 512 bytes have room for four of them.
    assert_eq!(small.answers.len(), 4);
    let full = ask_tcp(address, &query).await;
    assert!(!full.metadata.truncation);
    assert_eq!(full.answers.len(), 15);
    assert_eq!(upstream.seen(), 2, "the second time it was kept");
}

/// Clients such as musl before 1.2.4 never use TCP, and some servers never answer there.
#[tokio::test]
async fn truncated_answer_of_a_server_without_tcp_is_relayed() {
    let upstream = fake(|query, transport| match transport {
        Transport::Udp => vec![truncated(query, &[[192, 0, 2, 7], [192, 0, 2, 8]])],
        Transport::Tcp => vec![],
    })
    .await;
    let (_server, address) = forwarding_to(&[upstream.address]);
    let query = message("big.example.com.", RecordType::A);
    for reply in [ask_udp(address, &query).await, ask_tcp(address, &query).await] {
        assert_eq!(code(&reply), ResponseCode::NoError);
        assert!(reply.metadata.truncation && reply.answers.len() == 2, "{reply}");
    }
}

#[tokio::test]
async fn server_that_changes_the_case_is_asked_again() {
    let answers_in_lower_case = fake(move |query, _| vec![answer(&lowered(query), 60)]).await;
    let mut servers = vec![answers_in_lower_case];
    for code in [ResponseCode::NXDomain, ResponseCode::Refused, ResponseCode::NoError] {
        let knows_lower_case = move |query: &Message, _| match has_upper(query) {
            true => vec![failure(query, code)],
            false => vec![answer(query, 60)],
        };
        servers.push(fake(knows_lower_case).await);
    }
    for upstream in servers {
        let (_server, address) = forwarding_to(&[upstream.address]);
        let reply = lookup(address, LETTERS).await;
        assert_eq!(reply.answers[0].data.ip_addr(), Some(ip("192.0.2.7")));
        assert_eq!(upstream.seen(), 2);
    }
}

/// An attacker who guesses ID and port of a query still has to guess its letter case.
#[tokio::test]
async fn forged_answer_in_another_letter_case_is_rejected() {
    let upstream = fake(|query, _| {
        let forged = has_upper(query).then(|| good(&lowered(query), 60, &[[6, 6, 6, 6]]));
        let honest = good(query, 60, &[[192, 0, 2, 7]]);
        forged.into_iter().chain([honest]).map(|reply| reply.to_vec().unwrap()).collect()
    })
    .await;
    let (_server, address) = forwarding_to(&[upstream.address]);
    let reply = lookup(address, LETTERS).await;
    assert_eq!(reply.answers[0].data.ip_addr(), Some(ip("192.0.2.7")));
}

#[tokio::test]
async fn server_that_rejects_edns_is_asked_without_it() {
    for (code, with_question) in [
        (ResponseCode::FormErr, true),
        (ResponseCode::FormErr, false),
        (ResponseCode::NotImp, true),
    ] {
        let upstream = fake(move |query, _| {
            let mut reply = good(query, 60, &[[192, 0, 2, 7]]);
            if query.edns.is_some() {
                reply = good(query, 60, &[]);
                reply.metadata.response_code = code;
                if !with_question {
                    reply.queries.clear();
                }
            }
            vec![reply.to_vec().unwrap()]
        })
        .await;
        let (_server, address) = forwarding_to(&[upstream.address]);
        let reply = ask_udp(address, &with_edns(message(LETTERS, RecordType::A), 1232)).await;
        assert_eq!(reply.answers.len(), 1, "{code} {with_question}");
        assert!(reply.edns.is_some());
        assert_eq!(upstream.seen(), 2);
    }
}

#[tokio::test]
async fn lost_datagram_is_repeated() {
    let count = AtomicUsize::new(0);
    let upstream = fake(move |query, _| match count.fetch_add(1, Ordering::Relaxed) {
        0 => vec![],
        _ => vec![answer(query, 60)],
    })
    .await;
    let upstreams = Upstreams { attempts: 1, ..vec![upstream.address].into() };
    let (_server, address) = serve(zones(Synced::Complete), asking(upstreams));
    let reply = lookup(address, "example.com.").await;
    assert_eq!(reply.answers.len(), 1);
    let seen = upstream.seen.lock().unwrap();
    assert!(seen.len() == 2 && seen[0] == seen[1], "another id would be easier to guess");
}

/// A company's server is slower than the public one after it, which does not know its names.
#[tokio::test]
async fn first_server_takes_precedence() {
    let pause = Duration::from_millis(2_500);
    let answer = |query: &Message, _| vec![good(query, 60, &[[10, 9, 9, 9]]).to_vec().unwrap()];
    let (first, second) = (slow(pause, answer).await, denying().await);
    let upstreams =
        Upstreams { timeout: Duration::from_secs(4), ..vec![first.address, second.address].into() };
    let (_server, address) = serve(zones(Synced::Complete), asking(upstreams));
    let reply = lookup(address, "git.corp.example.").await;
    assert_eq!(reply.answers[0].data.ip_addr(), Some(ip("10.9.9.9")));
    assert!(second.seen() > 0, "it was asked meanwhile");
}

#[tokio::test]
async fn denial_of_the_second_server_counts_if_the_first_is_silent_but_is_not_cached() {
    let (mute, second) = (fake(|_, _| vec![]).await, denying().await);
    let servers = [mute.address, second.address];
    let (_server, address) = forwarding_to(&servers);
    let mut times = Vec::new();
    for _ in 0..2 {
        let (start, before) = (Instant::now(), second.seen());
        let reply = lookup(address, "nope.com.").await;
        assert_eq!(code(&reply), ResponseCode::NXDomain);
        assert!(second.seen() > before, "the first server may know it when it is back");
        times.push(start.elapsed());
    }
    assert!(times[0] >= TIMEOUT, "{times:?}");
    assert!(times[1] < times[0], "a silent server is not waited for as long again: {times:?}");
}

#[tokio::test]
async fn rotate_uses_each_server_in_turn() {
    let servers = [working(60).await, working(60).await];
    let addresses = servers.iter().map(|server| server.address).collect::<Vec<_>>();
    let upstreams = Upstreams { rotate: true, ..addresses.into() };
    let (_server, address) = serve(zones(Synced::Complete), asking(upstreams));
    for at in 0..4 {
        lookup(address, &format!("n{at}.example.com.")).await;
    }
    assert_eq!(servers.map(|server| server.seen()), [2, 2]);
}

/// With `DNSStubListener=no` resolv.conf may still name the stub.
#[tokio::test]
async fn servers_behind_a_stopped_stub_are_used() {
    let behind = working(60).await;
    let with_stub = |stub| {
        let behind_stub = vec![behind.address];
        asking(Upstreams { behind_stub, timeout: TIMEOUT, ..vec![stub].into() })
    };
    let (_server, address) = serve(zones(Synced::Complete), with_stub(nobody()));
    let reply = lookup(address, "example.com.").await;
    assert_eq!(reply.answers.len(), 1);
    // A running stub decides: it may know that an answer was forged.
    let stub = fake(|query, _| vec![failure(query, ResponseCode::ServFail)]).await;
    let (_server, address) = serve(zones(Synced::Complete), with_stub(stub.address));
    let reply = lookup(address, "example.com.").await;
    assert_eq!(code(&reply), ResponseCode::ServFail);
    assert_eq!(behind.seen(), 1);
}

#[tokio::test]
async fn cached_answers_are_shared_by_clients_with_the_same_servers() {
    let (one, two) = (working(60).await, working(60).await);
    let (server, first) = forwarding_to(&[one.address]);
    let same = add(&server, "same", with(&[one.address]));
    let other = add(&server, "other", with(&[two.address]));
    lookup(first, "example.com.").await;
    let again = lookup(same, "EXAMPLE.com.").await;
    assert_eq!(again.queries[0].name().to_ascii(), "EXAMPLE.com.");
    assert!(again.answers[0].ttl <= 60);
    assert_eq!((one.seen(), two.seen()), (1, 0));
    lookup(other, "example.com.").await;
    assert_eq!((one.seen(), two.seen()), (1, 1));
    ask_udp(first, &message("example.com.", RecordType::AAAA)).await;
    assert_eq!(one.seen(), 2, "another type is another question");
    let stats = server.stats("same").unwrap();
    assert_eq!((stats.external, stats.cached), (1, 1));
}

#[tokio::test]
async fn uncacheable_answers_are_fetched_again() {
    let zero = working(0).await;
    let huge = working(1 << 31).await;
    let bare_no = fake(|query, _| vec![failure(query, ResponseCode::NXDomain)]).await;
    for upstream in [&zero, &huge, &bare_no] {
        let (_server, address) = forwarding_to(&[upstream.address]);
        for _ in 0..2 {
            let before = upstream.seen();
            lookup(address, "example.com.").await;
            assert!(upstream.seen() > before);
        }
    }
}

#[tokio::test]
async fn negative_answers_are_cached_for_the_time_in_the_soa() {
    let upstream = denying().await;
    let (_server, address) = forwarding_to(&[upstream.address]);
    let mut seen = BTreeSet::new();
    for _ in 0..2 {
        let reply = lookup(address, "nope.com.").await;
        assert_eq!(code(&reply), ResponseCode::NXDomain);
        assert!(reply.authorities[0].ttl <= 300, "no promise beyond what we keep");
        seen.insert(upstream.seen());
    }
    assert_eq!(seen.len(), 1, "asked again: {seen:?}");
}

/// Behaviour of a program that resolves a list of hosts.
#[tokio::test]
async fn all_of_3000_lookups_from_32_threads_resolve() {
    const THREADS: usize = 32;
    const LOOKUPS: usize = 3_000;
    let upstream = slow(Duration::from_millis(5), |query, _| vec![answer(query, 0)]).await;
    let (server, address) = forwarding_to(&[upstream.address]);
    let resolve = move |thread: usize| {
        let socket = std::net::UdpSocket::bind("127.0.0.1:0").unwrap();
        socket.connect(address).unwrap();
        socket.set_read_timeout(Some(PATIENCE)).unwrap();
        let (mut buffer, mut resolved) = ([0; 512], 0);
        for at in (thread..LOOKUPS).step_by(THREADS) {
            let query = message(&format!("n{at}.example.com."), RecordType::A);
            socket.send(&query.to_vec().unwrap()).unwrap();
            let length = socket.recv(&mut buffer).unwrap();
            resolved += Message::from_vec(&buffer[..length]).unwrap().answers.len();
        }
        resolved
    };
    let threads: Vec<_> =
        (0..THREADS).map(|thread| std::thread::spawn(move || resolve(thread))).collect();
    let all = tokio::task::spawn_blocking(|| {
        threads.into_iter().map(|thread| thread.join().unwrap()).sum::<usize>()
    });
    assert_eq!(all.await.unwrap(), LOOKUPS);
    assert_eq!(server.stats("c1").unwrap().refused, 0);
}

/// Sends a query for each number, as fast as the server accepts them.
async fn flood(server: &Server, socket: &tokio::net::UdpSocket, count: usize) {
    for at in 0..count {
        let query = message(&format!("n{at}.example.com."), RecordType::A);
        socket.send(&query.to_vec().unwrap()).await.unwrap();
        while at % 64 == 63 && server.stats("c1").unwrap().external <= at as u64 {
            tokio::task::yield_now().await;
        }
    }
}

#[tokio::test]
async fn queued_queries_do_not_affect_other_sandboxes() {
    let (mute, fine) = (fake(|_, _| vec![]).await, working(60).await);
    let dns_client = asking(vec![mute.address].into());
    let (server, address) = serve(zones(Synced::Complete), dns_client);
    let other = add(&server, "other", with(&[fine.address]));
    let socket = client(address).await;
    flood(&server, &socket, FORWARD_WAITING).await;
    assert_eq!(server.stats("c1").unwrap().refused, 0);
    assert!(mute.seen() <= FORWARD_IN_FLIGHT);
    // One more than the limit.
    socket.send(&message("last.example.com.", RecordType::A).to_vec().unwrap()).await.unwrap();
    let first = Message::from_vec(&receive(&socket).await.unwrap()).unwrap();
    assert_eq!(code(&first), ResponseCode::Refused);
    assert_eq!(server.stats("c1").unwrap().refused, 1);
    let reply = lookup(other, "example.com.").await;
    assert_eq!(reply.answers.len(), 1);
    // The cluster's own names need no slot.
    let reply = lookup(address, "web.").await;
    assert_eq!(reply.answers.len(), 1);
}

/// A pool of workers that starts queries one name at once, before the answer is cached.
#[tokio::test]
async fn identical_queries_are_forwarded_once() {
    let (mute, fine) = (fake(|_, _| vec![]).await, working(60).await);
    let servers = [mute.address, fine.address];
    let (server, address) = forwarding_to(&servers);
    let neighbour = add(&server, "neighbour", with(&servers));
    let (socket, other) = (client(address).await, client(neighbour).await);
    // More than may be in flight, and all before the second server is queried.
    let count = 2 * FORWARD_IN_FLIGHT;
    let mut query = message("example.com.", RecordType::A);
    for id in 0..count {
        query.metadata.id = id as u16;
        socket.send(&query.to_vec().unwrap()).await.unwrap();
    }
    other.send(&query.to_vec().unwrap()).await.unwrap();
    let mut ids = std::collections::BTreeSet::new();
    for _ in 0..count {
        let reply = Message::from_vec(&receive(&socket).await.unwrap()).unwrap();
        assert_eq!(reply.answers.len(), 1, "{reply}");
        ids.insert(reply.metadata.id);
    }
    assert_eq!(ids.len(), count);
    assert!(receive(&other).await.is_some());
    assert_eq!((mute.seen(), fine.seen()), (1, 1));
    assert_eq!(server.stats("c1").unwrap().refused, 0);
}

/// The first client leaves; another one that waits for the same answer gets it.
#[tokio::test]
async fn shared_query_survives_the_removal_of_its_first_client() {
    let (mute, fine) = (fake(|_, _| vec![]).await, working(60).await);
    let servers = [mute.address, fine.address];
    let (server, address) = forwarding_to(&servers);
    let neighbour = add(&server, "neighbour", with(&servers));
    let (first, second) = (client(address).await, client(neighbour).await);
    let query = message("example.com.", RecordType::A).to_vec().unwrap();
    let arrived = |key: &'static str| server.stats(key).unwrap().external == 1;
    for (socket, key) in [(&first, "c1"), (&second, "neighbour")] {
        socket.send(&query).await.unwrap();
        let start = Instant::now();
        while !arrived(key) {
            assert!(start.elapsed() < PATIENCE, "{key} was not heard");
            tokio::task::yield_now().await;
        }
    }
    server.remove("c1").unwrap();
    let reply = Message::from_vec(&receive(&second).await.unwrap()).unwrap();
    assert_eq!(reply.answers.len(), 1);
    assert_eq!((mute.seen(), fine.seen()), (1, 1));
}

/// A sandbox that is only on internal networks reaches no server, even if it configures one.
#[tokio::test]
async fn sandbox_without_external_access_reaches_no_server() {
    let upstream = working(60).await;
    let closed = DnsClient { outside: Outside::Closed, ..with(&[upstream.address]) };
    let (_server, address) = serve(zones(Synced::Complete), closed);
    for name in ["example.com.", "printer.", "8.8.8.8.in-addr.arpa."] {
        for rtype in [RecordType::A, RecordType::PTR, RecordType::TXT] {
            let query = message(name, rtype);
            assert_eq!(code(&ask_udp(address, &query).await), ResponseCode::NXDomain);
            assert_eq!(code(&ask_tcp(address, &query).await), ResponseCode::NXDomain);
        }
    }
    assert_eq!(upstream.seen(), 0);
}
