//! Options for resources that a container shares with its host or with other containers.

use clap::Args;
use weft_docker_types::{
    text::escape::shown,
    values::{ValueError, run::RUNTIME},
};

#[derive(Debug, Args)]
#[command(next_help_heading = "Host")]
pub struct SharingFlags {
    /// Share a process namespace: host or container:NAME
    #[arg(long, value_name = "MODE")]
    pub pid: Option<String>,
    /// IPC namespace: private, shareable, none, host or container:NAME
    #[arg(long, value_name = "MODE")]
    pub ipc: Option<String>,
    /// GPUs to add to the container: all, a number, or device=0,2
    #[arg(long, value_parser = gpus)]
    pub gpus: Vec<Gpus>,
    /// Preference of the kernel's out-of-memory killer, from -1000 to 1000
    #[arg(long, value_name = "N")]
    pub oom_score_adj: Option<i32>,
    /// User namespace; only host is available
    #[arg(long = "userns", value_name = "MODE", value_parser = |text: &str| only("--userns", "host", text))]
    _userns: Option<String>,
    /// Container runtime; runc means the built-in one, and no other is available
    #[arg(long = "runtime", value_name = "NAME", value_parser = |text: &str| only("--runtime", RUNTIME, text))]
    _runtime: Option<String>,
}

fn only(flag: &str, available: &str, text: &str) -> Result<String, ValueError> {
    if text.is_empty() || text == available {
        Ok(text.to_owned())
    } else {
        Err(ValueError::Unsupported(format!("{flag} {}", shown(text))))
    }
}

#[derive(Debug, Clone)]
pub struct Gpus(pub Vec<String>);

/// Parses `--gpus`. A value without a key continues the list before it, so the quotes that Docker
/// requires around `device=0,2` are optional.
fn gpus(text: &str) -> Result<Gpus, String> {
    let expected = || "expected all, a number of GPUs, or device=0,2".to_owned();
    let (mut key, mut count, mut devices) = ("count", None, Vec::new());
    for part in text.split(',').map(|part| part.trim_matches(['"', '\'', ' '])) {
        let value;
        (key, value) = part.split_once('=').unwrap_or((key, part));
        match key {
            "count" if count.is_none() => count = Some(value),
            "device" if !value.is_empty() => devices.push(value.to_owned()),
            // The CDI file decides which libraries a container gets.
            "driver" | "capabilities" => {}
            _ => return Err(expected()),
        }
    }
    if !devices.is_empty() {
        return if count.is_none() { Ok(Gpus(devices)) } else { Err(expected()) };
    }
    Ok(Gpus(match count.unwrap_or("1").to_ascii_lowercase().as_str() {
        "all" | "-1" => vec!["all".to_owned()],
        count => (0..count.parse::<u8>().map_err(|_| expected())?).map(|n| n.to_string()).collect(),
    }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn forms_of_gpus() {
        for (text, names) in [
            ("ALL", "all"),
            ("2", "0 1"),
            ("\"device=1,3\"", "1 3"),
            ("all,\"capabilities=compute,utility\"", "all"),
        ] {
            assert_eq!(gpus(text).unwrap().0.join(" "), names);
        }
        for text in ["", "some", "0,1", "2,device=0", "99999999", "size=1"] {
            assert!(gpus(text).is_err(), "{text}");
        }
    }
}
