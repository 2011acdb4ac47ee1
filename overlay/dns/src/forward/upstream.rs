//! One question to one server: over UDP, and over TCP if the answer was truncated. The query is
//! repeated without features that the server does not support.

use std::io;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::time::Duration;

use rand::{Rng, RngExt};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpStream, UdpSocket};
use tokio::time::{Instant, timeout, timeout_at};

use super::relay::Relay;
use crate::answer::ForwardedQuery;
use crate::codec::query::Edns;
use crate::codec::{HEADER, Rcode, flag, reply, u16_at};
use crate::limits::{UPSTREAM_RETRANSMIT, UPSTREAM_WRONG_REPLIES};

/// Receive buffer: larger than the size that we offer, to detect servers that send more.
const REPLY_BUFFER: usize = 4096;

/// Why an answer was not used; the next server is queried then.
#[derive(Debug, thiserror::Error)]
pub enum UpstreamError {
    #[error("failed to connect to {server}")]
    Io { server: SocketAddr, source: io::Error },
    #[error("{server} did not answer within {timeout:?}")]
    UnresponsiveServers { server: SocketAddr, timeout: Duration },
    #[error("{server} answered with code {rcode}")]
    Failed { server: SocketAddr, rcode: u16 },
    #[error("{server} sent a malformed answer of {bytes} bytes")]
    Malformed { server: SocketAddr, bytes: usize },
    #[error("{server} sent {limit} answers to other questions (UPSTREAM_WRONG_REPLIES)")]
    WrongReplies { server: SocketAddr, limit: usize },
}

/// Letter case in which a name is sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Case {
    /// Random, which makes an answer harder to forge (draft-vixie-dnsext-dns0x20).
    Mixed,
    Lower,
}

/// A query as it was sent, with a new ID and letter case.
struct Sent {
    server: SocketAddr,
    message: Vec<u8>,
    /// Length of the question.
    question: usize,
    edns: Option<Edns>,
    /// Whether the name has upper-case letters, so that a server that only knows it in lower case
    /// may not find it.
    has_upper: bool,
}

struct ParsedAnswer {
    message: Vec<u8>,
    /// Whether it repeats the question exactly, including the letter case.
    is_exact: bool,
}

/// Queries one server, which has to answer within `timeout`.
pub(super) async fn exchange(
    server: SocketAddr,
    external: &ForwardedQuery,
    patience: Duration,
) -> Result<Relay, UpstreamError> {
    let exchange = timeout(patience, attempt(server, external, patience / 2)).await;
    exchange.unwrap_or(Err(UpstreamError::UnresponsiveServers { server, timeout: patience }))
}

/// `second` is the time limit of each further query, after which the first answer is used.
async fn attempt(
    server: SocketAddr,
    external: &ForwardedQuery,
    second: Duration,
) -> Result<Relay, UpstreamError> {
    let new = |edns, case| Sent::new(server, external, edns, case, &mut rand::rng());
    let mut sent = new(external.edns, Case::Mixed);
    let mut parsed = sent.udp().await?;
    if sent.edns.is_some() && parsed.rejects_query() {
        sent = new(None, Case::Mixed);
        parsed = sent.udp().await?;
    }
    // A forged answer with other letters only causes another query, with a new ID and port to
    // guess.
    if sent.has_upper && parsed.may_depend_on_case() {
        let lower = new(sent.edns, Case::Lower);
        match timeout(second, lower.udp()).await {
            Ok(Ok(again)) => (sent, parsed) = (lower, again),
            Ok(Err(error)) if !parsed.is_exact => return Err(error),
            Err(_) if !parsed.is_exact => {
                return Err(UpstreamError::UnresponsiveServers { server, timeout: second });
            }
            Ok(Err(_)) | Err(_) => {}
        }
    }
    if parsed.is_cut()
        && let Ok(Ok(whole)) = timeout(second, sent.tcp()).await
        && let Ok(relay) = whole.relay(&sent)
    {
        return Ok(relay);
    }
    parsed.relay(&sent)
}

impl Sent {
    fn new(
        server: SocketAddr,
        external: &ForwardedQuery,
        edns: Option<Edns>,
        case: Case,
        rng: &mut impl Rng,
    ) -> Self {
        let flags = external.flags & (flag::RD | flag::AD | flag::CD);
        let mut message = Vec::with_capacity(HEADER + external.question.len() + reply::OPT);
        reply::header(&mut message, rng.random(), flags, 1);
        message.extend_from_slice(&external.question);
        // The last four bytes are type and class, and length bytes are not letters.
        let name = HEADER..message.len() - 4;
        let name = &mut message[name];
        name.make_ascii_lowercase();
        if case == Case::Mixed {
            for byte in name.iter_mut().filter(|byte| byte.is_ascii_alphabetic()) {
                *byte ^= u8::from(rng.random::<bool>()) << 5;
            }
        }
        let has_upper = name.iter().any(u8::is_ascii_uppercase);
        if let Some(edns) = edns {
            reply::push_opt(&mut message, Rcode::NoError, edns.dnssec);
            message[HEADER - 1] = 1;
        }
        Self { server, message, question: external.question.len(), edns, has_upper }
    }

    /// Returns the answer over UDP. The socket is connected, so the kernel only passes packets from
    /// the server, and its port is chosen at random by the kernel.
    async fn udp(&self) -> Result<ParsedAnswer, UpstreamError> {
        let server = self.server;
        let io = |source| UpstreamError::Io { server, source };
        let any: SocketAddr = match server {
            SocketAddr::V4(_) => (Ipv4Addr::UNSPECIFIED, 0).into(),
            SocketAddr::V6(_) => (Ipv6Addr::UNSPECIFIED, 0).into(),
        };
        let socket = UdpSocket::bind(any).await.map_err(io)?;
        socket.connect(server).await.map_err(io)?;
        let mut buffer = vec![0; REPLY_BUFFER];
        let (mut silence, mut wrong) = (UPSTREAM_RETRANSMIT, 0);
        loop {
            // The same bytes each time: a second ID would make one of them easier to guess.
            socket.send(&self.message).await.map_err(io)?;
            let deadline = Instant::now() + silence;
            while let Ok(received) = timeout_at(deadline, socket.recv(&mut buffer)).await {
                let length = received.map_err(io)?;
                if let Some(parsed) = self.parsed(&buffer[..length]) {
                    return Ok(parsed);
                }
                wrong += 1;
                if wrong >= UPSTREAM_WRONG_REPLIES {
                    return Err(UpstreamError::WrongReplies { server, limit: wrong });
                }
            }
            silence *= 2;
        }
    }

    async fn tcp(&self) -> io::Result<ParsedAnswer> {
        let mut stream = TcpStream::connect(self.server).await?;
        // The question has at most 259 bytes, so the length fits.
        let mut message = (self.message.len() as u16).to_be_bytes().to_vec();
        message.extend_from_slice(&self.message);
        stream.write_all(&message).await?;
        let mut message = vec![0; usize::from(stream.read_u16().await?)];
        stream.read_exact(&mut message).await?;
        self.parsed(&message).ok_or_else(|| io::ErrorKind::InvalidData.into())
    }

    /// Returns the parsed message, if it answers this query.
    fn parsed(&self, message: &[u8]) -> Option<ParsedAnswer> {
        let flags = u16_at(message, 2)?;
        let is_answer =
            message[..2] == self.message[..2] && flags & (flag::QR | flag::OPCODE) == flag::QR;
        if !is_answer {
            return None;
        }
        let parsed = |is_exact| Some(ParsedAnswer { message: message.to_vec(), is_exact });
        // A server that cannot parse a query may leave out the question.
        if message.len() == HEADER && message[4..6] == [0, 0] {
            return parsed(true).filter(ParsedAnswer::rejects_query);
        }
        let end = HEADER + self.question;
        let (echoed, asked) = (message.get(HEADER..end)?, &self.message[HEADER..end]);
        let is_same = message[4..6] == self.message[4..6] && echoed.eq_ignore_ascii_case(asked);
        if is_same { parsed(echoed == asked) } else { None }
    }
}

impl ParsedAnswer {
    fn flags(&self) -> u16 {
        u16_at(&self.message, 2).unwrap_or_default()
    }

    fn has_code(&self, codes: &[Rcode]) -> bool {
        codes.iter().any(|&code| code as u16 == self.flags() & flag::RCODE)
    }

    /// Returns whether this is the answer of a server without EDNS to an OPT record (RFC 6891
    /// section 7).
    fn rejects_query(&self) -> bool {
        self.has_code(&[Rcode::FormErr, Rcode::NotImp])
    }

    fn is_cut(&self) -> bool {
        self.flags() & flag::TC != 0
    }

    /// Returns whether the name in lower case may get another answer: some servers do not repeat
    /// the letters of the question, and some only know names in lower case. An empty answer without
    /// a SOA record violates RFC 2308 (section 2.2).
    fn may_depend_on_case(&self) -> bool {
        let is_empty = self.message.get(6..10).is_none_or(|counts| counts == [0; 4]);
        !self.is_exact || !self.has_code(&[Rcode::NoError]) || (is_empty && !self.is_cut())
    }

    fn relay(self, sent: &Sent) -> Result<Relay, UpstreamError> {
        let server = sent.server;
        if self.rejects_query() || self.has_code(&[Rcode::ServFail, Rcode::Refused]) {
            let rcode = self.flags() & flag::RCODE;
            return Err(UpstreamError::Failed { server, rcode });
        }
        let bytes = self.message.len();
        let relay = Relay::new(&self.message, sent.question);
        relay.ok_or(UpstreamError::Malformed { server, bytes })
    }
}
