//! Random layers. They leave out the cases in which Docker's overlays differ from `umoci`: paths
//! through links of lower layers, and a directory that replaces a file of its own layer.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use super::Random;
use super::format::{Item, write};
use crate::tar::BLOCK;

const LONG: &str = "a-name-of-which-two-are-too-long-for-the-field-in-the-header";
const NAMES: [&str; 4] = ["a", "b", "ü c", LONG];

#[derive(Default)]
struct Image {
    /// Type flags of the visible files.
    files: BTreeMap<PathBuf, u8>,
    /// Paths of the current layer's entries.
    touched: BTreeSet<PathBuf>,
    /// Paths of the current layer that are not directories.
    leaves: BTreeSet<PathBuf>,
}

/// Returns the layers of an image, the lowest first.
pub(super) fn image(random: &mut Random) -> Vec<Vec<u8>> {
    let mut image = Image::default();
    (0..2 + random.below(3)).map(|_| image.layer(random)).collect()
}

impl Image {
    fn layer(&mut self, random: &mut Random) -> Vec<u8> {
        self.touched.clear();
        self.leaves.clear();
        let mut bytes = Vec::new();
        for _ in 0..40 {
            if let Some(item) = self.item(random) {
                bytes.resize(bytes.len().next_multiple_of(BLOCK), 0);
                write(&mut bytes, &item, random);
            }
        }
        // An archive may end without padding, or with any number of empty blocks.
        if let Some(blocks) = random.pick(&[None, Some(0), Some(1), Some(2), Some(20)]) {
            bytes.resize(bytes.len().next_multiple_of(BLOCK) + blocks * BLOCK, 0);
        }
        bytes
    }

    /// Returns the next entry, or `None` if the chosen one does not fit.
    fn item(&mut self, random: &mut Random) -> Option<Item> {
        let depth = random.pick(&[1, 2, 2, 2, 3, 3, 3, 3]);
        let path: PathBuf = (0..depth).map(|_| random.pick(&NAMES)).collect();
        let parents: Vec<_> = path.ancestors().skip(1).take(depth - 1).collect();
        if !parents.iter().all(|parent| self.may_be_directory(parent)) {
            return None;
        }
        let is_lower = self.files.contains_key(&path)
            && !self.touched.iter().any(|other| other.starts_with(&path));
        let item = match random.pick(b"00001223465555wwwoo") {
            b'w' if is_lower => {
                self.remove(&path);
                let name = format!(".wh.{}", path.file_name()?.display());
                Item::new(b'0', &path.with_file_name(name))
            }
            b'o' if is_lower && self.files[&path] == b'5' => {
                self.remove(&path);
                self.files.insert(path.clone(), b'5');
                Item::new(b'0', &path.join(".wh..wh..opq"))
            }
            b'w' | b'o' => return None,
            b'5' if self.leaves.contains(&path) => return None,
            flag => self.add(flag, &path, random)?,
        };
        self.files.extend(parents.iter().map(|parent| (parent.to_path_buf(), b'5')));
        self.touched.insert(path);
        Some(item)
    }

    fn add(&mut self, flag: u8, path: &Path, random: &mut Random) -> Option<Item> {
        let mut item = Item::new(flag, path);
        item.owner = random.pick(&[(0, 0), (33, 34), (0, 5), (3_000_000, 70_000)]);
        item.mode = random.pick(&[0o644, 0o755, 0, 0o1777, 0o4711]);
        item.mtime = random.pick(&[1, 1_700_000_000]);
        match flag {
            b'0' => {
                // Old tools add the bits of the file type.
                item.mode |= random.pick(&[0, 0o100_000]);
                let size = random.pick(&[0, 1, BLOCK - 1, BLOCK, 3 * BLOCK + 1]);
                item.data = (0..size).map(|_| random.below(256) as u8).collect();
            }
            b'1' => {
                let is_target = |other: &&PathBuf| {
                    self.files.get(*other) == Some(&b'0') && !other.starts_with(path)
                };
                item.link = self.leaves.iter().find(is_target)?.display().to_string();
            }
            b'2' => item.link = random.pick(&["b", "/etc/x", "../..", LONG]).repeat(2),
            b'3' | b'4' => item.device = random.pick(&[(1, 3), (259, 70_000)]),
            _ => {}
        }
        item.has_xattr = matches!(flag, b'0' | b'5') && random.below(4) == 0;
        if flag != b'5' {
            self.remove(path);
            self.leaves.insert(path.to_owned());
        }
        self.files.insert(path.to_owned(), flag);
        Some(item)
    }

    fn may_be_directory(&self, path: &Path) -> bool {
        self.files.get(path).is_none_or(|flag| *flag == b'5') && !self.leaves.contains(path)
    }

    fn remove(&mut self, path: &Path) {
        self.files.retain(|other, _| !other.starts_with(path));
    }
}
