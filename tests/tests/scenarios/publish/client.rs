//! Clients of `peer serve` in the network namespace of another process.

use std::{
    io::{self, BufRead as _, BufReader, Read as _, Write as _},
    net::{Shutdown, SocketAddr, TcpStream, UdpSocket},
    time::Duration,
};

use nix::sys::socket::{getsockopt, sockopt::TcpMaxSeg};

use weft_tests::inside;

/// Timeout for an answer on a busy machine.
const PATIENCE: Duration = Duration::from_secs(10);

#[derive(Debug, PartialEq, Eq)]
pub struct Greeting {
    /// Host name of the task.
    pub task: String,
    /// Address that the task sees.
    pub client: String,
}

impl Greeting {
    fn parse(line: &str) -> io::Result<Self> {
        let (task, client) = line.trim().split_once(' ').ok_or(io::ErrorKind::UnexpectedEof)?;
        Ok(Self { task: task.to_owned(), client: client.to_owned() })
    }
}

pub struct Connection {
    stream: TcpStream,
    pub greeting: Greeting,
}

impl Connection {
    /// Connects from the namespace of the calling thread.
    pub fn open(to: &str) -> io::Result<Self> {
        let stream = TcpStream::connect_timeout(&to.parse().expect("an address"), PATIENCE)?;
        stream.set_read_timeout(Some(PATIENCE))?;
        stream.set_write_timeout(Some(PATIENCE))?;
        let mut line = String::new();
        BufReader::new(&stream).read_line(&mut line)?;
        Ok(Self { stream, greeting: Greeting::parse(&line)? })
    }

    /// Returns the payload size of a full segment.
    pub fn mss(&self) -> u32 {
        getsockopt(&self.stream, TcpMaxSeg).expect("a TCP socket")
    }

    /// Waits for data without sending any.
    pub fn receive(&mut self) -> io::Result<usize> {
        self.stream.read(&mut [0])
    }

    /// Sends a FIN. The task then closes the connection, if it is reachable.
    pub fn finish_sending(&self) {
        self.stream.shutdown(Shutdown::Write).expect("an open connection");
    }

    /// Sends a line and checks that it comes back.
    pub fn echo(&mut self, text: &str) -> io::Result<()> {
        let sent = format!("{text}\n").into_bytes();
        let mut received = vec![0; sent.len()];
        self.stream.write_all(&sent)?;
        self.stream.read_exact(&mut received)?;
        if received == sent { Ok(()) } else { Err(io::ErrorKind::InvalidData.into()) }
    }
}

pub fn tcp(pid: u32, to: &str) -> Result<Connection, String> {
    inside(pid, || Connection::open(to)).map_err(|error| format!("{to}: {error}"))
}

/// A UDP client that keeps its port.
pub struct Datagrams(UdpSocket);

impl Datagrams {
    pub fn new(pid: u32) -> Self {
        let socket = inside(pid, || UdpSocket::bind("[::]:0")).expect("a free port");
        socket.set_read_timeout(Some(Duration::from_secs(1))).expect("a valid timeout");
        Self(socket)
    }

    /// Sends one packet. The answer must come from the address that was asked.
    pub fn ask(&self, to: &str) -> Result<Greeting, String> {
        let address: SocketAddr = to.parse().expect("an address");
        let mut buffer = [0; 256];
        let answer = self.0.send_to(b"?", address).and_then(|_| self.0.recv_from(&mut buffer));
        let (length, from) = answer.map_err(|error| format!("{to}: {error}"))?;
        if (from.ip().to_canonical(), from.port()) != (address.ip(), address.port()) {
            return Err(format!("{to}: answered by {from}"));
        }
        Greeting::parse(&String::from_utf8_lossy(&buffer[..length])).map_err(|it| it.to_string())
    }
}
