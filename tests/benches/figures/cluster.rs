//! Common interface to Weft and Docker Swarm, so that one script measures both.

use std::{
    fs::File,
    io::{BufRead as _, BufReader},
    process::{Child, Command, Stdio},
    sync::mpsc::{Receiver, RecvTimeoutError, channel},
    thread::spawn,
    time::{Duration, Instant, SystemTime, UNIX_EPOCH},
};

use weft_tests::{Host, Lab, Output, eventually};

use crate::image;

/// Timeout of every step of a benchmark.
pub const PATIENCE: Duration = Duration::from_secs(60);
/// Milliseconds between two lookups of a watched name, shorter than the differences of interest.
const WATCH_PAUSE_MS: u32 = 5;

/// A cluster on the hosts n1, n2, ... of a lab.
pub trait Cluster {
    fn lab(&self) -> &Lab;

    /// Returns the program and the global options of the command line for a host.
    fn cli_prefix(&self, host: usize) -> Vec<String>;

    /// Returns the name of the image of the lab.
    fn image(&self) -> String;

    /// Returns the filter of `ps` that selects the containers of a service.
    fn filter(&self, service: &str) -> String;

    /// Returns flags of `service create` that only this cluster needs.
    fn extra_flags(&self) -> &[&str];

    /// Kills the daemon of a host with SIGKILL.
    fn kill9(&self, host: usize);

    /// Returns the processes whose memory counts as that of the daemon.
    fn daemons(&self, host: usize) -> Vec<i32>;

    /// Returns the shim processes of all containers.
    fn shims(&self) -> Vec<i32>;

    /// Returns the ID of the only container of a service on a host.
    fn container(&self, host: usize, service: &str) -> Result<String, String> {
        let filter = self.filter(service);
        let list = self.cli(host, &["ps", "-q", "--no-trunc", "--filter", &filter]).text()?;
        match list.lines().collect::<Vec<_>>()[..] {
            [only] => Ok(only.to_owned()),
            _ => Err(format!("expected one container of {service}: {list:?}")),
        }
    }

    /// Runs a command of the command line on a host.
    fn cli(&self, host: usize, args: &[&str]) -> Output {
        let words = self.cli_prefix(host);
        let argv: Vec<&str> =
            words.iter().map(String::as_str).chain(args.iter().copied()).collect();
        Output::of(&mut self.lab().host(host).command(&argv), &argv)
    }

    /// Returns a command of the command line for host 1. It runs outside of the host's namespaces,
    /// because entering them takes time.
    fn client(&self, args: &[&str]) -> Command {
        let words = self.cli_prefix(1);
        let mut command = Command::new(&words[0]);
        command.args(&words[1..]).args(args).env("WEFT_HOST", self.lab().host(1).uri());
        command.stdin(Stdio::null());
        command
    }

    /// Returns the process ID of the only container of a service on a host.
    fn pid(&self, host: usize, service: &str) -> u32 {
        let container = self.container(host, service).expect("the service has a container");
        let pid = self.cli(host, &["inspect", "-f", "{{.State.Pid}}", &container]).ok();
        pid.parse().expect("a process ID")
    }

    /// Creates an overlay network.
    fn network(&self, name: &str, subnet: &str) {
        self.cli(1, &["network", "create", "-d", "overlay", "--subnet", subnet, name]).ok();
    }

    /// Creates a service without waiting for its tasks. Its name resolves to the addresses of the
    /// tasks, because the virtual addresses of Swarm need IPVS.
    fn create(&self, name: &str, network: &str, flags: &[&str], command: &[&str]) {
        let image = self.image();
        let mut args = vec!["service", "create", "-d", "--name", name, "--network", network];
        args.extend(["--endpoint-mode", "dnsrr"]);
        args.extend(self.extra_flags());
        args.extend(flags);
        args.push(&image);
        args.extend(command);
        self.cli(1, &args).ok();
    }

    /// Checks that `service ls` shows all replicas as running.
    fn check_running(&self, service: &str) -> Result<(), String> {
        let list = self.cli(1, &["service", "ls", "--format", "{{.Name}} {{.Replicas}}"]).text()?;
        let line = list.lines().find_map(|line| line.strip_prefix(&format!("{service} ")));
        let shown = line.ok_or_else(|| format!("no {service} in {list}"))?;
        let (running, wanted) = shown.split_once('/').ok_or_else(|| shown.to_owned())?;
        // Further text can follow the numbers.
        let wanted = wanted.split(' ').next().unwrap_or(wanted);
        if running == wanted { Ok(()) } else { Err(shown.to_owned()) }
    }

    fn wait_running(&self, service: &str) {
        eventually(&format!("all tasks of {service} run"), PATIENCE, || {
            self.check_running(service)
        });
    }

    /// Removes a service and waits until its containers are gone.
    fn remove(&self, service: &str) {
        self.cli(1, &["service", "rm", service]).ok();
        for host in 1..=self.lab().hosts().count() {
            eventually("all containers of the service are removed", PATIENCE, || {
                let list =
                    self.cli(host, &["ps", "-aq", "--filter", &self.filter(service)]).text()?;
                match list.lines().count() {
                    0 => Ok(()),
                    left => Err(format!("{left} containers on n{host}")),
                }
            });
        }
    }

    /// Returns a command that runs in the container of a service on a host.
    fn exec_command(&self, host: usize, service: &str, argv: &[&str]) -> Command {
        let container =
            eventually("the container runs", PATIENCE, || self.container(host, service));
        let mut words = self.cli_prefix(host);
        words.extend(["exec".to_owned(), container]);
        words.extend(argv.iter().map(|word| (*word).to_owned()));
        let argv: Vec<&str> = words.iter().map(String::as_str).collect();
        self.lab().host(host).command(&argv)
    }

    /// Runs a command in the container of a service. It must succeed; returns its output.
    fn exec(&self, host: usize, service: &str, argv: &[&str]) -> String {
        Output::of(&mut self.exec_command(host, service, argv), argv).ok()
    }

    /// Returns the first address of a container that begins with `prefix`.
    fn address(&self, host: usize, service: &str, prefix: &str) -> String {
        let text = self.exec(host, service, &["ip", "-4", "-o", "addr"]);
        let mut words = text.split_whitespace();
        let found = words.find(|word| word.starts_with(prefix)).unwrap_or_else(|| panic!("{text}"));
        found.split('/').next().unwrap_or(found).to_owned()
    }

    /// Starts watching a name in the container of a service on a host.
    fn watch(&self, host: usize, service: &str, name: &str) -> Watch {
        let pause = WATCH_PAUSE_MS.to_string();
        Watch::start(self.exec_command(host, service, &[image::WATCH, "127.0.0.11", name, &pause]))
    }
}

/// A change of the addresses of a name.
#[derive(Debug, Clone)]
pub struct NameChange {
    /// Time of the change since 1970.
    pub at: Duration,
    pub addresses: Vec<String>,
}

/// A program in a container that reports each change of the addresses of a name.
pub struct Watch {
    child: Child,
    changes: Receiver<NameChange>,
}

impl Watch {
    fn start(mut command: Command) -> Self {
        let mut child = command.stdout(Stdio::piped()).spawn().expect("the watch program starts");
        let out = BufReader::new(child.stdout.take().expect("stdout is piped"));
        let (sender, changes) = channel();
        // The thread ends with the program.
        spawn(move || {
            for line in out.lines().map_while(Result::ok) {
                let Some(seen) = parse(&line) else { continue };
                if sender.send(seen).is_err() {
                    break;
                }
            }
        });
        Self { child, changes }
    }

    /// Waits until the addresses satisfy `wanted`, and returns that change.
    pub fn until(&self, what: &str, wanted: impl Fn(&[String]) -> bool) -> NameChange {
        let start = Instant::now();
        let mut last = None;
        loop {
            let left = PATIENCE.saturating_sub(start.elapsed());
            match self.changes.recv_timeout(left) {
                Ok(seen) if wanted(&seen.addresses) => return seen,
                Ok(seen) => last = Some(seen),
                Err(RecvTimeoutError::Timeout) => panic!("timeout: {what}; last change: {last:?}"),
                Err(RecvTimeoutError::Disconnected) => {
                    panic!("the watch program ended; last change: {last:?}")
                }
            }
        }
    }
}

impl Drop for Watch {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

fn parse(line: &str) -> Option<NameChange> {
    let mut words = line.split(' ');
    let at = Duration::from_micros(words.next()?.parse().ok()?);
    let addresses = words.nth(1).unwrap_or_default();
    let addresses = addresses.split(',').filter(|word| !word.is_empty()).map(str::to_owned);
    Some(NameChange { at, addresses: addresses.collect() })
}

/// Starts a program on a host, with its output in the host's log.
pub fn spawn_logged(host: &Host, argv: &[&str]) -> Child {
    let log = File::options().create(true).append(true).open(host.log());
    let log = log.expect("the log can be written");
    let mut command = host.command(argv);
    command.stdout(log.try_clone().expect("a file can be shared")).stderr(log);
    command.spawn().unwrap_or_else(|error| panic!("{argv:?}: {error}"))
}

/// Returns the current time since 1970, on the clock of the watch programs.
pub fn now() -> Duration {
    SystemTime::now().duration_since(UNIX_EPOCH).expect("the clock is set to a time after 1970")
}

/// Returns the processes of a lab that run `program` and have `mark` in their command line.
pub fn processes(lab: &Lab, program: &str, mark: &str) -> Vec<i32> {
    let none = weft_tests::Cgroups::found(Vec::new());
    let mut pids = weft_tests::teardown::processes(lab.dir(), &none);
    pids.retain(|pid| {
        let line = std::fs::read(format!("/proc/{pid}/cmdline")).unwrap_or_default();
        let line = String::from_utf8_lossy(&line).replace('\0', " ");
        let first = line.split(' ').next().unwrap_or_default();
        first.rsplit('/').next() == Some(program) && line.contains(mark)
    });
    pids
}

/// Returns the directory of a host below that of its lab.
pub fn home(lab: &Lab, host: &Host) -> std::path::PathBuf {
    lab.dir().join(host.name())
}
