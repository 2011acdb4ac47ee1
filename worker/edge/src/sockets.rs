//! The listening sockets. They pass from a process to its successor, so that no connection in their
//! backlog is lost.

use std::{
    fs,
    io::{self, IoSlice, IoSliceMut},
    net::{Ipv4Addr, SocketAddr, TcpListener},
    os::{
        fd::{AsRawFd, FromRawFd, OwnedFd, RawFd},
        unix::fs::PermissionsExt,
    },
    path::Path,
};

use nix::{
    libc::EAFNOSUPPORT,
    sys::socket::{ControlMessage, ControlMessageOwned, MsgFlags, recvmsg, sendmsg},
};
use socket2::{Domain, SockAddr, SockRef, Socket, Type};
use tokio::{
    io::Interest,
    net::{UnixListener, UnixStream},
};

use crate::{
    failed,
    message::{self, Call, SOCKET},
    options::Options,
};

const BACKLOG: i32 = 4096;

pub struct Sockets {
    pub http: TcpListener,
    pub https: TcpListener,
    pub control: UnixListener,
}

impl Sockets {
    /// Takes the sockets of a running edge and returns the connection to it, or else binds new ones.
    pub async fn open(options: &Options) -> io::Result<(Self, Option<UnixStream>)> {
        let path = options.run_dir.join(SOCKET);
        match message::in_time(ask_for_sockets(&path)).await {
            Ok(([http, https, control], predecessor)) => {
                let sockets = Self {
                    http: keep_or_bind(http.into(), options.http)?,
                    https: keep_or_bind(https.into(), options.https)?,
                    control: UnixListener::from_std(control.into())?,
                };
                Ok((sockets, Some(predecessor)))
            }
            Err(error) if message::is_absent(&error) || message::is_cut_off(&error) => {
                // The ports come first: they keep a second process from the control socket.
                let (http, https) = (bind(options.http)?, bind(options.https)?);
                let control =
                    bind_control(&path).map_err(failed(format!("listen on {}", path.display())))?;
                Ok((Self { http, https, control }, None))
            }
            Err(error) => Err(failed("replace the running edge")(error)),
        }
    }

    /// Makes SO_PEERCRED name this process to those who connect to the control socket.
    pub fn claim(&self) -> io::Result<()> {
        SockRef::from(&self.control).listen(BACKLOG)
    }

    pub async fn send(&self, to: &UnixStream) -> io::Result<()> {
        let all = [self.http.as_raw_fd(), self.https.as_raw_fd(), self.control.as_raw_fd()];
        let send = || {
            let (byte, rights) = ([IoSlice::new(&[0])], [ControlMessage::ScmRights(&all)]);
            sendmsg::<()>(to.as_raw_fd(), &byte, &rights, MsgFlags::MSG_NOSIGNAL, None)?;
            Ok(())
        };
        to.async_io(Interest::WRITABLE, send).await
    }
}

async fn ask_for_sockets(path: &Path) -> io::Result<([OwnedFd; 3], UnixStream)> {
    let mut stream = UnixStream::connect(path).await?;
    message::write(&mut stream, &Call::Succeed).await?;
    let sockets = stream.async_io(Interest::READABLE, || receive(&stream)).await?;
    Ok((sockets.try_into().map_err(|_| io::ErrorKind::UnexpectedEof)?, stream))
}

#[allow(unsafe_code, reason = "nix returns received descriptors as numbers")]
fn receive(from: &UnixStream) -> io::Result<Vec<OwnedFd>> {
    let (mut byte, mut space) = ([0], nix::cmsg_space!([RawFd; 3]));
    let (mut pieces, flags) = ([IoSliceMut::new(&mut byte)], MsgFlags::MSG_CMSG_CLOEXEC);
    let message = recvmsg::<()>(from.as_raw_fd(), &mut pieces, Some(&mut space), flags)?;
    let Some(ControlMessageOwned::ScmRights(all)) = message.cmsgs()?.next() else {
        return Ok(Vec::new());
    };
    // SAFETY: the kernel has just created these descriptors, so nothing else owns them.
    Ok(all.into_iter().map(|fd| unsafe { OwnedFd::from_raw_fd(fd) }).collect())
}

fn keep_or_bind(old: TcpListener, wanted: SocketAddr) -> io::Result<TcpListener> {
    let bound = old.local_addr()?;
    let same_address =
        bound.ip() == wanted.ip() || (bound.ip().is_unspecified() && wanted.ip().is_unspecified());
    if same_address && [0, bound.port()].contains(&wanted.port()) { Ok(old) } else { bind(wanted) }
}

fn bind(address: SocketAddr) -> io::Result<TcpListener> {
    let listen = |address| -> io::Result<TcpListener> {
        let socket = Socket::new(Domain::for_address(address), Type::STREAM.nonblocking(), None)?;
        if address.is_ipv6() {
            socket.set_only_v6(false)?;
        }
        socket.set_reuse_address(true)?;
        socket.bind(&address.into())?;
        socket.listen(BACKLOG)?;
        Ok(socket.into())
    };
    let result = match listen(address) {
        Err(error)
            if error.raw_os_error() == Some(EAFNOSUPPORT) && address.ip().is_unspecified() =>
        {
            listen((Ipv4Addr::UNSPECIFIED, address.port()).into())
        }
        result => result,
    };
    result.map_err(failed(format!("listen on {address}")))
}

fn bind_control(path: &Path) -> io::Result<UnixListener> {
    // An edge cannot remove its socket, because it sees no files.
    let _ = fs::remove_file(path);
    let socket = Socket::new(Domain::UNIX, Type::STREAM.nonblocking(), None)?;
    socket.bind(&SockAddr::unix(path)?)?;
    // Callers can read the private keys. Nobody can connect before `listen`.
    fs::set_permissions(path, fs::Permissions::from_mode(0o600))?;
    socket.listen(BACKLOG)?;
    UnixListener::from_std(socket.into())
}
