//! Status of a container, read from its shim or from the file that the shim has saved.

use std::collections::BTreeMap;
use std::time::{Duration, SystemTime};

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Phase {
    /// The shim runs and the network namespace exists; the command is not started.
    Created,
    Starting,
    Running,
    Exited(Exit),
    /// Partly created, or its shim died. It can only be removed.
    Failed {
        reason: String,
    },
}

/// Result of a container's run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Exit {
    /// Exit code of the process; 128 + signal if killed by a signal; 125 to 127 if it never ran.
    pub code: i32,
    pub signal: Option<i32>,
    /// The kernel killed one of its processes because of the memory limit.
    pub oom: bool,
    pub finished: SystemTime,
    /// Reason why it could not be started.
    pub error: Option<String>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Status {
    pub phase: Phase,
    /// Pid of the first process on the host, while it runs.
    pub pid: Option<i32>,
    /// Process that holds the network namespace while it runs.
    pub shim_pid: i32,
    pub dns_port: Option<u16>,
    pub created: Option<SystemTime>,
    pub started: Option<SystemTime>,
    /// Bytes of output that were lost because the disk was full.
    pub log_lost: u64,
}

/// Status text of the shim, with fields that only the runtime needs.
#[derive(Clone, Debug)]
pub(crate) struct ShimStatus {
    pub status: Status,
    pub shim_start: u64,
    /// Pid of the first process, kept after its end.
    pub pid: i32,
    pub pid_start: u64,
    pub boot: String,
}

impl ShimStatus {
    /// Parses the text of the shim's `status.rs`. Returns `None` if a field is missing or
    /// truncated.
    pub(crate) fn parse(text: &str) -> Option<Self> {
        let fields: BTreeMap<&str, &str> = text.lines().filter_map(|l| l.split_once('=')).collect();
        // The last line shows that the text is complete.
        let error = fields.get("error").filter(|_| text.ends_with('\n'))?;
        let number = |key: &str| fields.get(key)?.parse::<u64>().ok();
        let signed = |key: &str| fields.get(key)?.parse::<i32>().ok();
        let pid = signed("pid")?;
        let phase = match *fields.get("phase")? {
            "created" => Phase::Created,
            "starting" => Phase::Starting,
            "running" => Phase::Running,
            "exited" => Phase::Exited(Exit {
                code: signed("code")?,
                signal: signed("signal").filter(|s| *s != 0),
                oom: number("oom")? != 0,
                finished: time(number("finished")?).unwrap_or(SystemTime::UNIX_EPOCH),
                error: Some((*error).to_owned()).filter(|e| !e.is_empty()),
            }),
            _ => return None,
        };
        let running = phase == Phase::Running;
        Some(Self {
            status: Status {
                phase,
                pid: Some(pid).filter(|p| running && *p > 0),
                shim_pid: signed("shim")?,
                dns_port: u16::try_from(number("dns_port")?).ok().filter(|p| *p > 0),
                created: time(number("created")?),
                started: time(number("started")?),
                log_lost: number("log_lost")?,
            },
            pid,
            shim_start: number("shim_start")?,
            pid_start: number("pid_start")?,
            boot: (*fields.get("boot")?).to_owned(),
        })
    }
}

fn time(ns: u64) -> Option<SystemTime> {
    (ns > 0).then(|| SystemTime::UNIX_EPOCH + Duration::from_nanos(ns))
}

impl Status {
    pub(crate) fn failed(reason: impl Into<String>) -> Self {
        Self {
            phase: Phase::Failed { reason: reason.into() },
            pid: None,
            shim_pid: 0,
            dns_port: None,
            created: None,
            started: None,
            log_lost: 0,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const EXITED: &str = "phase=exited\nshim=7\nshim_start=1\nboot=b\npid=9\npid_start=2\ndns_port=40000\ncode=137\n\
                          signal=9\noom=1\ncreated=1\nstarted=2\nfinished=3\nlog_lost=0\nfuture=x\nerror=\n";

    #[test]
    fn exit_status_is_parsed() {
        let report = ShimStatus::parse(EXITED).expect("whole");
        let Phase::Exited(exit) = report.status.phase else { panic!("{report:?}") };
        assert_eq!((exit.code, exit.signal, exit.oom, exit.error), (137, Some(9), true, None));
        assert_eq!((report.status.dns_port, report.status.pid), (Some(40000), None));
    }

    #[test]
    fn truncated_text_is_rejected() {
        for end in 0..EXITED.len() {
            assert!(ShimStatus::parse(&EXITED[..end]).is_none(), "{end}");
        }
    }
}
