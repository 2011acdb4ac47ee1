//! What the target has: a record for each entry in the order of a walk, followed by one for each
//! of its blocks.

use std::collections::BTreeSet;
use std::os::fd::OwnedFd;

use rustix::fs::Stat;
use serde::{Deserialize, Serialize};
use serde_bytes::ByteBuf;

use crate::attributes::Time;
use crate::content::{BLOCK, Blocks};
use crate::error::{Result, failed};
use crate::spool::{Spool, Values};
use crate::walk::{Kind, Walk};

#[derive(Serialize, Deserialize)]
pub(crate) enum Record {
    Entry(Known),
    Block(Block),
}

#[derive(Serialize, Deserialize)]
pub(crate) struct Known {
    pub path: ByteBuf,
    /// Whether it is the first name of a regular file. Only that is changed in place, and the
    /// other names are linked or replaced in each pass.
    pub has_blocks: bool,
    /// Set if any later change of the source gives it another stamp.
    pub stamp: Option<Stamp>,
}

#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Stamp {
    device: u64,
    inode: u64,
    size: i64,
    changed: Time,
}

impl Stamp {
    pub(crate) fn of(stat: &Stat) -> Self {
        let changed = Time::changed(stat);
        Self { device: stat.st_dev, inode: stat.st_ino, size: stat.st_size, changed }
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Block {
    pub offset: u64,
    pub length: u32,
    #[serde(with = "serde_bytes")]
    hash: [u8; 32],
}

impl Block {
    pub(crate) fn of(offset: u64, bytes: &[u8]) -> Self {
        Self { offset, length: bytes.len() as u32, hash: blake3::hash(bytes).into() }
    }
}

/// Makes the index of a directory that nobody changes.
pub(crate) fn describe(root: &OwnedFd, mut emit: impl FnMut(Record) -> Result<()>) -> Result<()> {
    let (mut seen, mut buffer) = (BTreeSet::new(), vec![0; BLOCK]);
    let (_, mut walk) = Walk::new(root)?;
    while let Some(mut entry) = walk.next_entry()? {
        let is_first = entry.shared_inode().is_none_or(|inode| seen.insert(inode));
        let file = if is_first && entry.kind() == Kind::File { entry.open_file()? } else { None };
        let path = entry.path.clone().into();
        emit(Record::Entry(Known { path, has_blocks: file.is_some(), stamp: None }))?;
        let Some((file, _)) = file else { continue };
        let mut blocks = Blocks::new(&file, entry.size());
        while let Some((at, bytes)) =
            blocks.read(&mut buffer).map_err(failed("read", &entry.path))?
        {
            emit(Record::Block(Block::of(at, bytes)))?;
        }
    }
    Ok(())
}

pub(crate) struct Reader<'a> {
    values: Values<'a>,
    next: Option<Record>,
}

impl<'a> Reader<'a> {
    pub(crate) fn new(index: &'a Spool) -> Result<Self> {
        let mut values = index.values_from(0);
        Ok(Self { next: values.read()?, values })
    }

    /// Skips the remaining blocks of an entry, and takes the next one if its path is `wanted`.
    pub(crate) fn entry_if(&mut self, wanted: impl Fn(&[u8]) -> bool) -> Result<Option<Known>> {
        while self.block_before(u64::MAX)?.is_some() {}
        let taken = self.next.take_if(|next| matches!(next, Record::Entry(it) if wanted(&it.path)));
        let Some(Record::Entry(known)) = taken else { return Ok(None) };
        self.next = self.values.read()?;
        Ok(Some(known))
    }

    /// Takes the next block of the current entry if it begins before `end`.
    pub(crate) fn block_before(&mut self, end: u64) -> Result<Option<Block>> {
        match self.next {
            Some(Record::Block(block)) if block.offset < end => {
                self.next = self.values.read()?;
                Ok(Some(block))
            }
            _ => Ok(None),
        }
    }
}
