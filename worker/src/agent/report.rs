//! Reports about this node's tasks that the managers have not confirmed yet.

use std::collections::BTreeMap;

use parking_lot::Mutex;
use tokio::sync::watch;
use weft_model::{TaskId, TaskState, command::TaskReport};

/// Maximum length of a text in characters, as in the state. An error may quote a whole argument.
const TEXT_MAX: usize = 1_000;

/// The newest report of each task. It replaces an earlier one that was not sent; since states only
/// move forward, nothing is lost.
#[derive(Debug, Default)]
pub struct ReportQueue {
    queue: Mutex<StatusQueue>,
    changed: watch::Sender<u64>,
}

#[derive(Debug, Default)]
struct StatusQueue {
    next: u64,
    reports: BTreeMap<TaskId, Entry>,
}

#[derive(Clone, Debug)]
struct Entry {
    number: u64,
    report: TaskReport,
}

impl ReportQueue {
    pub fn note(&self, mut report: TaskReport) {
        for text in [&mut report.message, &mut report.error] {
            *text = text.chars().take(TEXT_MAX).collect();
        }
        let mut queue = self.queue.lock();
        queue.next += 1;
        let number = queue.next;
        queue.reports.insert(report.task, Entry { number, report });
        drop(queue);
        self.changed.send_replace(number);
    }

    /// Removes a task that is no longer assigned to this node.
    pub fn forget(&self, task: TaskId) {
        self.queue.lock().reports.remove(&task);
    }

    /// Returns the reports after number `after`, and the number of the newest.
    pub fn since(&self, after: u64) -> (Vec<TaskReport>, u64) {
        let queue = self.queue.lock();
        let mut newer: Vec<_> =
            queue.reports.values().filter(|entry| entry.number > after).cloned().collect();
        newer.sort_by_key(|entry| entry.number);
        let newest = newer.last().map_or(after, |entry| entry.number);
        (newer.into_iter().map(|entry| entry.report).collect(), newest)
    }

    pub fn changes(&self) -> watch::Receiver<u64> {
        self.changed.subscribe()
    }
}

pub(super) fn task_report(task: TaskId, state: TaskState, message: &str) -> TaskReport {
    TaskReport {
        task,
        state,
        message: message.to_owned(),
        error: String::new(),
        exit_code: None,
        pid: 0,
        released: false,
        unhealthy: false,
        prepared: false,
        unready: false,
        primary: false,
    }
}

#[cfg(test)]
mod tests {

    use super::*;

    fn report(task: u8, state: TaskState) -> TaskReport {
        task_report(TaskId::from_bytes([task; 32]), state, "")
    }

    #[test]
    fn long_texts_are_truncated() {
        let reports = ReportQueue::default();
        reports.note(TaskReport { error: "é".repeat(100_000), ..report(1, TaskState::Failed) });
        assert_eq!(reports.since(0).0[0].error, "é".repeat(TEXT_MAX));
    }

    #[test]
    fn newest_report_of_each_task_is_returned_until_removed() {
        let reports = ReportQueue::default();
        reports.note(report(1, TaskState::Preparing));
        reports.note(report(2, TaskState::Running));
        reports.note(report(1, TaskState::Running));
        let (told, newest) = reports.since(0);
        assert_eq!(told, [report(2, TaskState::Running), report(1, TaskState::Running)]);
        assert_eq!(reports.since(newest), (vec![], newest));
        reports.forget(TaskId::from_bytes([2; 32]));
        assert_eq!(reports.since(0).0, [report(1, TaskState::Running)]);
    }
}
