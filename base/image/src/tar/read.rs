//! Reader for the members of an archive, one after the other from a stream.

use std::io::{self, Read, Write};
use std::mem::take;

use nix::sys::time::TimeSpec;

use super::header::{BLOCK, Header, MAX_EXTENSION, until_nul};
use super::pax::Pax;
use super::sparse::Sparse;
use super::{Error, Limits};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    File,
    HardLink,
    Symlink,
    CharDevice,
    BlockDevice,
    Directory,
    Fifo,
}

#[derive(Debug)]
pub(crate) struct Member {
    pub kind: Kind,
    pub path: Vec<u8>,
    pub link: Vec<u8>,
    /// Permissions with the special bits, without the file type.
    pub mode: u32,
    pub uid: u32,
    pub gid: u32,
    pub mtime: TimeSpec,
    pub device: (u64, u64),
    pub xattrs: Vec<(Vec<u8>, Vec<u8>)>,
    /// Length of the content in the archive, in bytes.
    pub size: u64,
    pub sparse: Option<Sparse>,
}

/// Reader of an archive. After `next` returns a member, `read` returns its content. All other bytes
/// are written to `rest`: headers, padding and content that was not read.
pub(crate) struct Reader<R, W> {
    input: R,
    pub(super) rest: W,
    limits: Limits,
    /// Number of bytes read.
    pub(super) total: u64,
    pub(super) entries: u64,
    content: u64,
    padding: u64,
}

impl<R: Read, W: Write> Reader<R, W> {
    pub(crate) fn new(input: R, rest: W, limits: Limits) -> Reader<R, W> {
        Reader { input, rest, limits, total: 0, entries: 0, content: 0, padding: 0 }
    }

    pub(crate) fn next(&mut self) -> Result<Option<Member>, Error> {
        let (unread, padding) = (take(&mut self.content), take(&mut self.padding));
        // Some builders end an archive with the last byte of its last file.
        if self.copy_to_rest(unread + padding)? < unread {
            return Err(Error::Truncated);
        }
        let (mut pax, mut path, mut link) = (Pax::default(), None, None);
        let mut empty = 0;
        while let Some(block) = self.block()? {
            if block == [0; BLOCK] {
                empty += 1;
                if empty == 2 {
                    break;
                }
                continue;
            }
            empty = 0;
            let header = Header::parse(&block)?;
            match header.type_flag() {
                b'x' => pax = Pax::parse(&self.extension(header.size()?)?)?,
                // Comments, for example from git.
                b'g' => drop(self.extension(header.size()?)?),
                b'L' => path = Some(until_nul(&self.extension(header.size()?)?).to_owned()),
                b'K' => link = Some(until_nul(&self.extension(header.size()?)?).to_owned()),
                _ => return self.member(&header, pax, path, link).map(Some),
            }
        }
        Ok(None)
    }

    /// Reads the data after the last member, and returns the total length of the input.
    pub(crate) fn finish(&mut self) -> Result<u64, Error> {
        self.copy_to_rest(u64::MAX)?;
        Ok(self.total)
    }

    fn member(
        &mut self,
        header: &Header<'_>,
        pax: Pax,
        path: Option<Vec<u8>>,
        link: Option<Vec<u8>>,
    ) -> Result<Member, Error> {
        self.entries += 1;
        self.check_entries(self.entries)?;
        // As in Go, a long name of GNU takes precedence over a record of PAX.
        let name = |long: Option<Vec<u8>>, key: &str| {
            long.filter(|long| !long.is_empty()).or_else(|| pax.field(key).map(<[u8]>::to_vec))
        };
        let path = name(None, "GNU.sparse.name").or_else(|| name(path, "path"));
        let path = path.unwrap_or_else(|| header.path());
        let flag = header.type_flag();
        let kind = match flag {
            0 | b'0' | b'7' if path.ends_with(b"/") => Kind::Directory,
            0 | b'0' | b'7' | b'S' => Kind::File,
            b'1' => Kind::HardLink,
            b'2' => Kind::Symlink,
            b'3' => Kind::CharDevice,
            b'4' => Kind::BlockDevice,
            b'5' => Kind::Directory,
            b'6' => Kind::Fifo,
            _ => return Err(Error::entry(&path, "unknown type of entry")),
        };
        // Some tools copy the size of a directory or link to its header, but no content follows.
        let mut size = match kind == Kind::File || matches!(flag, b'0' | b'7') {
            true => pax.number("size")?.map_or_else(|| header.size(), Ok)?,
            false => 0,
        };
        if size > self.limits.size.saturating_sub(self.total) {
            return Err(Error::TooLarge(self.limits.size));
        }
        self.padding = size.next_multiple_of(BLOCK as u64) - size;
        let sparse = match flag {
            b'S' => Some(Sparse::gnu(header, || self.block())?),
            _ if kind == Kind::File => Sparse::pax(&pax, &mut size, || self.block())?,
            _ => None,
        };
        if let Some(sparse) = &sparse {
            sparse.check(size)?;
        }
        self.content = size;
        // The user nobody of macOS is -2.
        let id = |number: i64| {
            let id =
                u32::try_from(number).or_else(|_| i32::try_from(number).map(i32::cast_unsigned));
            id.map_err(|_| Error::entry(&path, "bad owner"))
        };
        let is_device = matches!(kind, Kind::CharDevice | Kind::BlockDevice);
        Ok(Member {
            kind,
            link: name(link, "linkpath").unwrap_or_else(|| header.link()),
            mode: header.mode()?,
            uid: id(pax.number("uid")?.map_or_else(|| header.uid(), Ok)?)?,
            gid: id(pax.number("gid")?.map_or_else(|| header.gid(), Ok)?)?,
            mtime: match pax.mtime()? {
                Some(time) => time,
                None => TimeSpec::new(header.mtime()?, 0),
            },
            device: if is_device { header.device()? } else { (0, 0) },
            xattrs: pax.xattrs(),
            path,
            size,
            sparse,
        })
    }

    pub(super) fn check_entries(&self, count: u64) -> Result<(), Error> {
        let limit = self.limits.entries;
        if count > limit { Err(Error::TooManyEntries(limit)) } else { Ok(()) }
    }

    /// Returns the next header block, or `None` at the end of the input.
    fn block(&mut self) -> Result<Option<[u8; BLOCK]>, Error> {
        let mut block = [0; BLOCK];
        let mut length = 0;
        while length < BLOCK {
            match self.fill(&mut block[length..])? {
                0 if length == 0 => return Ok(None),
                0 => return Err(Error::Truncated),
                count => length += count,
            }
        }
        self.rest.write_all(&block).map_err(Error::Recipe)?;
        Ok(Some(block))
    }

    fn extension(&mut self, size: u64) -> Result<Vec<u8>, Error> {
        if size > MAX_EXTENSION as u64 {
            return Err(Error::Header("the extended header is larger than 1 MB"));
        }
        let mut bytes = Vec::with_capacity(size as usize + BLOCK);
        while (bytes.len() as u64) < size {
            bytes.extend(self.block()?.ok_or(Error::Truncated)?);
        }
        bytes.truncate(size as usize);
        Ok(bytes)
    }

    /// Copies up to `size` bytes to `rest`, fewer only at the end of the input.
    fn copy_to_rest(&mut self, size: u64) -> Result<u64, Error> {
        let mut buffer = [0; 1 << 13];
        let mut left = size;
        while left > 0 {
            let wanted = left.min(buffer.len() as u64) as usize;
            let count = self.fill(&mut buffer[..wanted])?;
            if count == 0 {
                break;
            }
            self.rest.write_all(&buffer[..count]).map_err(Error::Recipe)?;
            left -= count as u64;
        }
        Ok(size - left)
    }

    /// Reads content of the current member. Returns 0 at its end.
    pub(super) fn content(&mut self, buffer: &mut [u8]) -> Result<usize, Error> {
        let wanted = self.content.min(buffer.len() as u64) as usize;
        if wanted == 0 {
            return Ok(0);
        }
        match self.fill(&mut buffer[..wanted])? {
            0 => Err(Error::Truncated),
            count => {
                self.content -= count as u64;
                Ok(count)
            }
        }
    }

    /// Reads from the input and checks the limits. No other method reads it directly.
    fn fill(&mut self, buffer: &mut [u8]) -> Result<usize, Error> {
        loop {
            match self.input.read(buffer) {
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(Error::Read(error)),
                Ok(count) => {
                    self.total += count as u64;
                    let fits = self.total <= self.limits.size;
                    return if fits { Ok(count) } else { Err(Error::TooLarge(self.limits.size)) };
                }
            }
        }
    }
}

impl<R: Read, W: Write> Read for Reader<R, W> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.content(buffer).map_err(io::Error::other)
    }
}
