//! Parsers of input from shims and containers, for fuzzing.

use std::io;

use crate::logs::format::{Piece, Rest, Scanner};
use crate::{
    AttachRecord, LogRecord, Status, attach, cgroup, codec, ports::HostPort, status::ShimStatus,
    stored, user,
};

/// Returns the fields of each frame in the pieces read from a socket.
pub fn frames<'a>(pieces: impl IntoIterator<Item = &'a [u8]>) -> io::Result<Vec<Vec<Vec<u8>>>> {
    let mut inbox = codec::Inbox::default();
    let mut all = Vec::new();
    for piece in pieces {
        inbox.add(piece);
        while let Some((fields, _)) = inbox.take()? {
            all.push(fields);
        }
    }
    Ok(all)
}

pub fn frame(fields: &[&[u8]]) -> Vec<u8> {
    codec::frame(fields)
}

pub fn status(text: &str) -> Option<Status> {
    ShimStatus::parse(text).map(|report| report.status)
}

/// Parses a published port in the shim's format, and formats it again.
pub fn host_port(words: &str) -> Option<(HostPort, String)> {
    HostPort::parse(words).map(|port| (port, port.words()))
}

/// Parses a packet that a shim sends to an attached client.
pub fn attach_record(packet: &[u8]) -> Option<AttachRecord> {
    attach::record(packet)
}

/// Returns the output in a container's log file that is read in two parts.
pub fn log(first: &[u8], second: &[u8]) -> Vec<LogRecord> {
    let (mut scanner, mut bytes) = (Scanner::default(), first.to_vec().into());
    let mut pieces = scanner.scan(&mut bytes, Rest::More);
    pieces.extend(scanner.scan(&mut [&bytes[..], second].concat().into(), Rest::Nothing));
    let output = |piece| match piece {
        Piece::Output { record, .. } => Some(record),
        Piece::Run | Piece::Gap(_) => None,
    };
    pieces.into_iter().filter_map(output).collect()
}

/// Looks up a user in the text of passwd and group: user ID, group ID, all groups, home.
pub fn identity(who: &str, passwd: &str, group: &str) -> Option<(u32, u32, Vec<u32>, String)> {
    let found = user::find(who, passwd, group).ok()?;
    Some((found.uid, found.gid, found.groups.into_iter().collect(), found.home))
}

/// Parses the daemon's cgroups and returns the number of cgroups of a container.
pub fn cgroups(mountinfo: &str, cgroup: &str) -> usize {
    let id = super::ContainerId::new("c1").expect("a plain name is an ID");
    cgroup::Parents::parse(mountinfo, cgroup).planned(&id).len()
}

/// Decodes and encodes the saved state of a container.
pub fn kept(bytes: &[u8]) -> Option<Vec<u8>> {
    let kept: stored::StoredContainer = serde_json::from_slice(bytes).ok()?;
    Some(serde_json::to_vec(&kept).expect("decoded state can be encoded"))
}
