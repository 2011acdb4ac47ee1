//! The Raft library's own test suite for stores, run on both backends.

use openraft::StorageError;
use openraft::testing::log::{StoreBuilder, Suite};
use tempfile::TempDir;
use weft_identity::{Cipher, seal};

use crate::Machine;
use crate::files::Files;
use crate::log::disk::DiskLog;
use crate::log::memory::{MemoryDisk, MemoryLog};
use crate::log::{Backend, LogStore};
use crate::machine::{MachineStore, View, Work};
use crate::snapshot::Snapshots;
use crate::types::TypeConfig;

/// A state machine that adds up numbers.
#[derive(Clone, Debug, Default, PartialEq, serde::Serialize, serde::Deserialize)]
struct Counter(u64);

impl Machine for Counter {
    type Proposal = u64;
    type Outcome = u64;

    fn apply(&mut self, _index: u64, by: &u64) -> u64 {
        self.0 += by;
        self.0
    }
}

type Machined = MachineStore<Counter>;

struct OnDisk;

impl StoreBuilder<TypeConfig, LogStore, Machined, TempDir> for OnDisk {
    async fn build(&self) -> Result<(TempDir, LogStore, Machined), StorageError<TypeConfig>> {
        let dir = tempfile::tempdir().expect("a directory");
        let cipher = Cipher::default();
        cipher.set(vec![Some(seal::draw())]);
        let log = DiskLog::open(&dir.path().join("log")).expect("a log");
        let files = Files::Disk(dir.path().join("snapshots")).open().expect("a folder");
        let log = LogStore::new(Backend::Disk(log), cipher.clone()).expect("a log store");
        let (snapshots, work) = (Snapshots::new(files, cipher), Work::OnBlockingThreads);
        Ok((dir, log, MachineStore::new(snapshots, View::new(Default::default()).into(), work)))
    }
}

struct InMemory;

impl StoreBuilder<TypeConfig, LogStore, Machined, ()> for InMemory {
    async fn build(&self) -> Result<((), LogStore, Machined), StorageError<TypeConfig>> {
        let disk = MemoryDisk::default();
        let log = LogStore::new(Backend::Memory(MemoryLog::open(&disk)), Cipher::default())
            .expect("a log store");
        let snapshots = Snapshots::new(Files::Memory(disk), Cipher::default());
        Ok((
            (),
            log,
            MachineStore::new(snapshots, View::new(Default::default()).into(), Work::InPlace),
        ))
    }
}

// Paused, because some of the library's tests sleep for seconds.
#[tokio::test(start_paused = true)]
async fn the_disk_store_passes_the_librarys_suite() {
    Suite::test_all(OnDisk).await.expect("no storage error");
}

// Paused, because some of the library's tests sleep for seconds.
#[tokio::test(start_paused = true)]
async fn the_memory_store_passes_the_librarys_suite() {
    Suite::test_all(InMemory).await.expect("no storage error");
}
