//! Parsers of the answers of kernels and Open vSwitch, for the fuzzer and its regression tests.

use std::collections::BTreeSet;
use std::net::Ipv4Addr;
use std::os::fd::{AsRawFd, OwnedFd};

use nix::sys::socket::{AddressFamily, MsgFlags, SockFlag, SockType, send, socketpair};

use super::codec::{self, Message};
use super::conntrack::{self, Departed};
use super::firewall::{Hook, foreign};
use super::indexes::Indexes;
use super::nft::{element, ruleset};
use super::socket::Socket;
use super::uapi::NLMSG_DONE;
use super::watch::Dirty;
use super::{HostLook, KernelError, ovs, route, wireguard};
use crate::kernel::state::{Netns, Object, Objects, Observer, Set, put};

/// Request whose answer is parsed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Question {
    Host,
    Tunnel,
    Sandbox,
    Defaults,
    Elements,
    Tables,
    Chains,
    Conntrack,
    WireGuard,
    Changes,
}

impl Question {
    pub const ALL: [Self; 10] = [
        Self::Host,
        Self::Tunnel,
        Self::Sandbox,
        Self::Defaults,
        Self::Elements,
        Self::Tables,
        Self::Chains,
        Self::Conntrack,
        Self::WireGuard,
        Self::Changes,
    ];
}

/// Sends a request to a kernel that answers each message with the next of these datagrams, and
/// returns the number of objects read.
pub fn ask(question: Question, answers: &[Vec<u8>]) -> Result<usize, KernelError> {
    let mut socket = answering(answers)?;
    let socket = &mut socket;
    let names = || ["eth0", "wb000001", "wx000001"].map(str::to_owned);
    let mut known = Indexes::default();
    (1..).zip(names()).for_each(|(index, name)| known.insert(name, index));
    let wanted = BTreeSet::from(names());
    let mut objects = Objects::new();
    let netns = &Netns::Sandbox("sandbox".to_owned());
    match question {
        Question::Host => {
            let vtep = Some(Ipv4Addr::new(192, 0, 2, 1).into());
            let look = HostLook { vtep, links: wanted, ..HostLook::default() };
            objects = route::observe_host(socket, &look, Some(0), &mut Default::default())?.objects;
        }
        Question::Tunnel => objects = route::observe_tunnel(socket)?.objects,
        Question::Sandbox => objects = route::observe_sandbox(socket, netns, &wanted, &known)?.0,
        Question::Defaults => {
            Object::observe(&mut Observer { socket, netns, ours: &known, objects: &mut objects })?;
        }
        Question::Elements => {
            for set in Set::ALL {
                for element in element::dump(socket, *set)? {
                    put(&mut objects, Object::Element(element));
                }
            }
        }
        Question::Tables => {
            let family = super::nft::family(crate::kernel::state::Table::Host);
            return Ok(usize::from(ruleset::dump(socket, family)?.is_some()));
        }
        Question::Chains => return Ok(foreign::bases(socket, Hook::Forward)?.len()),
        Question::Conntrack => {
            let own = Ipv4Addr::new(192, 0, 2, 1).into();
            let bindings = vec![(Ipv4Addr::UNSPECIFIED.into(), 53)];
            let departed =
                Departed { backends: vec![(own, own, false)], bindings, own: [own].into() };
            conntrack::forget(socket, &departed)?;
        }
        Question::WireGuard => {
            let family = wireguard::family(socket)?;
            let device = wireguard::read(socket, family, 1)?;
            let peers: Vec<_> = device.peers.iter().collect();
            let now = std::time::SystemTime::now();
            let age = wireguard::status(&peers, now).handshake_age;
            let alive = peers.iter().filter(|peer| peer.is_alive(now)).count();
            assert!(alive == 0 || age.is_some(), "a session without a handshake");
            return Ok(peers.len());
        }
        Question::Changes => {
            let mut dirty = Dirty::default();
            let told = answers.iter().flat_map(|answer| codec::messages(answer));
            return Ok(told.filter(|message| dirty.record(None, message)).count());
        }
    }
    check(&objects);
    Ok(objects.len())
}

/// Checks that each object is under its own key, and that each set element has the fields of its
/// set.
fn check(objects: &Objects) {
    for (key, object) in objects {
        assert_eq!(*key, object.key());
        if let Object::Element(element) = object {
            assert_eq!(element.key.len(), element.set.key().len());
            assert_eq!(element.value.len(), element.set.value().len());
        }
    }
}

/// Returns a socket with these answers: the messages of each carry the sequence number of its
/// request and are followed by the end of a dump.
fn answering(answers: &[Vec<u8>]) -> Result<Socket, KernelError> {
    let flags = SockFlag::SOCK_CLOEXEC | SockFlag::SOCK_NONBLOCK;
    let pair = socketpair(AddressFamily::Unix, SockType::Datagram, None, flags);
    let (ours, theirs): (OwnedFd, OwnedFd) =
        pair.map_err(|errno| KernelError::errno("socketpair", errno as i32))?;
    for (number, answer) in (1..).zip(answers) {
        let end = Message::new(NLMSG_DONE, 0, &[0; 4]).finish(number);
        for datagram in [numbered(answer, number), end] {
            // An answer that does not fit is lost.
            let _ = send(theirs.as_raw_fd(), &datagram, MsgFlags::empty());
        }
    }
    // Requests are never read. The one after the last answer fails, because the other end is
    // closed.
    Ok(Socket::over(ours))
}

/// Returns the answer with the sequence number of its request in the header of each message.
fn numbered(answer: &[u8], number: u32) -> Vec<u8> {
    let mut bytes = answer.to_vec();
    let lengths: Vec<_> =
        codec::messages(answer).map(|message| codec::HEADER + message.body.len()).collect();
    let mut at = 0;
    for length in lengths {
        bytes[at + 8..at + 12].copy_from_slice(&number.to_ne_bytes());
        at += length.next_multiple_of(4);
    }
    bytes
}

/// Parses the output of ovs-vsctl; returns the number of objects in it.
pub fn switches(text: &str) -> Option<usize> {
    let wanted = BTreeSet::from(["theirs".to_owned()]);
    let links = BTreeSet::from([("wv1".to_owned(), 1, true)]);
    let objects = ovs::read(text, &wanted, &links)?;
    for object in &objects {
        assert!(matches!(object, Object::Switch(_) | Object::SwitchPort(_)), "{object:?}");
    }
    Some(objects.len())
}
