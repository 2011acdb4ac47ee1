//! Random images, unpacked by Weft and by `umoci`, which uses Go's reader of tar.

mod format;
mod layers;

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use nix::mount::{MsFlags, umount};
use serde_json::{Value, json};

use crate::digest::Digest;
use crate::manifest::{OCI_CONFIG, OCI_LAYER, OCI_MANIFEST};
use crate::rootfs::mount_overlay;
use crate::store::Store;
use crate::store::testing::{commit, config, enter_mount_namespace, make_dirs};
use crate::tar::xattr;

/// Number of images, unless `WEFT_SEEDS` is set.
const SEEDS: u64 = 60;

/// A generator that gives the same numbers for a seed in every release (SplitMix64).
struct Random(u64);

impl Random {
    fn below(&mut self, limit: usize) -> usize {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mixed = (self.0 ^ (self.0 >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        ((mixed ^ (mixed >> 31)) % limit as u64) as usize
    }

    fn pick<T: Copy>(&mut self, choices: &[T]) -> T {
        choices[self.below(choices.len())]
    }
}

#[test]
fn random_images_have_the_same_files_as_with_umoci() {
    enter_mount_namespace();
    let seeds = std::env::var("WEFT_SEEDS").map_or(SEEDS, |count| count.parse().unwrap());
    for seed in 0..seeds {
        let layers = layers::image(&mut Random(seed));
        let base = tempfile::tempdir().unwrap();
        let (ours, theirs) = (by_weft(base.path(), &layers), by_umoci(base.path(), &layers));
        for path in ours.keys().chain(theirs.keys()) {
            assert_eq!(ours.get(path), theirs.get(path), "seed {seed}: {path:?}");
        }
    }
}

/// Descriptions of files by path.
type Files = BTreeMap<PathBuf, String>;

fn by_weft(base: &Path, layers: &[Vec<u8>]) -> Files {
    let store = Store::open(&base.join("store")).unwrap();
    let id = commit(&store, layers, &[]);
    for layer in layers {
        // Fails unless the archive can be rebuilt byte for byte.
        store.write_layer(&Digest::of(layer), &mut std::io::sink()).unwrap();
    }
    let [upper, work, root] = &make_dirs(base);
    let lower = store.rootfs(&id).unwrap();
    mount_overlay(&lower, upper, work, root, MsFlags::empty(), &["volatile"]).unwrap();
    let files = describe(root);
    umount(root).unwrap();
    files
}

fn by_umoci(base: &Path, layers: &[Vec<u8>]) -> Files {
    let blobs = base.join("oci/blobs/sha256");
    fs::create_dir_all(&blobs).unwrap();
    let add = |media_type: &str, bytes: &[u8]| {
        let digest = Digest::of(bytes);
        fs::write(blobs.join(digest.hex()), bytes).unwrap();
        json!({ "mediaType": media_type, "digest": digest, "size": bytes.len() })
    };
    let diff_ids: Vec<Digest> = layers.iter().map(|layer| Digest::of(layer)).collect();
    let layers: Value = layers.iter().map(|layer| add(OCI_LAYER, layer)).collect();
    let config = add(OCI_CONFIG, &config(&diff_ids));
    let manifest = json!({ "schemaVersion": 2, "config": config, "layers": layers });
    let mut entry = add(OCI_MANIFEST, manifest.to_string().as_bytes());
    entry["annotations"] = json!({ "org.opencontainers.image.ref.name": "1" });
    let index = json!({ "schemaVersion": 2, "manifests": [entry] });
    fs::write(base.join("oci/index.json"), index.to_string()).unwrap();
    fs::write(base.join("oci/oci-layout"), r#"{"imageLayoutVersion":"1.0.0"}"#).unwrap();
    // The umask decides the mode of directories without an entry.
    let script = "umask 022; umoci unpack --image oci:1 bundle";
    let output = Command::new("sh").args(["-c", script]).current_dir(base).output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    describe(&base.join("bundle/rootfs"))
}

fn describe(root: &Path) -> Files {
    let (mut files, mut first_names) = (Files::new(), BTreeMap::new());
    let mut left = vec![root.to_owned()];
    while let Some(dir) = left.pop() {
        let mut paths: Vec<_> = fs::read_dir(dir).unwrap().map(|it| it.unwrap().path()).collect();
        paths.sort();
        for path in paths {
            let meta = path.symlink_metadata().unwrap();
            let name = path.strip_prefix(root).unwrap().to_owned();
            let mut text = format!("{:o} {}:{}", meta.mode(), meta.uid(), meta.gid());
            if meta.is_dir() || meta.is_file() {
                text +=
                    &format!(" {:?}", xattr::get(&File::open(&path).unwrap(), b"user.a").unwrap());
            }
            if meta.is_file() {
                let first = first_names.entry(meta.ino()).or_insert_with(|| name.clone());
                text += &format!(" {} same as {first:?}", Digest::of(&fs::read(&path).unwrap()));
            }
            if meta.is_dir() {
                left.push(path);
            } else {
                // The time of a directory without an entry is that of the unpacking.
                let (time, link) = ((meta.mtime(), meta.mtime_nsec()), fs::read_link(path).ok());
                text += &format!(" {time:?} {link:?} {}", meta.rdev());
            }
            files.insert(name, text);
        }
    }
    files
}
