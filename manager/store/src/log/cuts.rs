//! Damage tests of the log file, truncated at many positions, torn and with flipped bits: reading it
//! returns a correct prefix of what was written, or an error.

use std::fs;
use std::path::{Path, PathBuf};

use openraft::RaftLogReader;
use openraft::async_runtime::Oneshot;
use openraft::entry::RaftEntry;
use openraft::storage::{IOFlushed, RaftLogStorage};
use openraft::type_config::alias::OneshotOf;

use weft_identity::Cipher;
use weft_model::object::SecretKey;

use super::disk::DiskLog;
use super::{Backend, LogStore};
use crate::types::{Blob, Entry, Payload, TypeConfig, Vote, log_id};

/// Distances between the tested positions; prime numbers, to reach all parts of the records.
const CUT_STEP: usize = 11;
const FLIP_STEP: usize = 3;
const PAYLOAD_BYTES: usize = 9;
const SECTOR_BYTES: usize = 512;
const TERMS: u64 = 3;
const ENTRIES_PER_TERM: u64 = 6;

fn open(dir: &Path) -> std::io::Result<LogStore> {
    let cipher = Cipher::default();
    cipher.set(vec![Some(SecretKey([7; 32]))]);
    LogStore::new(Backend::Disk(DiskLog::open(dir)?), cipher)
}

fn log_file(dir: &Path) -> PathBuf {
    let files = fs::read_dir(dir).expect("a directory").map(|entry| entry.expect("entry").path());
    files.filter(|path| path.extension().is_some_and(|end| end == "wal")).max().expect("a log")
}

/// Writes a log of several terms; returns its entries and bytes.
async fn written(dir: &Path, payload_bytes: usize) -> (Vec<Entry>, Vec<u8>) {
    let mut log = open(dir).expect("opens");
    let mut all = Vec::new();
    for term in 1..=TERMS {
        log.save_vote(&Vote::new_committed(term, term)).await.expect("saves");
        for _ in 0..ENTRIES_PER_TERM {
            let index = all.len() as u64 + 1;
            let payload = Payload::Normal(Blob(vec![index as u8; payload_bytes].into()));
            let entry = Entry::new(log_id(term, index), payload);
            let (tell, told) = <OneshotOf<TypeConfig> as Oneshot>::channel();
            log.append([entry.clone()], IOFlushed::signal(tell)).await.expect("appends");
            told.await.expect("called").expect("synced");
            all.push(entry);
        }
    }
    drop(log);
    let bytes = fs::read(log_file(dir)).expect("reads");
    (all, bytes)
}

/// Opens a log file with these bytes, and returns its vote and entries.
async fn read_back(bytes: &[u8], name: &Path) -> std::io::Result<(Option<Vote>, Vec<Entry>)> {
    let dir = tempfile::tempdir()?;
    fs::write(dir.path().join(name), bytes)?;
    let mut log = open(dir.path())?;
    let entries = log.try_get_log_entries(..).await?;
    Ok((log.summary()?.vote, entries))
}

#[tokio::test]
async fn a_truncated_file_yields_a_prefix() {
    let home = tempfile::tempdir().expect("a directory");
    let (all, bytes) = written(home.path(), PAYLOAD_BYTES).await;
    let name = log_file(home.path()).file_name().map(PathBuf::from).expect("a name");
    let mut before = 0;
    for cut in (0..bytes.len()).step_by(CUT_STEP) {
        let (vote, entries) = read_back(&bytes[..cut], &name).await.expect("opens");
        assert_eq!(entries, all[..entries.len()], "cut at {cut}");
        assert!(entries.len() >= before, "cut at {cut}: longer file, shorter log");
        before = entries.len();
        // An entry is never present without the vote of its term.
        let term = entries.last().map_or(0, |entry| entry.log_id.leader_id.term);
        assert!(vote.map_or(0, |vote| vote.leader_id.term) >= term, "cut at {cut}");
    }
    assert!(before + 1 >= all.len(), "the last cut costs one entry at most");
}

#[tokio::test]
async fn unwritten_sectors_at_the_end_count_as_missing() {
    // Each size puts other fields of the records on the boundaries of sectors.
    for payload_bytes in 1..40 {
        let home = tempfile::tempdir().expect("a directory");
        let (_, bytes) = written(home.path(), payload_bytes).await;
        let name = log_file(home.path()).file_name().map(PathBuf::from).expect("a name");
        for cut in (0..bytes.len()).step_by(SECTOR_BYTES) {
            let mut torn = bytes.clone();
            torn[cut..].fill(0);
            let expected = read_back(&bytes[..cut], &name).await.expect("opens");
            let found = read_back(&torn, &name).await;
            assert_eq!(found.expect("opens"), expected, "size {payload_bytes}, zeros from {cut}");
        }
    }
}

#[tokio::test]
async fn other_damage_beside_a_torn_end_is_refused_and_kept() {
    let home = tempfile::tempdir().expect("a directory");
    let (_, mut bytes) = written(home.path(), SECTOR_BYTES).await;
    bytes[SECTOR_BYTES..2 * SECTOR_BYTES].fill(0);
    bytes[8 * SECTOR_BYTES..].fill(0);
    fs::write(log_file(home.path()), &bytes).expect("writes");
    assert!(open(home.path()).is_err());
    assert_eq!(fs::read(log_file(home.path())).expect("reads"), bytes);
}

#[tokio::test]
async fn a_flipped_bit_is_detected() {
    let home = tempfile::tempdir().expect("a directory");
    let (all, bytes) = written(home.path(), PAYLOAD_BYTES).await;
    let name = log_file(home.path()).file_name().map(PathBuf::from).expect("a name");
    let mut refused = 0;
    for at in (0..bytes.len()).step_by(FLIP_STEP) {
        let mut bad = bytes.clone();
        bad[at] ^= 1 << (at % 8);
        match read_back(&bad, &name).await {
            Err(_) => refused += 1,
            Ok((_, entries)) => {
                // Only damage to the last record can look like an incomplete write.
                assert_eq!(entries, all[..all.len() - 1], "flipped at {at}");
                assert!(at > bytes.len() * 9 / 10, "flipped at {at} of {}", bytes.len());
            }
        }
    }
    assert!(refused >= bytes.len() / FLIP_STEP * 9 / 10, "only {refused} flips were refused");
}
