//! Docker's commands and flags that Weft does not have. They are reported as
//! "unsupported", so that scripts can tell them from typos, with the closest alternative as a hint.

use super::nearest;
use crate::error::CliError;

/// Unsupported flags by command. If Weft does define a flag listed here, clap accepts it first.
const FLAGS: &[(&str, &str)] = &[
    ("cluster ca", "external-ca"),
    ("cluster init", "dispatcher-heartbeat external-ca max-snapshots snapshot-interval"),
    ("cluster update", "dispatcher-heartbeat external-ca max-snapshots snapshot-interval"),
    ("daemon", "default-gateway default-gateway-v6 fixed-cidr-v6 ip-masq ip6tables iptables ipv6"),
    ("daemon", "add-runtime default-runtime userns-remap"),
    ("compose down", "rmi timeout t"),
    ("compose restart", "timeout t"),
    ("compose run", "publish p service-ports P"),
    ("compose stop", "timeout t"),
    ("compose up", "renew-anon-volumes V timeout t yes y"),
    ("network create", "config-from config-only ipv4"),
    ("service create", "credential-spec generic-resource isolation runtime"),
    ("service update", "credential-spec generic-resource-add generic-resource-rm isolation"),
    (
        "run",
        "annotation attach a blkio-weight blkio-weight-device cgroup-parent cgroupns cpu-rt-period \
         cpu-rt-runtime cpuset-mems device-cgroup-rule device-read-bps device-read-iops \
         device-write-bps device-write-iops disable-content-trust domainname \
         isolation kernel-memory link-local-ip memory-swappiness oom-kill-disable storage-opt \
         use-api-socket uts",
    ),
    ("plugin install", "disable-content-trust"),
    ("plugin upgrade", "disable-content-trust"),
    ("secret create", "driver d"),
    ("start", "checkpoint checkpoint-dir"),
    ("restart", "signal s"),
    ("rm", "link l"),
    ("pull", "all-tags a disable-content-trust"),
    ("push", "disable-content-trust platform"),
    ("load", "platform"),
    ("save", "platform"),
    ("history", "human platform"),
    ("images", "tree"),
    ("rmi", "no-prune platform"),
    ("volume create", "availability group limit-bytes required-bytes scope secret sharing type"),
    ("network connect", "driver-opt gw-priority link-local-ip"),
    ("inspect", "size s"),
    ("exec", "detach-keys privileged"),
    ("update", "blkio-weight cpu-rt-period cpu-rt-runtime cpuset-mems"),
    ("stop", "signal s"),
];

/// Returns the error for a flag (with its dashes) if Docker's command of that name has it.
/// `container run` is treated as `run`, and `image pull` as `pull`.
pub fn flag(command: &str, flag: &str) -> Option<CliError> {
    let short = match command.split_once(' ') {
        Some(("image", "ls")) => "images",
        Some(("image", "rm")) => "rmi",
        Some(("container" | "image", verb)) => verb,
        _ => command,
    };
    let hint = || nearest::to_flag(short, flag.trim_start_matches('-'));
    is_known(short, flag).then(|| {
        let help = || format!("weft {command} --help");
        CliError::unsupported(command, flag).or_hint(hint().map_or_else(help, str::to_owned))
    })
}

/// Returns the error for a command that Docker has. `group` is the parent command, such as
/// `container`.
pub fn command(group: &str, word: &str) -> Option<CliError> {
    // Docker's `import` takes a file where Weft's has a command.
    let (group, word) = if group == "import" { ("", group) } else { (group, word) };
    let hint = nearest::to_command(group, word)?;
    let what = format!("weft {group}");
    Some(CliError::unsupported(what.trim_end(), word).or_hint(hint))
}

fn is_known(command: &str, flag: &str) -> bool {
    let name = flag.trim_start_matches('-');
    // A single letter is always a short flag, a word always a long one.
    let dashes = if name.chars().count() == 1 { "-" } else { "--" };
    flag == format!("{dashes}{name}")
        && FLAGS
            .iter()
            .filter(|(known, _)| *known == command || (*known, command) == ("run", "create"))
            .any(|(_, flags)| flags.split_whitespace().any(|known| known == name))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_docker_flags_are_unsupported() {
        let known = |command, name| flag(command, name).is_some();
        assert!(known("service create", "--isolation"));
        assert!(known("create", "-a"));
        assert!(!known("service create", "--isolatoin"));
        assert!(!known("create", "--a"));
        assert!(!known("node ls", "--isolation"));
        assert!(known("container run", "--uts") && known("container inspect", "-s"));
        assert!(known("image pull", "--all-tags") && known("image ls", "--tree"));
        assert!(nearest::to_flag("daemon", "iptables").is_some_and(|it| it.contains("--nftables")));
        for name in ["add-runtime", "default-runtime", "userns-remap"] {
            assert!(nearest::to_flag("daemon", name).is_some_and(|hint| hint.contains("Weft has")));
        }
    }
}
