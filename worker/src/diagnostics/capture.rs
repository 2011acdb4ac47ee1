//! `weft capture`: copies the frames of all interfaces in a container's network namespace.

mod filter;

use std::{
    fs::{self, File},
    io::{self, IoSliceMut},
    os::fd::{AsRawFd as _, OwnedFd},
    path::{Path, PathBuf},
};

use nix::{
    errno::Errno,
    libc,
    sched::{CloneFlags, setns},
    sys::{
        socket::{
            AddressFamily, ControlMessageOwned, LinkAddr, MsgFlags, SockFlag, SockProtocol,
            SockType, recvmsg, setsockopt, socket, sockopt,
        },
        time::{TimeSpec, TimeVal},
    },
};
use tokio::sync::{mpsc, oneshot};
use tonic::Status;
use weft_proto::{
    v1::{CaptureResponse, CapturedPacket},
    well_known::Timestamp,
};

pub(crate) use self::filter::Filter;

/// The default of tcpdump.
const SNAP_LENGTH: usize = 262_144;
/// Bytes that may wait in the kernel for a slow reader.
const BUFFER: usize = 8 << 20;
/// Bytes that are read for one message.
const BATCH: usize = 256 << 10;

/// Captures until the receiver is dropped or the process of `netns` has ended.
pub(crate) async fn start(
    netns: PathBuf,
    filter: Filter,
    snap_length: u32,
) -> io::Result<mpsc::Receiver<Result<CaptureResponse, Status>>> {
    let ((sender, receiver), (opened, is_open)) = (mpsc::channel(1), oneshot::channel());
    let keep = if snap_length == 0 { SNAP_LENGTH } else { SNAP_LENGTH.min(snap_length as usize) };
    let identity = fs::read_link(&netns)?;
    std::thread::Builder::new().name("weft-capture".to_owned()).spawn(move || {
        let mut capture = match open(&netns) {
            Ok(socket) => {
                Capture { socket, filter, keep, buffer: vec![0; SNAP_LENGTH], dropped: 0 }
            }
            Err(error) => return drop(opened.send(Err(error))),
        };
        let _ = opened.send(Ok(()));
        // The socket would keep the namespace of a container that has ended.
        while !sender.is_closed() && fs::read_link(&netns).is_ok_and(|it| it == identity) {
            let before = capture.dropped;
            match capture.batch() {
                Ok(packets) if packets.is_empty() && capture.dropped == before => {}
                Ok(packets) => drop(
                    sender.blocking_send(Ok(CaptureResponse { packets, dropped: capture.dropped })),
                ),
                Err(errno) => {
                    return drop(sender.blocking_send(Err(io::Error::from(errno).into())));
                }
            }
        }
    })?;
    is_open.await.map_err(io::Error::other)??;
    Ok(receiver)
}

fn open(netns: &Path) -> io::Result<OwnedFd> {
    setns(File::open(netns)?, CloneFlags::CLONE_NEWNET)?;
    let socket =
        socket(AddressFamily::Packet, SockType::Raw, SockFlag::SOCK_CLOEXEC, SockProtocol::EthAll)?;
    setsockopt(&socket, sockopt::RcvBufForce, &BUFFER)
        .or_else(|_| setsockopt(&socket, sockopt::RcvBuf, &BUFFER))?;
    setsockopt(&socket, sockopt::ReceiveTimestampns, &true)?;
    setsockopt(&socket, sockopt::RxqOvfl, &1)?;
    setsockopt(&socket, sockopt::ReceiveTimeout, &TimeVal::new(1, 0))?;
    Ok(socket)
}

struct Capture {
    socket: OwnedFd,
    filter: Filter,
    keep: usize,
    buffer: Vec<u8>,
    dropped: u32,
}

impl Capture {
    /// Waits a second for a frame, and adds those that are queued behind it.
    fn batch(&mut self) -> Result<Vec<CapturedPacket>, Errno> {
        let (mut packets, mut read, mut control) = (Vec::new(), 0, nix::cmsg_space!(TimeSpec, u32));
        while read < BATCH {
            let flags = if read == 0 {
                MsgFlags::MSG_TRUNC
            } else {
                MsgFlags::MSG_TRUNC | MsgFlags::MSG_DONTWAIT
            };
            let mut slices = [IoSliceMut::new(&mut self.buffer)];
            let message = match recvmsg::<LinkAddr>(
                self.socket.as_raw_fd(),
                &mut slices,
                Some(&mut control),
                flags,
            ) {
                Err(Errno::EAGAIN | Errno::EINTR) => break,
                other => other?,
            };
            let (length, mut time) = (message.bytes, None);
            for note in message.cmsgs()? {
                match note {
                    ControlMessageOwned::ScmTimestampns(at) => {
                        time = Some(Timestamp { seconds: at.tv_sec(), nanos: at.tv_nsec() as i32 })
                    }
                    ControlMessageOwned::RxqOvfl(dropped) => self.dropped = dropped,
                    _ => {}
                }
            }
            // The loopback device shows each frame twice.
            let is_wanted = message.address.is_some_and(|it| {
                it.hatype() == libc::ARPHRD_ETHER
                    || it.hatype() == libc::ARPHRD_LOOPBACK && it.pkttype() != libc::PACKET_OUTGOING
            });
            read += length;
            if is_wanted && self.filter.matches(&self.buffer[..length.min(SNAP_LENGTH)]) {
                packets.push(CapturedPacket {
                    time,
                    data: self.buffer[..length.min(self.keep)].to_vec(),
                    length: length as u32,
                });
            }
        }
        Ok(packets)
    }
}
