//! The messages between `weft lab exec` and the command that it runs in a VM.

use std::io::{self, Read, Write};

use serde::{Deserialize, Serialize};

/// More than the arguments of any command.
const LARGEST: usize = 8 << 20;

#[derive(Debug, Serialize, Deserialize)]
pub(super) enum Frame {
    /// Comes first. The arguments need not be UTF-8.
    Start {
        command: Vec<serde_bytes::ByteBuf>,
        terminal: Option<Terminal>,
    },
    Input(#[serde(with = "serde_bytes")] Vec<u8>),
    InputEnds,
    Resize(Size),
    Started,
    Output(#[serde(with = "serde_bytes")] Vec<u8>),
    Errors(#[serde(with = "serde_bytes")] Vec<u8>),
    Exit(u8),
}

#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Terminal {
    /// The value of `TERM`.
    pub kind: String,
    pub size: Size,
}

#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct Size {
    pub rows: u16,
    pub columns: u16,
}

impl Frame {
    pub fn write(&self, mut to: impl Write) -> io::Result<()> {
        let body = rmp_serde::to_vec(self).map_err(io::Error::other)?;
        to.write_all(&[&(body.len() as u32).to_be_bytes()[..], &body].concat())
    }

    pub fn read(mut from: impl Read) -> io::Result<Frame> {
        let mut length = [0; 4];
        from.read_exact(&mut length)?;
        let length = u32::from_be_bytes(length) as usize;
        if length > LARGEST {
            return Err(io::Error::other(format!("a message of {length} bytes is too large")));
        }
        let mut body = vec![0; length];
        from.read_exact(&mut body)?;
        rmp_serde::from_slice(&body).map_err(io::Error::other)
    }
}
