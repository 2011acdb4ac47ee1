//! A client of the system's message bus that calls methods, one at a time, and notices signals.

mod value;

use std::{io, time::Duration};

use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::UnixStream,
};

pub use value::Value;
use value::{Reader, length};

const SOCKET: &str = "/run/dbus/system_bus_socket";
/// Timeout of a call, that of the reference implementation.
const TIMEOUT: Duration = Duration::from_secs(25);
/// Length of a header up to its first field.
const FIXED: usize = 16;
/// Types of messages.
const CALL: u8 = 1;
const ERROR: u8 = 3;
const SIGNAL: u8 = 4;
/// Flag that keeps the bus from starting a service that the administrator has stopped.
const NO_AUTO_START: u8 = 2;
/// Fields of the header.
const PATH: u8 = 1;
const INTERFACE: u8 = 2;
const MEMBER: u8 = 3;
const REPLY_SERIAL: u8 = 5;
const DESTINATION: u8 = 6;
const SIGNATURE: u8 = 8;

pub const BUS: Object<'static> = Object {
    service: "org.freedesktop.DBus",
    path: "/org/freedesktop/DBus",
    interface: "org.freedesktop.DBus",
};

/// The receiver of a call.
#[derive(Clone, Copy)]
pub struct Object<'a> {
    pub service: &'a str,
    pub path: &'a str,
    pub interface: &'a str,
}

#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The connection is of no further use.
    #[error("D-Bus: {0}")]
    Connection(#[from] io::Error),
    #[error("{method}: {why}")]
    Refused { method: String, why: String },
}

pub struct Bus {
    stream: UnixStream,
    received: Vec<u8>,
    serial: u32,
    /// Whether a signal has arrived during a call.
    signalled: bool,
}

struct Message {
    kind: u8,
    answers: Option<u32>,
    /// First value of the body, if it has only known types.
    value: Option<Value>,
}

impl Bus {
    pub async fn connect() -> Result<Self, Error> {
        let address = std::env::var("DBUS_SYSTEM_BUS_ADDRESS").unwrap_or_default();
        let path = address.strip_prefix("unix:path=").and_then(|it| it.split([',', ';']).next());
        let stream = UnixStream::connect(path.unwrap_or(SOCKET)).await?;
        let mut bus = Self { stream, received: Vec::new(), serial: 0, signalled: false };
        tokio::time::timeout(TIMEOUT, bus.authenticate()).await.map_err(io::Error::from)??;
        bus.call(BUS, "Hello", &[]).await?;
        Ok(bus)
    }

    async fn authenticate(&mut self) -> io::Result<()> {
        let user = nix::unistd::geteuid().to_string();
        let user: String = user.bytes().map(|digit| format!("{digit:02x}")).collect();
        self.stream.write_all(format!("\0AUTH EXTERNAL {user}\r\n").as_bytes()).await?;
        while !self.received.ends_with(b"\r\n") {
            self.fill().await?;
        }
        if !std::mem::take(&mut self.received).starts_with(b"OK ") {
            return Err(io::ErrorKind::PermissionDenied.into());
        }
        self.stream.write_all(b"BEGIN\r\n").await
    }

    /// Calls a method and returns its first result; an empty text if it has none.
    pub async fn call(
        &mut self,
        object: Object<'_>,
        method: &str,
        arguments: &[Value],
    ) -> Result<Value, Error> {
        self.serial = self.serial.checked_add(1).unwrap_or(1);
        let request = request(self.serial, object, method, arguments);
        let answer = tokio::time::timeout(TIMEOUT, self.exchange(&request)).await;
        let answer = answer.map_err(io::Error::from)??;
        let value = answer.value.unwrap_or_else(|| "".into());
        match answer.kind {
            ERROR => {
                Err(Error::Refused { method: method.to_owned(), why: value.text().to_owned() })
            }
            _ => Ok(value),
        }
    }

    async fn exchange(&mut self, request: &[u8]) -> io::Result<Message> {
        self.stream.write_all(request).await?;
        loop {
            let message = self.receive().await?;
            if message.answers == Some(self.serial) {
                return Ok(message);
            }
        }
    }

    /// Waits until a signal has arrived since the last call of this function. Cancel-safe.
    pub async fn signal(&mut self) -> io::Result<()> {
        while !std::mem::take(&mut self.signalled) {
            self.receive().await?;
        }
        Ok(())
    }

    async fn receive(&mut self) -> io::Result<Message> {
        loop {
            if let Some(size) = size(&self.received).filter(|size| *size <= self.received.len()) {
                let message = parse(&self.received[..size]).ok_or(io::ErrorKind::InvalidData)?;
                self.received.drain(..size);
                self.signalled |= message.kind == SIGNAL;
                return Ok(message);
            }
            self.fill().await?;
        }
    }

    async fn fill(&mut self) -> io::Result<()> {
        match self.stream.read_buf(&mut self.received).await? {
            0 => Err(io::ErrorKind::UnexpectedEof.into()),
            _ => Ok(()),
        }
    }
}

fn request(serial: u32, object: Object<'_>, method: &str, arguments: &[Value]) -> Vec<u8> {
    let mut body = Vec::new();
    arguments.iter().for_each(|argument| argument.write(&mut body));
    let fields = [
        (PATH, Value::Path(object.path.to_owned())),
        (INTERFACE, object.interface.into()),
        (MEMBER, method.into()),
        (DESTINATION, object.service.into()),
        (SIGNATURE, Value::Signature(arguments.iter().map(Value::signature).collect())),
    ];
    let fields =
        fields.map(|(code, it)| Value::Fields(vec![Value::Byte(code), Value::variant(it)]));
    // The byte order, and version 1 of the protocol.
    let mut message = vec![b'l', CALL, NO_AUTO_START, 1];
    message.extend([length(body.len()), serial].into_iter().flat_map(u32::to_le_bytes));
    Value::Array("(yv)".to_owned(), fields.into()).write(&mut message);
    message.resize(message.len().next_multiple_of(8), 0);
    [message, body].concat()
}

/// Returns the length of the first message, once its fixed header has arrived.
fn size(bytes: &[u8]) -> Option<usize> {
    let number = |at| Reader { bytes, at }.number().map(|number| number as usize);
    Some((FIXED + number(FIXED - 4)?).next_multiple_of(8) + number(4)?)
}

fn parse(bytes: &[u8]) -> Option<Message> {
    let mut reader = Reader { bytes, at: FIXED - 4 };
    let fields = reader.values("a(yv)", 0)?.pop()?;
    let field = |code: u8| {
        fields.entries().find(|(key, _)| **key == Value::Byte(code)).map(|(_, value)| value)
    };
    reader.at = reader.at.next_multiple_of(8);
    let body = reader.values(field(SIGNATURE).map_or("", Value::text), 0);
    Some(Message {
        kind: *bytes.get(1)?,
        answers: field(REPLY_SERIAL).and_then(Value::number),
        value: body.and_then(|values| values.into_iter().next()),
    })
}
