//! Packets in a TLS 1.3 stream, each after its length in two bytes.
//!
//! The daemons make the handshake, and hand the socket and the traffic keys to this process, as
//! programs do for the kernel's TLS. So a stream outlives both daemons, and this process needs no
//! certificates. Only records of application data follow (RFC 8446, section 5.2).

use std::{
    io::{self, ErrorKind, Read, Write},
    net::TcpStream,
    os::fd::{AsFd, BorrowedFd},
};

use ring::aead::{self, Aad, LessSafeKey, Nonce, UnboundKey};
use serde::{Deserialize, Serialize};

use crate::{
    Key,
    paths::header::{CONTROL, Header},
    sys::{Poller, limit_unsent},
};

/// Most bytes that wait for the socket, and most that wait in it; further packets are dropped.
const QUEUE: usize = 256 << 10;
const UNSENT: i32 = 64 << 10;
/// Further room for probes, so that a full stream is not taken for a dead one.
const PROBES: usize = 16 << 10;
/// Most bytes of content in a record.
const RECORD: usize = 1 << 14;
const APPLICATION_DATA: u8 = 23;
const HEAD: usize = 5;
const TAG: usize = 16;
/// Most bytes that are sealed with one key; AES-GCM allows 2^38.5 (RFC 8446, section 5.5).
const KEY_LIFE: u64 = 1 << 38;

/// An established TLS connection with another node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Handover {
    /// Number of the node in the certificate of the other end.
    pub node: u64,
    /// Whether this end is the client. The server waits for the client's first record, because the
    /// daemon there could otherwise read it.
    pub is_client: bool,
    pub sending: TrafficKey,
    pub receiving: TrafficKey,
}

/// The state of one direction.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TrafficKey {
    pub cipher: Cipher,
    /// A shorter key is followed by zeros.
    pub key: Key,
    pub iv: [u8; 12],
    /// Number of the next record.
    pub sequence: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Cipher {
    Aes128Gcm,
    Aes256Gcm,
    ChaCha20Poly1305,
}

pub struct Stream {
    socket: TcpStream,
    sending: Direction,
    decoder: Decoder,
    /// Packets that are not sealed yet, and records that are not written yet.
    frames: Vec<u8>,
    records: Vec<u8>,
    may_send: bool,
    /// Whether the poller reports when the socket has room.
    awaits_room: bool,
}

impl Stream {
    pub fn new(socket: TcpStream, handover: &Handover) -> io::Result<Self> {
        socket.set_nonblocking(true)?;
        // A connection that the edge has passed on is a Unix socket, which lacks these options.
        if socket.local_addr().is_ok() {
            socket.set_nodelay(true)?;
            limit_unsent(&socket, UNSENT)?;
        }
        Ok(Self {
            socket,
            sending: Direction::new(&handover.sending)?,
            decoder: Decoder::new(&handover.receiving)?,
            frames: Vec::new(),
            records: Vec::new(),
            may_send: handover.is_client,
            awaits_room: false,
        })
    }

    /// Queues a packet; returns false if the stream is full.
    pub fn push(&mut self, header: [u8; 4], rest: &[u8]) -> bool {
        let is_probe = Header::kind_in(header) == CONTROL;
        let room = if is_probe { QUEUE + PROBES } else { QUEUE };
        let Ok(length) = u16::try_from(header.len() + rest.len()) else { return false };
        if self.frames.len() + self.records.len() + usize::from(length) > room {
            return false;
        }
        self.frames.extend_from_slice(&length.to_be_bytes());
        self.frames.extend_from_slice(&header);
        self.frames.extend_from_slice(rest);
        true
    }

    /// Writes as much as the socket takes. The poller reports `token` when it takes more.
    pub fn flush(&mut self, poller: &Poller, token: u64) -> io::Result<()> {
        if !self.may_send {
            return Ok(());
        }
        for content in self.frames.chunks(RECORD) {
            self.sending.seal(content, &mut self.records)?;
        }
        self.frames.clear();
        if !self.records.is_empty() {
            match self.socket.write(&self.records) {
                Ok(written) => drop(self.records.drain(..written)),
                Err(error) if is_temporary(&error) => {}
                Err(error) => return Err(error),
            }
        }
        if self.awaits_room == self.records.is_empty() {
            self.awaits_room = !self.awaits_room;
            poller.watch_room(&self.socket, token, self.awaits_room)?;
        }
        Ok(())
    }

    /// Reads once, and returns the [`packets`] that are complete; `None` if nothing has arrived.
    pub fn read(&mut self, buffer: &mut [u8]) -> io::Result<Option<Vec<u8>>> {
        match self.socket.read(buffer) {
            Ok(0) => Err(ErrorKind::UnexpectedEof.into()),
            Ok(length) => {
                self.may_send = true;
                self.decoder.take(&buffer[..length]).map(Some)
            }
            Err(error) if is_temporary(&error) => Ok(None),
            Err(error) => Err(error),
        }
    }
}

impl AsFd for Stream {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.socket.as_fd()
    }
}

fn is_temporary(error: &io::Error) -> bool {
    matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::Interrupted)
}

/// Returns the complete packets at the beginning of `frames`.
pub fn packets(mut frames: &[u8]) -> impl Iterator<Item = &[u8]> {
    std::iter::from_fn(move || {
        let (length, rest) = frames.split_first_chunk()?;
        let (packet, rest) = rest.split_at_checked(u16::from_be_bytes(*length).into())?;
        frames = rest;
        Some(packet)
    })
}

/// Turns the bytes of a stream into packets. It keeps at most one record and one packet.
pub struct Decoder {
    receiving: Direction,
    records: Vec<u8>,
    frames: Vec<u8>,
}

impl Decoder {
    pub fn new(key: &TrafficKey) -> io::Result<Self> {
        Ok(Self { receiving: Direction::new(key)?, records: Vec::new(), frames: Vec::new() })
    }

    /// Returns the [`packets`] that these bytes complete.
    pub fn take(&mut self, bytes: &[u8]) -> io::Result<Vec<u8>> {
        self.records.extend_from_slice(bytes);
        let mut rest = &mut self.records[..];
        while let Some(head) = rest.first_chunk::<HEAD>().copied() {
            let length = usize::from(u16::from_be_bytes([head[3], head[4]]));
            if length > RECORD + 1 + TAG {
                return Err(ErrorKind::InvalidData.into());
            }
            if rest.len() < HEAD + length {
                break;
            }
            let (record, after) = rest.split_at_mut(HEAD + length);
            self.frames.extend_from_slice(self.receiving.open(head, &mut record[HEAD..])?);
            rest = after;
        }
        let left = rest.len();
        self.records.drain(..self.records.len() - left);
        let complete = packets(&self.frames).map(|packet| 2 + packet.len()).sum();
        let incomplete = self.frames.split_off(complete);
        Ok(std::mem::replace(&mut self.frames, incomplete))
    }
}

/// The protection of records in one direction.
pub struct Direction {
    key: LessSafeKey,
    iv: [u8; 12],
    sequence: u64,
    sealed: u64,
}

impl Direction {
    pub fn new(traffic: &TrafficKey) -> io::Result<Self> {
        let algorithm = match traffic.cipher {
            Cipher::Aes128Gcm => &aead::AES_128_GCM,
            Cipher::Aes256Gcm => &aead::AES_256_GCM,
            Cipher::ChaCha20Poly1305 => &aead::CHACHA20_POLY1305,
        };
        let key = UnboundKey::new(algorithm, &traffic.key.0[..algorithm.key_len()]);
        let key = LessSafeKey::new(key.map_err(|_| ErrorKind::InvalidInput)?);
        Ok(Self { key, iv: traffic.iv, sequence: traffic.sequence, sealed: 0 })
    }

    fn next_nonce(&mut self) -> io::Result<Nonce> {
        let mut nonce = self.iv;
        nonce[4..].iter_mut().zip(self.sequence.to_be_bytes()).for_each(|(byte, it)| *byte ^= it);
        self.sequence = self.sequence.checked_add(1).ok_or(ErrorKind::QuotaExceeded)?;
        Ok(Nonce::assume_unique_for_key(nonce))
    }

    /// Appends a record. Fails when the key is used up; the daemon then opens another stream.
    pub fn seal(&mut self, content: &[u8], records: &mut Vec<u8>) -> io::Result<()> {
        let length = content.len() + 1 + TAG;
        self.sealed += length as u64;
        if self.sealed > KEY_LIFE {
            return Err(ErrorKind::QuotaExceeded.into());
        }
        let [high, low] = (length as u16).to_be_bytes();
        let (head, start) = ([APPLICATION_DATA, 3, 3, high, low], records.len() + HEAD);
        records.extend_from_slice(&head);
        records.extend_from_slice(content);
        records.push(APPLICATION_DATA);
        let (nonce, inside) = (self.next_nonce()?, &mut records[start..]);
        let tag = self.key.seal_in_place_separate_tag(nonce, Aad::from(head), inside);
        records.extend_from_slice(tag.map_err(|_| ErrorKind::InvalidInput)?.as_ref());
        Ok(())
    }

    fn open<'a>(&mut self, head: [u8; HEAD], body: &'a mut [u8]) -> io::Result<&'a [u8]> {
        let nonce = self.next_nonce()?;
        match self.key.open_in_place(nonce, Aad::from(head), body) {
            Ok([content @ .., APPLICATION_DATA]) => Ok(content),
            Ok(_) | Err(_) => Err(ErrorKind::InvalidData.into()),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;

    use nix::sched::{CloneFlags, unshare};

    use super::*;

    fn key(cipher: Cipher) -> TrafficKey {
        TrafficKey { cipher, key: Key([7; 32]), iv: [9; 12], sequence: 3 }
    }

    #[test]
    fn packets_survive_any_division_and_a_changed_byte_ends_the_stream() {
        for cipher in [Cipher::Aes128Gcm, Cipher::Aes256Gcm, Cipher::ChaCha20Poly1305] {
            let (mut sending, mut records) = (Direction::new(&key(cipher)).unwrap(), Vec::new());
            for content in [&[0, 2, 1][..], &[2, 0], &[1, 3]] {
                sending.seal(content, &mut records).unwrap();
            }
            for size in 1..records.len() {
                let mut decoder = Decoder::new(&key(cipher)).unwrap();
                let frames = records.chunks(size).flat_map(|part| decoder.take(part).unwrap());
                let frames = Vec::from_iter(frames);
                assert_eq!(Vec::from_iter(packets(&frames)), [&[1, 2][..], &[3]]);
            }
            records[6] ^= 1;
            assert!(Decoder::new(&key(cipher)).unwrap().take(&records).is_err());
        }
    }

    #[test]
    fn a_stream_that_is_not_read_drops_data_and_still_takes_probes() {
        unshare(CloneFlags::CLONE_NEWNET).expect("root");
        let up = std::process::Command::new("ip").args(["link", "set", "lo", "up"]).status();
        assert!(up.unwrap().success());
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let socket = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        let (sending, receiving) = (key(Cipher::Aes128Gcm), key(Cipher::Aes128Gcm));
        let handover = Handover { node: 1, is_client: true, sending, receiving };
        let (mut stream, poller) =
            (Stream::new(socket, &handover).unwrap(), Poller::new().unwrap());
        poller.watch(&stream, 0).unwrap();
        let is_full = (0..10_000).any(|_| {
            stream.flush(&poller, 0).unwrap();
            !stream.push([4, 0, 0, 0], &[0; 1400])
        });
        assert!(is_full && stream.awaits_room && stream.records.len() < QUEUE + PROBES);
        assert!(stream.push([CONTROL, 0, 0, 0], &[0; 1400]));
    }
}
