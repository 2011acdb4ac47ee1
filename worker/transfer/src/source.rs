//! One pass: compares a directory with the index of its copy.

use std::fs::File;
use std::os::fd::OwnedFd;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};
use serde_bytes::Bytes;

use crate::attributes::Time;
use crate::change::Change;
use crate::content::{self, BLOCK, Blocks};
use crate::error::{Error, Result, failed};
use crate::index::{self, Block, Known, Record, Stamp};
use crate::links::Links;
use crate::path;
use crate::progress::Counts;
use crate::spool::Spool;
use crate::walk::{self, Entry, Kind, Walk};

/// File systems on which a write to a clean page changes the times at once: ext4, XFS, Btrfs and
/// F2FS. On others, such as tmpfs, each pass reads all files.
const TIMES_SHOW_WRITES: [u32; 4] = [0xef53, 0x5846_5342, 0x9123_683e, 0xf2f5_2010];

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Pass {
    /// Files may change meanwhile, so the result is only close.
    Live,
    /// The writers are stopped or frozen, and the result is exact.
    Last,
}

pub(crate) trait Sink {
    fn change(&mut self, change: Change<'_>) -> Result<()>;
    /// Is called for each entry and block.
    fn progress(&mut self, counts: Counts) -> Result<()>;
}

pub(crate) struct Source {
    root: OwnedFd,
    path: PathBuf,
    scratch: PathBuf,
    pub index: Spool,
}

impl Source {
    pub(crate) fn new(root: &Path, scratch: &Path) -> Result<Self> {
        let (path, root) = (root.to_owned(), walk::open_root(root)?);
        Ok(Self { root, path, scratch: scratch.to_owned(), index: Spool::new(scratch) })
    }

    /// After an error, the index no longer describes the copy.
    pub(crate) fn pass(&mut self, pass: Pass, sink: &mut dyn Sink) -> Result<Counts> {
        let file_system = rustix::fs::fstatfs(&self.root).map_err(failed("read", b""))?.f_type;
        let (root, mut walk) = Walk::new(&self.root)?;
        let mut run = Run {
            pass,
            began: Time::now(),
            times_show_writes: TIMES_SHOW_WRITES.contains(&(file_system as u32)),
            old: index::Reader::new(&self.index)?,
            new: Spool::new(&self.scratch),
            links: Links::new(&self.scratch),
            parents: vec![root],
            announced: 0,
            counts: Counts::default(),
            sink,
        };
        run.announce()?;
        let mut buffer = vec![0; BLOCK];
        while let Some(entry) = walk.next_entry()? {
            run.visit(entry, &mut buffer)?;
            run.sink.progress(run.counts)?;
        }
        run.remove_while(|_| true)?;
        walk::check_in_place(&self.root, &self.path)?;
        let Run { new, counts, .. } = run;
        self.index = new;
        Ok(counts)
    }
}

struct Run<'a> {
    pass: Pass,
    began: Time,
    times_show_writes: bool,
    old: index::Reader<'a>,
    new: Spool,
    links: Links,
    /// The directories around the current entry.
    parents: Vec<Entry>,
    /// How many of them the target was told.
    announced: usize,
    counts: Counts,
    sink: &'a mut dyn Sink,
}

impl Run<'_> {
    fn visit(&mut self, mut entry: Entry, buffer: &mut [u8]) -> Result<()> {
        let kind = entry.kind();
        if matches!(kind, Kind::Socket | Kind::Device) {
            self.counts.skipped += u64::from(kind == Kind::Device);
            return Ok(());
        }
        self.check_quiet(&entry.path, Time::changed(&entry.stat))?;
        self.remove_while(|old| path::compare(old, &entry.path).is_lt())?;
        self.leave_for(&entry.path);
        self.counts.files += 1;
        let old = self.old.entry_if(|old| old == entry.path)?;
        if let Some(first) = self.links.first_name(&entry)? {
            self.send(Change::HardLink {
                path: Bytes::new(&entry.path),
                first: Bytes::new(&first),
            })?;
            let known = Known { path: entry.path.into(), has_blocks: false, stamp: None };
            return self.new.push(&Record::Entry(known));
        }
        let is_same = old.as_ref().is_some_and(|old| old.stamp == Some(Stamp::of(&entry.stat)));
        self.counts.changed += u64::from(!is_same);
        match old {
            Some(old) if is_same => self.keep(&entry, old)?,
            _ if kind == Kind::Directory => self.record(&entry, self.stamp(&entry))?,
            _ if kind == Kind::File => {
                let Some((file, attributes)) = entry.open_file()? else { return self.gone(&entry) };
                let begin = match old {
                    Some(old) if old.has_blocks => Change::Patch,
                    _ => Change::Create,
                };
                self.send(begin(Bytes::new(&entry.path)))?;
                self.compare(&entry, &file, buffer)?;
                self.send(Change::Close { size: entry.size(), attributes })?;
            }
            _ => {
                let Some((special, attributes)) = entry.read_special()? else {
                    return self.gone(&entry);
                };
                self.record(&entry, self.stamp(&entry))?;
                self.send(Change::Special(Bytes::new(&entry.path), special, attributes))?;
            }
        }
        if kind != Kind::Directory {
            return self.links.note(&entry);
        }
        self.parents.push(entry);
        if is_same { Ok(()) } else { self.announce() }
    }

    fn keep(&mut self, entry: &Entry, old: Known) -> Result<()> {
        self.counts.bytes += entry.data();
        self.new.push(&Record::Entry(old))?;
        while let Some(block) = self.old.block_before(u64::MAX)? {
            self.new.push(&Record::Block(block))?;
        }
        Ok(())
    }

    fn compare(&mut self, entry: &Entry, file: &File, buffer: &mut [u8]) -> Result<()> {
        // The order matters: times, then clean pages, then data.
        let stamp =
            self.stamp(entry).filter(|_| self.times_show_writes && content::clean(file).is_ok());
        self.record(entry, stamp)?;
        let mut blocks = Blocks::new(file, entry.size());
        while let Some((offset, bytes)) =
            blocks.read(buffer).map_err(failed("read", &entry.path))?
        {
            let (block, length) = (Block::of(offset, bytes), bytes.len() as u64);
            let mut is_same = false;
            while let Some(old) = self.old.block_before(offset + length)? {
                is_same = old == block;
                if old.offset != offset || old.length > block.length {
                    self.send(Change::Hole { offset: old.offset, length: old.length })?;
                }
            }
            if !is_same {
                self.send(Change::Data { offset, bytes: Bytes::new(bytes) })?;
                self.counts.sent += length;
            }
            self.new.push(&Record::Block(block))?;
            self.counts.bytes += length;
            self.sink.progress(self.counts)?;
        }
        while let Some(old) = self.old.block_before(entry.size())? {
            self.send(Change::Hole { offset: old.offset, length: old.length })?;
        }
        if self.pass == Pass::Last {
            let stat = rustix::fs::fstat(file).map_err(failed("read", &entry.path))?;
            self.check_quiet(&entry.path, Time::changed(&stat))?;
        }
        Ok(())
    }

    /// Returns no stamp for a recent time: a further change may get the same one, and the write
    /// that set it may not have ended.
    fn stamp(&self, entry: &Entry) -> Option<Stamp> {
        let Time(seconds, nanos) = Time::changed(&entry.stat);
        // Some file systems store only seconds.
        let settled = Time(seconds.saturating_add(if nanos == 0 { 2 } else { 1 }), nanos);
        (self.pass == Pass::Live && settled < Time::now()).then(|| Stamp::of(&entry.stat))
    }

    fn record(&mut self, entry: &Entry, stamp: Option<Stamp>) -> Result<()> {
        let (path, has_blocks) = (entry.path.clone().into(), entry.kind() == Kind::File);
        self.new.push(&Record::Entry(Known { path, has_blocks, stamp }))
    }

    fn check_quiet(&self, path: &[u8], changed: Time) -> Result<()> {
        // A time in the future is from before the clock was set back.
        if self.pass == Pass::Last && changed > self.began && changed <= Time::now() {
            return Err(Error::Changing { path: path::shown(path) });
        }
        Ok(())
    }

    fn gone(&mut self, entry: &Entry) -> Result<()> {
        match self.pass {
            Pass::Live => self.send(Change::Remove(Bytes::new(&entry.path))),
            Pass::Last => Err(Error::Changing { path: path::shown(&entry.path) }),
        }
    }

    /// Removes the entries of the index that the walk has passed without finding them.
    fn remove_while(&mut self, is_passed: impl Fn(&[u8]) -> bool) -> Result<()> {
        while let Some(old) = self.old.entry_if(&is_passed)? {
            self.leave_for(&old.path);
            // Otherwise it went with its directory.
            if self.parents.last().is_some_and(|parent| parent.path == path::split(&old.path).0) {
                self.send(Change::Remove(Bytes::new(&old.path)))?;
            }
            self.counts.changed += 1;
            self.sink.progress(self.counts)?;
        }
        Ok(())
    }

    fn leave_for(&mut self, path: &[u8]) {
        while self.parents.pop_if(|parent| !path::is_below(path, &parent.path)).is_some() {}
        self.announced = self.announced.min(self.parents.len());
    }

    fn send(&mut self, change: Change<'_>) -> Result<()> {
        self.announce()?;
        self.sink.change(change)
    }

    fn announce(&mut self) -> Result<()> {
        for parent in &self.parents[self.announced..] {
            let attributes = parent.directory_attributes()?;
            self.sink.change(Change::Directory(Bytes::new(&parent.path), attributes))?;
        }
        self.announced = self.parents.len();
        Ok(())
    }
}
