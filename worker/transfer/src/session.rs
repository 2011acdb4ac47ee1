//! The two ends of a copy. They take turns, so the stream needs no buffer:
//!
//! ```text
//! source                       target
//! Hello                   ->
//!                         <-   Has ...      what an earlier session has left
//!                         <-   Pass         \ any number
//! Change, Progress ... End ->               / of times
//! ```

use std::io::{self, BufReader, Read, Write};
use std::os::fd::OwnedFd;
use std::path::Path;
use std::time::{Duration, Instant};

use serde::{Deserialize, Serialize};

use crate::change::Change;
use crate::error::{Error, Result, invalid};
use crate::index::{self, Record};
use crate::progress::{Counts, Progress};
use crate::source::{Pass, Sink, Source};
use crate::space::{self, Size};
use crate::writer::{Syncing, Writer};
use crate::{frame, walk};

/// Nodes of different releases move volumes, so a change of any message needs a new version.
const VERSION: u32 = 1;
const BUFFER: usize = 192 << 10;
const REPORT_EVERY: Duration = Duration::from_millis(200);

#[derive(Serialize, Deserialize)]
enum Request {
    Has(Record),
    Pass(Pass),
}

#[derive(Serialize, Deserialize)]
enum Reply<'a> {
    Hello { version: u32, size: Size },
    Change(#[serde(borrow)] Change<'a>),
    Progress(Counts),
    End(Counts),
    Failed(String),
}

/// Answers a [`Target`] until the stream ends. The index is kept in `scratch`, without a name.
pub fn serve(
    directory: &Path,
    scratch: &Path,
    stream: impl Read + Write,
    progress: &Progress,
) -> Result<()> {
    let mut link = Link::new(stream, progress);
    answer(directory, scratch, &mut link).inspect_err(|error| {
        // The stream itself may be what has failed.
        let _ = link.send(&Reply::Failed(error.to_string())).and_then(|()| link.flush());
    })
}

fn answer(directory: &Path, scratch: &Path, link: &mut Link<impl Read + Write>) -> Result<()> {
    let mut source = Source::new(directory, scratch)?;
    let size = space::measure(directory, &link.progress)?;
    let largest_index = (1 << 30) + size.files * 1024 + size.bytes / 64;
    link.send(&Reply::Hello { version: VERSION, size })?;
    let mut buffer = Vec::new();
    while let Some(request) = link.receive(&mut buffer)? {
        match request {
            Request::Has(_) if source.index.end() > largest_index => {
                return Err(invalid("the target lists too many files"));
            }
            Request::Has(record) => source.index.push(&record)?,
            Request::Pass(pass) => {
                let counts = source.pass(pass, link)?;
                link.send(&Reply::End(counts))?;
            }
        }
    }
    Ok(())
}

/// The receiving end of a copy.
pub struct Target<S> {
    root: OwnedFd,
    link: Link<S>,
    size: Size,
    /// For the next pass; `None` after a failed one.
    syncing: Option<Syncing>,
}

impl<S: Read + Write> Target<S> {
    /// Checks the free space, and tells the source what `directory` contains already.
    pub fn connect(directory: &Path, stream: S, progress: &Progress) -> Result<Self> {
        let (root, mut link) = (walk::open_root(directory)?, Link::new(stream, progress));
        let size = match link.reply(&mut Vec::new())? {
            Reply::Hello { version: VERSION, size } => size,
            Reply::Hello { version, .. } => return Err(Error::Version(version)),
            _ => return Err(invalid("the greeting is missing")),
        };
        space::check(&root, size.beyond(space::measure(directory, progress)?))?;
        index::describe(&root, |record| progress.check().and(link.send(&Request::Has(record))))?;
        // What an earlier session has left may not be on the disk yet.
        Ok(Self { root, link, size, syncing: Some(Syncing::FileSystem) })
    }

    /// Returns the size that the source had at the start.
    pub fn size(&self) -> Size {
        self.size
    }

    /// Copies what differs, and returns when it is on the disk. An error ends the session.
    pub fn pass(&mut self, pass: Pass) -> Result<Counts> {
        let mut writer = Writer::new(&self.root, self.syncing.take().ok_or(Error::Cancelled)?);
        self.link.progress.report(Counts::default())?;
        self.link.send(&Request::Pass(pass))?;
        let mut buffer = Vec::new();
        let counts = loop {
            match self.link.reply(&mut buffer)? {
                Reply::Change(change) => writer.apply(change)?,
                Reply::Progress(counts) => self.link.progress.report(counts)?,
                Reply::End(counts) => break counts,
                Reply::Hello { .. } | Reply::Failed(_) => return Err(invalid("a second greeting")),
            }
        };
        self.link.progress.report(counts)?;
        writer.finish()?;
        self.syncing = Some(Syncing::Files(Vec::new()));
        Ok(counts)
    }
}

/// A temporary copy on the same host. It is not synced.
pub struct Mirror {
    /// `None` after a failed pass.
    source: Option<Source>,
    root: OwnedFd,
    size: Size,
    progress: Progress,
}

impl Mirror {
    /// Checks the free space. `to` must exist.
    pub fn new(from: &Path, to: &Path, scratch: &Path, progress: &Progress) -> Result<Self> {
        let (mut source, root) = (Source::new(from, scratch)?, walk::open_root(to)?);
        let size = space::measure(from, progress)?;
        space::check(&root, size.beyond(space::measure(to, progress)?))?;
        index::describe(&root, |record| progress.check().and(source.index.push(&record)))?;
        Ok(Self { source: Some(source), root, size, progress: progress.clone() })
    }

    /// Returns the size that the source had at the start.
    pub fn size(&self) -> Size {
        self.size
    }

    /// Copies what differs. After an error, all further passes fail.
    pub fn pass(&mut self, pass: Pass) -> Result<Counts> {
        let mut source = self.source.take().ok_or(Error::Cancelled)?;
        let mut sink = Local(Writer::new(&self.root, Syncing::Never), &self.progress);
        let counts = source.pass(pass, &mut sink)?;
        sink.0.finish()?;
        self.source = Some(source);
        Ok(counts)
    }
}

struct Local<'a>(Writer<'a>, &'a Progress);

impl Sink for Local<'_> {
    fn change(&mut self, change: Change<'_>) -> Result<()> {
        self.0.apply(change)
    }

    fn progress(&mut self, counts: Counts) -> Result<()> {
        self.1.report(counts)
    }
}

struct Link<S> {
    stream: BufReader<S>,
    unsent: Vec<u8>,
    progress: Progress,
    reported: Instant,
}

impl<S: Read + Write> Link<S> {
    fn new(stream: S, progress: &Progress) -> Self {
        let stream = BufReader::with_capacity(BUFFER, stream);
        Self { stream, unsent: Vec::new(), progress: progress.clone(), reported: Instant::now() }
    }

    fn send(&mut self, message: &impl Serialize) -> Result<()> {
        frame::append(&mut self.unsent, message).map_err(Error::Stream)?;
        if self.unsent.len() >= BUFFER { self.flush() } else { Ok(()) }
    }

    fn flush(&mut self) -> Result<()> {
        let stream = self.stream.get_mut();
        let written = stream.write_all(&self.unsent).and_then(|()| stream.flush());
        self.unsent.clear();
        written.map_err(Error::Stream)
    }

    fn receive<'a, T: Deserialize<'a>>(&mut self, buffer: &'a mut Vec<u8>) -> Result<Option<T>> {
        self.progress.check()?;
        if !self.unsent.is_empty() {
            self.flush()?;
        }
        frame::read(&mut self.stream, buffer).map_err(|error| match error.kind() {
            io::ErrorKind::InvalidData => invalid(error),
            io::ErrorKind::UnexpectedEof => closed(),
            _ => Error::Stream(error),
        })
    }

    fn reply<'a>(&mut self, buffer: &'a mut Vec<u8>) -> Result<Reply<'a>> {
        match self.receive(buffer)?.ok_or_else(closed)? {
            Reply::Failed(text) => {
                Err(Error::Peer(text.chars().filter(|it| !it.is_control()).take(1000).collect()))
            }
            reply => Ok(reply),
        }
    }
}

impl<S: Read + Write> Sink for Link<S> {
    fn change(&mut self, change: Change<'_>) -> Result<()> {
        self.send(&Reply::Change(change))
    }

    fn progress(&mut self, counts: Counts) -> Result<()> {
        if self.reported.elapsed() >= REPORT_EVERY {
            self.send(&Reply::Progress(counts))?;
            self.flush()?;
            self.reported = Instant::now();
        }
        self.progress.report(counts)
    }
}

fn closed() -> Error {
    Error::Stream(io::Error::new(io::ErrorKind::UnexpectedEof, "the connection was closed"))
}
