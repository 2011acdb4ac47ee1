//! The table of a container's processes.

use std::{
    collections::BTreeSet, fs, os::unix::fs::MetadataExt as _, process::Command, time::Duration,
};

use nix::unistd::User;
use tonic::{Code, Status};
use weft_proto::{
    convert::status::hinted,
    v1::{TopResponse, top_response::Process},
};

const TITLES: [&str; 8] = ["UID", "PID", "PPID", "C", "STIME", "TTY", "TIME", "CMD"];
/// Unit of the times in /proc (`USER_HZ`).
const TICKS: u64 = 100;
/// Major device number of /dev/pts/N.
const PTS: u64 = 136;

pub(super) fn table(pids: &BTreeSet<i32>, ps_args: &[String]) -> Result<TopResponse, Status> {
    if !ps_args.is_empty() && ps_args != ["-ef"] {
        return from_ps(pids, ps_args);
    }
    let processes = pids.iter().filter_map(|pid| process(*pid)).collect();
    Ok(TopResponse { titles: TITLES.map(str::to_owned).into(), processes })
}

/// Returns `None` for a process that has exited.
fn process(pid: i32) -> Option<Process> {
    let read = |file: &str| {
        Some(String::from_utf8_lossy(&fs::read(format!("/proc/{pid}/{file}")).ok()?).into_owned())
    };
    let stat = read("stat")?;
    let (name, rest) = stat.split_once('(')?.1.rsplit_once(')')?;
    // By the numbers in proc_pid_stat(5).
    let field = |number: usize| rest.split_whitespace().nth(number - 3)?.parse::<u64>().ok();
    let (parent, tty, cpu, start) = (field(4)?, field(7)?, field(14)? + field(15)?, field(22)?);
    let age = nix::sys::sysinfo::sysinfo().ok()?.uptime().as_secs().saturating_sub(start / TICKS);
    let now = jiff::ZonedDateTime::now();
    let started = now.saturating_sub(Duration::from_secs(age));
    let uid = fs::metadata(format!("/proc/{pid}")).ok()?.uid();
    let (seconds, command) = (cpu / TICKS, read("cmdline")?.replace('\0', " "));
    let values = vec![
        User::from_uid(uid.into()).ok().flatten().map_or_else(|| uid.to_string(), |user| user.name),
        pid.to_string(),
        parent.to_string(),
        (cpu / age.max(1)).min(99).to_string(),
        started.strftime(if started.date() == now.date() { "%H:%M" } else { "%b%d" }).to_string(),
        if tty >> 8 == PTS { format!("pts/{}", tty & 0xff) } else { "?".to_owned() },
        format!("{:02}:{:02}:{:02}", seconds / 3600, seconds / 60 % 60, seconds % 60),
        if command.is_empty() { format!("[{name}]") } else { command.trim_end().to_owned() },
    ];
    Some(Process { values })
}

fn from_ps(pids: &BTreeSet<i32>, args: &[String]) -> Result<TopResponse, Status> {
    let list = pids.iter().map(ToString::to_string).collect::<Vec<_>>().join(",");
    let output = Command::new("ps").args(args).args(["-p", &list]).output().map_err(|error| {
        hinted(
            Code::FailedPrecondition,
            format!("cannot run ps: {error}"),
            Some("install procps on the node"),
        )
    })?;
    if !output.status.success() {
        let reason = String::from_utf8_lossy(&output.stderr);
        return Err(Status::invalid_argument(format!(
            "ps: {}",
            reason.lines().next().unwrap_or_default()
        )));
    }
    let text = String::from_utf8_lossy(&output.stdout);
    let mut rows =
        text.lines().map(|line| line.split_whitespace().map(str::to_owned).collect::<Vec<_>>());
    let titles = rows.next().unwrap_or_default();
    let column = titles
        .iter()
        .position(|title| title == "PID")
        .ok_or_else(|| Status::invalid_argument("the output of ps must have a column PID"))?;
    let process = |mut values: Vec<String>| {
        pids.get(&values.get(column)?.parse::<i32>().ok()?)?;
        // The last column may contain spaces.
        let last = values.split_off(values.len().min(titles.len() - 1)).join(" ");
        values.push(last);
        Some(Process { values })
    };
    let processes = rows.filter_map(process).collect();
    Ok(TopResponse { titles, processes })
}
