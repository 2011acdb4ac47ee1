//! The second disk of a VM, at /.lab: the node's program and settings, the agent, and the scripts
//! that start them. It is written anew for each start, and the VM only reads it.

use std::{
    fs, io,
    path::{Path, PathBuf},
};

use super::{
    cards::Card,
    qemu::LAB_DISK,
    spec::{Arch, Vm},
    tool::{self, CP, LDD},
};
use crate::{
    error::{About as _, Result},
    process::VERB,
};

pub(super) const AGENT: &str = "vm-agent";
pub(super) const LABEL: &str = "weft-lab";
const PROGRAM: &str = "/.lab/bin/weft";
const SOCKET: &str = "/run/weft/weft.sock";
const DAEMON_UNIT: &str = include_str!("../../../../deploy/weft.service");

/// The node that a VM becomes.
pub(crate) struct Guest<'a> {
    pub vm: &'a Vm,
    pub name: &'a str,
    pub cards: Vec<Card>,
    /// The text of /etc/hosts.
    pub hosts: String,
    pub program: &'a Path,
    /// Flags of the daemon.
    pub flags: &'a [String],
    /// The program of the lab, which may be another release than that of the node.
    pub helper: &'a Path,
}

pub(super) fn write(dir: &Path, guest: &Guest<'_>, files: &[(String, PathBuf)]) -> Result {
    let (stage, disk) = (dir.join("lab.new"), dir.join(LAB_DISK));
    let _ = (fs::remove_dir_all(&stage), fs::remove_file(&disk));
    for below in ["bin", "agent", "files"] {
        fs::create_dir_all(stage.join(below)).about(stage.display())?;
    }
    let program = fs::canonicalize(guest.program).about(guest.program.display())?;
    share(&program, &stage.join("bin/weft")).about(program.display())?;
    let agent = add_agent(&stage, guest, &program)?;
    let unit = DAEMON_UNIT.replace("/usr/bin/weft daemon", "/bin/sh /.lab/daemon start");
    let mut texts = vec![
        ("boot", include_str!("guest/boot.sh").to_owned()),
        ("daemon", include_str!("guest/daemon.sh").to_owned()),
        ("lab-agent.service", include_str!("guest/lab-agent.service").to_owned()),
        ("agent/start", start_script(&agent, guest.name)),
        ("hosts", guest.hosts.clone()),
        ("settings", settings(guest)),
        (
            "links",
            format!(
                "link set lo up\n{}",
                String::from_iter(guest.cards.iter().map(Card::for_iproute))
            ),
        ),
        ("copy", add_files(&stage, files)?),
    ];
    if guest.vm.has_daemon {
        texts.push(("weft.service", unit.replace("/usr/bin/weft", PROGRAM)));
    }
    for (name, text) in texts {
        fs::write(stage.join(name), text).about(stage.display())?;
    }
    for card in &guest.cards {
        fs::write(stage.join(format!("{}.network", card.name)), card.for_networkd())
            .about(stage.display())?;
    }
    tool::make_disk(
        &stage,
        &disk,
        &["-O", "^has_journal,^metadata_csum,^resize_inode", "-i", "65536", "-L", LABEL],
    )?;
    fs::remove_dir_all(&stage).about(stage.display())
}

fn start_script(agent: &str, name: &str) -> String {
    let lines = [
        // systemd and cloud-init refuse a name with an underscore.
        &format!("printf %s {} >/proc/sys/kernel/hostname", quoted(name)),
        &format!("{agent} {VERB} {AGENT} {SOCKET}"),
        // A VM whose agent cannot run is out of reach. After a signal, init starts the agent again.
        "[ $? -gt 128 ] || poweroff -f",
        // The host must notice the end of this agent before the next one greets it.
        "sleep 1\n",
    ];
    lines.join("\n")
}

/// Adds the lab's program with this host's libraries, so that it runs on any release. Returns the
/// command that starts it.
fn add_agent(stage: &Path, guest: &Guest<'_>, program: &Path) -> Result<String> {
    if guest.vm.image.arch() != Arch::HOST {
        return Ok(PROGRAM.to_owned());
    }
    // mke2fs stores linked files once.
    let own = if guest.helper == program { stage.join("bin/weft") } else { guest.helper.into() };
    share(&own, &stage.join("agent/program")).about(own.display())?;
    let mut command = "/.lab/agent/program".to_owned();
    // ldd fails for a static program.
    let listing = tool::run(LDD.command().arg(guest.helper), "ldd").unwrap_or_default();
    for line in listing.lines().filter_map(|line| Some(line.trim().rsplit_once(" (")?.0)) {
        let (name, path) = line.split_once(" => ").unwrap_or((line, line));
        // Only the dynamic linker is named by its path. Its name becomes that of the process.
        let name = if name.starts_with('/') { "lab-agent" } else { name };
        if path.starts_with('/') {
            fs::copy(path, stage.join("agent").join(name)).about(path)?;
        }
        if name == "lab-agent" {
            command = format!("/.lab/agent/{name} --library-path /.lab/agent /.lab/agent/program");
        }
    }
    Ok(command)
}

fn share(from: &Path, to: &Path) -> io::Result<()> {
    fs::hard_link(from, to).or_else(|_| fs::copy(from, to).map(drop))
}

/// Adds the user's files, and returns the script that copies them to their places.
fn add_files(stage: &Path, files: &[(String, PathBuf)]) -> Result<String> {
    let mut script = include_str!("guest/copy.sh").to_owned();
    for (number, (to, from)) in files.iter().enumerate() {
        let mut copy = CP.command();
        copy.args(["-RH", "--preserve=mode,ownership,links", "--"]).arg(from);
        copy.arg(stage.join(format!("files/{number}")));
        tool::run(&mut copy, &format!("cannot copy {}", from.display()))?;
        let parent = quoted(&to[..=to.rfind('/').unwrap_or_default()]);
        let places = format!("/.lab/files/{number} {}", quoted(to));
        script += &match from.is_dir() {
            true => format!("merge {places}\n"),
            false => format!("mkdir -p {parent}\ncp -a {places}\n"),
        };
    }
    Ok(script)
}

fn settings(guest: &Guest<'_>) -> String {
    let words = [PROGRAM, "daemon", "--node-name", guest.name].into_iter();
    let words = words.chain(guest.flags.iter().map(String::as_str)).map(quoted);
    let daemon = Vec::from_iter(words.filter(|_| guest.vm.has_daemon)).join(" ");
    let name_server =
        guest.cards.iter().find_map(|card| Some(card.name_server?.to_string())).unwrap_or_default();
    let is_minimal = guest.vm.image.recipe().is_some_and(|recipe| recipe.system.minimal);
    let variables = [
        ("name", guest.name),
        ("name_server", &name_server),
        ("systemd", if is_minimal { "" } else { "yes" }),
        ("daemon", &daemon),
    ];
    variables.map(|(name, value)| format!("{name}={}\n", quoted(value))).concat()
}

fn quoted(word: &str) -> String {
    format!("'{}'", word.replace('\'', r"'\''"))
}
