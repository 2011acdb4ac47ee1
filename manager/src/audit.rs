//! The record of one node: who changed, entered or was refused what, as lines of JSON in two files.
//!
//! Each manager records the changes that it applies, and each node the other calls that it receives.
//! A record that cannot be written holds up no call.

use std::{
    collections::BTreeMap,
    fs::{self, OpenOptions},
    io::{self, Write as _},
    os::unix::fs::OpenOptionsExt as _,
    path::{Path, PathBuf},
    sync::Arc,
    time::{Duration, Instant, SystemTime},
};

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use weft_model::{State, Time, team::Deed};
use weft_proto::{convert::value, v1};

use crate::clock::model_time;

const FILES: [&str; 2] = ["audit.json", "audit.json.1"];
const FILE_BYTES: u64 = 8 << 20;
/// Refusals of one user that are recorded in a minute, so that they cannot push out the rest.
const REFUSALS_MAX: u32 = 30;
const MINUTE: Duration = Duration::from_secs(60);

#[derive(Serialize, Deserialize)]
struct Line {
    time: Time,
    /// A node may have been in another cluster.
    cluster: String,
    revision: u64,
    user: String,
    refused: bool,
    deed: Deed,
}

pub struct AuditLog {
    files: [PathBuf; 2],
    inner: Mutex<Inner>,
}

#[derive(Default)]
struct Inner {
    refusals: BTreeMap<String, (Instant, u32)>,
    lost: usize,
    /// Whether the file is known to end with a whole line.
    is_whole: bool,
}

impl AuditLog {
    pub fn new(state_dir: &Path) -> Self {
        Self { files: FILES.map(|name| state_dir.join(name)), inner: Mutex::default() }
    }

    pub(crate) fn add_changes(&self, states: &[Arc<State>]) {
        let mut lines = Vec::new();
        for (state, note) in states.iter().filter_map(|it| Some((it, it.note()?))) {
            let cluster = state.cluster().map(|it| it.id.short()).unwrap_or_default();
            let line = |deed| Line {
                time: state.now(),
                cluster: cluster.clone(),
                revision: state.revision(),
                user: note.actor.clone(),
                refused: false,
                deed,
            };
            lines.extend(note.deeds.iter().cloned().map(line));
        }
        self.append(&lines);
    }

    pub(crate) fn add_call(&self, user: String, mut deed: Deed, refused: bool) {
        if refused {
            let refusals = &mut self.inner.lock().refusals;
            refusals.retain(|_, (since, _)| since.elapsed() < MINUTE);
            let (_, count) = refusals.entry(user.clone()).or_insert((Instant::now(), 0));
            *count += 1;
            match *count {
                ..REFUSALS_MAX => {}
                REFUSALS_MAX => {
                    deed.detail = "further refusals of this minute are not recorded".to_owned()
                }
                _ => return,
            }
        }
        (deed.object, deed.detail) =
            (format!("{:.100}", deed.object), format!("{:.300}", deed.detail));
        self.append(&[Line {
            time: model_time(SystemTime::now()),
            cluster: String::new(),
            revision: 0,
            user,
            refused,
            deed,
        }]);
    }

    fn append(&self, lines: &[Line]) {
        if lines.is_empty() {
            return;
        }
        let mut inner = self.inner.lock();
        let write = || -> io::Result<()> {
            let mut bytes = Vec::from_iter((!inner.is_whole).then_some(b'\n'));
            for line in lines {
                serde_json::to_writer(&mut bytes, line)?;
                bytes.push(b'\n');
            }
            let mut file =
                OpenOptions::new().append(true).create(true).mode(0o600).open(&self.files[0])?;
            file.write_all(&bytes)?;
            if file.metadata()?.len() > FILE_BYTES {
                fs::rename(&self.files[0], &self.files[1])
            } else {
                Ok(())
            }
        };
        inner.is_whole = write().is_ok();
        if !inner.is_whole {
            inner.lost += lines.len();
        }
    }

    /// Returns the selected records, the newest first. `cluster` is the ID of the node's cluster.
    pub(crate) fn read(&self, cluster: &str, wanted: &v1::AuditRequest) -> v1::AuditResponse {
        let [new, old] = self.files.each_ref().map(|it| fs::read(it).unwrap_or_default());
        let lines = [&new, &old]
            .into_iter()
            .flat_map(|it| it.rsplit(|byte| *byte == b'\n'))
            .filter_map(|it| serde_json::from_slice::<Line>(it).ok());
        let (since, mut oldest) = (wanted.since.as_ref().map(value::time), None);
        let mut removed_nodes = Vec::new();
        let covered = lines
            .inspect(|it| oldest = Some(it.time))
            .filter(|line| cluster.starts_with(&line.cluster) && Some(line.time) >= since)
            .inspect(|line| {
                if line.deed.action == "node rm" && !line.refused {
                    removed_nodes.push(line.deed.object.clone());
                }
            });
        let selected = covered.filter(|it| {
            (it.refused || !wanted.refused)
                && (wanted.stacks.is_empty() || wanted.stacks.contains(&it.deed.stack))
                && (wanted.user.is_empty()
                    || [&*it.user, it.user.split('@').next().unwrap_or_default()]
                        .iter()
                        .any(|it| it.eq_ignore_ascii_case(&wanted.user)))
        });
        let records = Vec::from_iter(selected.take(wanted.tail as usize).map(
            |Line {
                 time,
                 revision,
                 user,
                 refused,
                 deed: Deed { action, object, stack, detail },
                 ..
             }| {
                v1::AuditRecord {
                    time: Some(value::timestamp(time)),
                    user,
                    action,
                    object,
                    stack,
                    detail,
                    refused,
                    revision,
                }
            },
        ));
        let (lost, is_cut) = (
            self.inner.lock().lost,
            !old.is_empty() && records.len() < wanted.tail as usize && oldest > since,
        );
        let notices = [
            (lost > 0).then(|| format!("could not write {lost} records")),
            is_cut.then(|| "may have dropped older records".to_owned()),
        ];
        v1::AuditResponse {
            records,
            notices: notices.into_iter().flatten().collect(),
            removed_nodes,
        }
    }
}
