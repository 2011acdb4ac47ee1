//! Empty servers with sshd, and the machine of their administrator.

use std::{
    collections::BTreeSet,
    fs,
    io::{BufRead as _, BufReader},
    os::unix::process::CommandExt as _,
    path::{Path, PathBuf},
    process::{Command, Stdio},
    time::Duration,
};

use nix::{
    sys::signal::{Signal, killpg},
    unistd::Pid,
};

use super::{
    Lab, TIMEOUT,
    command::{Output, weft_binary},
    host::Host,
    wait::eventually,
};

const LAPTOP: usize = 100;
/// Time for a step to get under way before it is killed. Every other moment must be as good.
const UNDER_WAY: Duration = Duration::from_millis(100);

/// A host without a daemon, whose ssh knows the servers as n1, n2 and so on.
pub struct Laptop {
    pub host: Host,
    pub home: PathBuf,
}

/// Writes the keys `host` and `user` to a directory, and a `config` for ssh that trusts only them.
fn ssh_config(dir: &Path) {
    let script = r#"
        for key in host user; do ssh-keygen -q -t ed25519 -N '' -f $key; done
        echo "* $(cat host.pub)" >known_hosts
        printf '%s\n' "IdentityFile $PWD/user" "UserKnownHostsFile $PWD/known_hosts" 'IdentityAgent none' \
            'BatchMode yes' 'KexAlgorithms curve25519-sha256' 'Ciphers aes128-gcm@openssh.com' >config
        for n in 1 2 3 4 5; do printf 'Host n%s\nHostName 10.99.0.%s\n' $n $n; done >>config"#;
    Output::of(Command::new("sh").args(["-ec", script]).current_dir(dir), &["ssh-keygen"]).ok();
}

impl Lab {
    /// Makes all hosts empty servers. [`Host::weft`] reaches a daemon that is installed there.
    pub fn servers(&self) -> Laptop {
        let home = self.dir.join("laptop");
        fs::create_dir_all(home.join("bin")).expect("the lab's directory can be written");
        ssh_config(&home);
        let host = self.more_hosts(LAPTOP, 1).remove(0);
        for host in self.hosts().chain([&host]) {
            let [keys, state, run] =
                [&home, &host.state_dir(), &host.run_dir()].map(|it| it.display().to_string());
            let script = include_str!("servers.sh");
            host.run(&["sh", "-c", script, "servers.sh", &host.name(), &keys, &state, &run]).ok();
            eventually("sshd listens", TIMEOUT, || host.sh("test -s /run/sshd.pid").text());
        }
        let laptop = Laptop { host, home };
        laptop.runs(&weft_binary());
        laptop
    }
}

impl Laptop {
    /// Installs a program as `bin/weft`. Its symbols would only make uploads longer.
    pub fn runs(&self, program: &Path) {
        self.sh(&format!("strip -o bin/weft '{}'", program.display())).ok();
    }

    /// Installs the Linux build of the client for macOS, with the program for the servers beside it.
    pub fn runs_only_a_client(&self) {
        self.sh(r#"mkdir dist; cd dist; mv ../bin/weft "weft-$(uname -m)"; sha256sum weft-* >SHA256SUMS"#).ok();
        self.runs(&super::command::built("weft-remote"));
        self.sh("mv bin/weft dist/client; ln -s ../dist/client bin/weft").ok();
    }

    pub fn command(&self, script: &str) -> Command {
        let mut command = self.host.command(&["sh", "-ec", &format!("cd; {script}")]);
        let path = format!("{}/bin:/usr/sbin:/usr/bin:/sbin:/bin", self.home.display());
        command.env_clear().env("HOME", &self.home).env("PATH", path);
        command
    }

    /// Runs a script in the home directory.
    pub fn sh(&self, script: &str) -> Output {
        Output::of(&mut self.command(script), &[script])
    }

    /// Runs a command again and again until it succeeds, and kills it with its ssh at each step that
    /// is new and contains one of `words`. Steps are its lines of progress and its calls of ssh.
    /// Returns those at which it was killed.
    pub fn kill_at_each_step(&self, line: &str, words: &[&str]) -> BTreeSet<String> {
        let script = format!(
            r#"mkdir -p spy; cat >spy/ssh <<'END'
#!/bin/sh
words="$*"; echo "${{words#* -- }}" >&3; exec /usr/bin/ssh "$@" 3>&-
END
            chmod +x spy/ssh; PATH=$HOME/spy:$PATH; exec {line} 2>&1 3>&1 >/dev/null"#
        );
        let mut steps = BTreeSet::new();
        loop {
            let child = self.command(&script).process_group(0).stdout(Stdio::piped()).spawn();
            let mut child = child.expect("sh runs");
            let output = BufReader::new(child.stdout.take().expect("a pipe"));
            let mut lines = output.lines().map_while(Result::ok);
            let mut said = String::new();
            let is_new = lines.any(|line| {
                said += &format!("{line}\n");
                !said.contains("error: ")
                    && words.iter().any(|it| line.contains(it))
                    && steps.insert(line)
            });
            if is_new {
                std::thread::sleep(UNDER_WAY);
                killpg(Pid::from_raw(child.id().cast_signed()), Signal::SIGKILL).expect("a child");
                // Other steps have begun meanwhile.
                steps.extend(lines);
            }
            let status = child.wait().expect("a child");
            if !is_new {
                assert!(status.success(), "{said}\nafter it was killed at {steps:#?}");
                return steps;
            }
        }
    }
}
