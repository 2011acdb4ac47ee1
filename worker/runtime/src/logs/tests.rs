//! Tests of reading logs, with files as the shim writes them.

use std::{fs, io::Write, path::Path};

use bytes::Bytes;
use proptest::prelude::*;

use super::{files::numbered, format::Scanner, *};
use crate::OutputStream;

const DAMAGED: &str = "weft: a damaged part of the log is missing here\n";
const NOT_WRITTEN: &str = "weft: output is missing here: the disk was full or has failed\n";
const HOLE: [u8; 16] = [0; 16];
/// A time in 2026.
const TIME: u64 = 1_780_000_000_123_456_789;

fn encoded(file: u16, flags: u8, data: &[u8]) -> Vec<u8> {
    let (time, length) = (TIME.to_le_bytes(), (data.len() as u32).to_le_bytes());
    [&time[..], &length, &[1], &file.to_le_bytes(), &[flags], data].concat()
}

/// Returns records without a number and flags.
fn records(texts: &[&str]) -> Vec<u8> {
    texts.iter().flat_map(|text| encoded(0, 0, text.as_bytes())).collect()
}

fn append(path: &Path, bytes: &[u8]) {
    fs::File::options().append(true).create(true).open(path).unwrap().write_all(bytes).unwrap();
}

async fn rest_of(mut log: LogStream) -> (String, Option<LogError>) {
    let mut text = String::new();
    while let Some(record) = log.next().await {
        match record {
            Ok(record) => text.push_str(&String::from_utf8_lossy(&record.data)),
            Err(error) => return (text, Some(error)),
        }
    }
    (text, None)
}

/// Reads a log with these files, the oldest first.
async fn read(files: &[&[u8]], tail: Option<usize>) -> String {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("log");
    for (n, bytes) in files.iter().rev().enumerate() {
        append(&numbered(&path, n), bytes);
    }
    let query = LogQuery { tail, ..LogQuery::default() };
    let (text, error) = rest_of(stream(path, query, LogDetails::default(), async {})).await;
    assert!(error.is_none(), "{error:?}");
    text
}

proptest! {
    #[test]
    fn tail_matches_the_tail_command(text in proptest::collection::vec("[ab\n]{1,6}", 0..8), lines in 0usize..6) {
        let record = |text: &String| LogRecord::new(SystemTime::UNIX_EPOCH, OutputStream::Stdout, text.clone().into());
        let mut records: VecDeque<LogRecord> = text.iter().map(record).collect();
        keep_lines(&mut records, lines);
        let got: String = records.iter().map(|r| String::from_utf8_lossy(&r.data).into_owned()).collect();
        let whole = text.concat();
        let all: Vec<&str> = whole.split_inclusive('\n').collect();
        let want = all[all.len().saturating_sub(lines)..].concat();
        prop_assert_eq!(got, want);
    }

    #[test]
    fn partial_record_waits_for_the_rest(data in proptest::collection::vec(any::<u8>(), 1..40), cut in 0usize..56) {
        let (whole, mut scanner) = (Bytes::from(encoded(1, 0, &data)), Scanner::default());
        let mut part = whole.slice(..cut.min(whole.len() - 1));
        prop_assert_eq!(scanner.scan(&mut part, Rest::NotYet), []);
        let pieces = scanner.scan(&mut whole.clone(), Rest::NotYet);
        let is_whole = matches!(&pieces[..], [Piece::Output { record, .. }] if record.data == data);
        prop_assert!(is_whole);
    }
}

#[tokio::test]
async fn lines_before_and_after_damage_are_read() {
    let (before, after) = (records(&["one\n", "two\n"]), records(&["", "three\n"]));
    let torn = encoded(0, 0, &[b'x'; 500]);
    let lengths = (1..40).chain([3001, 200_000]).filter(|length| *length != HOLE.len());
    let zeros = lengths.map(|length| vec![0; length]);
    for damage in zeros.chain([b"some text\n".repeat(9), torn[..7].to_vec(), torn[..16].to_vec()]) {
        let want = format!("one\ntwo\n{DAMAGED}three\n");
        let file = [&before[..], &damage, &after].concat();
        assert_eq!(read(&[&file], None).await, want, "{}", damage.len());
        assert_eq!(read(&[&file], Some(1)).await, format!("{DAMAGED}three\n"));
        assert_eq!(read(&[&[&before[..], &damage].concat(), &after], None).await, want);
    }
}

#[tokio::test]
async fn torn_record_keeps_its_lines_and_hides_no_later_ones() {
    let torn = &encoded(0, 0, &b"line\n".repeat(100))[..16 + 7];
    let kept = format!("line\nli\n{DAMAGED}");
    assert_eq!(read(&[torn], None).await, kept);
    assert_eq!(read(&[torn], Some(1)).await, format!("li\n{DAMAGED}"));
    // The later records end before the torn one would, or after it.
    for count in [1, 100] {
        let file = [torn, &records(&[""]), &records(&["new\n"]).repeat(count)].concat();
        assert_eq!(read(&[&file], None).await, kept.clone() + &"new\n".repeat(count));
    }
}

#[tokio::test]
async fn output_that_looks_like_a_log_is_unchanged() {
    let inner = records(&["", "inner\n"]);
    let file = [encoded(1, 0, &inner), records(&["next\n"]), encoded(1, 0, &inner)].concat();
    let inner = String::from_utf8_lossy(&inner);
    assert_eq!(read(&[&file], None).await, format!("{inner}next\n{inner}"));
}

#[tokio::test]
async fn missing_output_is_marked_and_a_first_fragment_is_dropped() {
    let (old, new) = (encoded(7, 2, b"ment\none\n"), encoded(9, 0, b"two\n"));
    assert_eq!(read(&[&old, &[], &new], None).await, format!("one\n{DAMAGED}two\n"));
    let full = read(&[&[encoded(1, 0, b"one\n"), encoded(1, 1, b"")].concat()], None).await;
    assert!(full.starts_with("one\nweft: ") && full.contains("disk was full"), "{full}");
}

#[tokio::test]
async fn hole_marks_output_that_was_not_written() {
    let one = encoded(1, 0, b"one\0\n");
    let two = encoded(1, 0, b"two\n");
    assert_eq!(read(&[&HOLE], None).await, NOT_WRITTEN);
    let want = format!("one\0\n{NOT_WRITTEN}two\n");
    assert_eq!(read(&[&[&one[..], &HOLE, &two].concat()], None).await, want);
    assert_eq!(read(&[&[&one[..], &HOLE].concat(), &two], None).await, want);
}

#[test]
fn hole_is_found_wherever_a_read_ends() {
    let file = [&encoded(1, 0, b"one\0")[..], &HOLE, &encoded(1, 0, b"two\n")].concat();
    let whole = Scanner::default().scan(&mut file.clone().into(), Rest::Nothing);
    assert_eq!(whole.len(), 3);
    assert_eq!(whole[1], Piece::Gap(Gap::NotWritten));
    for rest in [Rest::More, Rest::NotYet] {
        for cut in 0..file.len() {
            let mut scanner = Scanner::default();
            let mut first = Bytes::copy_from_slice(&file[..cut]);
            let mut pieces = scanner.scan(&mut first, rest);
            let second = [&first[..], &file[cut..]].concat();
            pieces.extend(scanner.scan(&mut second.into(), Rest::Nothing));
            assert_eq!(pieces, whole, "{rest:?} after {cut} bytes");
        }
    }
}

#[tokio::test]
async fn follower_continues_across_rotations_and_fails_if_it_was_overtaken() {
    for (next, is_overtaken) in [(3, false), (4, true)] {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("log");
        append(&numbered(&path, 1), &encoded(1, 0, b"a\n"));
        append(&path, &encoded(2, 0, b"b\n"));
        let (end, ended) = tokio::sync::oneshot::channel::<()>();
        let query = LogQuery { follow: true, ..LogQuery::default() };
        let mut log = stream(path.clone(), query, LogDetails::default(), async {
            let _ = ended.await;
        });
        for want in ["a\n", "b\n"] {
            assert_eq!(log.next().await.unwrap().unwrap().data, want);
        }
        append(&path, &encoded(2, 0, b"c\n"));
        fs::remove_file(numbered(&path, 1)).unwrap();
        fs::remove_file(&path).unwrap();
        append(&path, &encoded(next, 0, b"d\n"));
        drop(end);
        let (text, error) = rest_of(log).await;
        assert!(text.starts_with("c\n") && text.ends_with("\nd\n"), "{text}");
        assert_eq!(text.contains("rotated out"), is_overtaken, "{text}");
        assert_eq!(matches!(error, Some(LogError::Overtaken)), is_overtaken);
    }
}
