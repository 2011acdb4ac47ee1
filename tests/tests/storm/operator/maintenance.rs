//! Runs the commands that log in to the hosts: `cluster reboot` and `cluster upgrade`. A script stands
//! in for ssh, and the operator for the service manager and the power switch.

use std::{
    fs,
    io::Write as _,
    os::unix::fs::PermissionsExt as _,
    thread::{self, sleep},
    time::Duration,
};

use nix::{
    sys::signal::{Signal, kill},
    unistd::Pid,
};
use weft_tests::{Output, weft_binary};

use super::{
    Judged, Verdict,
    stack::LEDGERS,
    world::{HOSTS, World},
};

const SECONDS: u32 = 300;
/// The program that `cluster upgrade` installs.
const NEXT: &str = "weft-next";

/// A command that reboots must never run: the hosts share the kernel with this machine.
const SSH: &str = r#"#!/bin/sh
while [ "$1" != -- ]; do [ "$1" != -G ] || exit 0; shift; done
host=${2#ssh://}
case $3 in *reboot*) exec touch "$HOME/$host.reboot" ;; esac
exec sh "$HOME/$host.enter" "$3"
"#;

impl World {
    /// Gives each host a program that an upgrade can replace, and a way to log in.
    pub fn prepare_logins(&self) {
        let program = weft_binary();
        self.laptop.runs(&program);
        for host in self.lab.hosts() {
            let own = host.state_dir().with_file_name("weft");
            let linked =
                fs::hard_link(&program, &own).or_else(|_| fs::copy(&program, &own).map(drop));
            linked.expect("the program can be copied");
            host.runs(&own);
            let enter = host.command(&["sh", "-c"]);
            let words = [enter.get_program()].into_iter().chain(enter.get_args());
            let words =
                shlex::try_join(words.map(|word| word.to_str().expect("text"))).expect("text");
            // The installer must find neither this machine's Weft nor its systemd.
            host.sh("for dir in /usr/local/bin /run/systemd; do [ ! -d $dir ] || mount -t tmpfs none $dir; done").ok();
            host.run(&["ln", "-s", &own.display().to_string(), "/usr/local/bin/weft"]).ok();
            self.write(&format!("{}.enter", host.name()), &format!("exec {words} \"$1\""));
        }
        self.write("bin/ssh", SSH);
        let executable = fs::Permissions::from_mode(0o755);
        fs::set_permissions(self.lab.dir().join("bin/ssh"), executable).expect("it was written");
    }

    /// Plays the step `laptop weft ARGS`, in a cluster that has settled.
    pub fn maintain(&mut self, args: &[&str]) -> Judged {
        let Some(manager) = self.manager() else { return Ok(()) };
        if args.contains(&NEXT) {
            self.build_next_program();
        }
        let line = args.join(" ");
        let mut command = self.command_on(&self.laptop, &line, SECONDS);
        command.env("WEFT_HOST", self.lab.host(manager).uri());
        command.env("PATH", format!("{}/bin:/usr/bin:/bin", self.lab.dir().display()));
        let homes = LEDGERS.map(|volume| self.witness.accounts[volume].node.clone());
        let running = thread::spawn(move || Output::of(&mut command, &["on the laptop"]));
        self.is_calm = false;
        while !running.is_finished() {
            HOSTS.into_iter().try_for_each(|n| self.supervise(n))?;
            sleep(Duration::from_millis(50));
        }
        let output = running.join().expect("the command has started");
        self.log(&format!("  {output}"));
        self.judge_records()?;
        if output.code != 0 {
            return Ok(());
        }
        self.run.note_success(&line);
        for (volume, home) in LEDGERS.into_iter().zip(homes) {
            let now = &self.witness.accounts[volume].node;
            if *now != home {
                let evidence = format!("`weft {line}` has moved {volume} from {home} to {now}");
                self.convict(Verdict::NeedlessMove.because(evidence))?;
            }
        }
        Ok(())
    }

    /// The same program with other bytes at its end has another checksum.
    fn build_next_program(&self) {
        let next = self.lab.dir().join(NEXT);
        let program = weft_binary();
        self.laptop.sh(&format!("strip -o '{}' '{}'", next.display(), program.display())).ok();
        let mut file = fs::File::options().append(true).open(next).expect("it was written");
        file.write_all(&rand::random::<[u8; 8]>()).expect("the lab's directory can be written");
    }

    fn supervise(&mut self, n: usize) -> Judged {
        if fs::remove_file(self.lab.dir().join(format!("n{n}.reboot"))).is_ok() {
            self.fault(&["stop-daemon", &format!("n{n}")])?;
            self.fault(&["power-cut", &format!("n{n}")])?;
        }
        let host = self.lab.host(n);
        if host.has_died() {
            // The installer starts a daemon itself if the supervisor is slow.
            for pid in host.processes() {
                let line = fs::read_to_string(format!("/proc/{pid}/cmdline")).unwrap_or_default();
                if line.contains("weft\0daemon\0") {
                    let _ = kill(Pid::from_raw(pid), Signal::SIGKILL);
                }
            }
            self.mend([n]);
        }
        Ok(())
    }
}
