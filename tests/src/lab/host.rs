//! One host with its namespaces, directories and daemon.

use std::{
    fs,
    os::unix::net::UnixStream,
    path::{Path, PathBuf},
    process::{Child, Stdio},
    sync::{Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use nix::{
    sys::signal::{Signal, kill},
    unistd::Pid,
};
use weft_lab::Cgroups;

use super::{
    TIMEOUT,
    command::{Output, built, weft_binary},
    namespaces::Namespaces,
    query, switch,
    wait::{eventually, is_polling},
};

pub struct Host {
    number: usize,
    namespaces: Namespaces,
    dir: PathBuf,
    cgroups: Cgroups,
    daemon: Mutex<Option<Child>>,
    own_clock: Mutex<bool>,
    has_real_timers: Mutex<bool>,
    /// Program of the daemon and the command line.
    program: Mutex<PathBuf>,
    /// Environment variables (`K=V`) for the next start of the daemon.
    environment: Mutex<Vec<String>>,
}

/// Debian's `faketime` library, which sets the time of day of a process that preloads it.
const FAKETIME: &str = "/usr/lib/x86_64-linux-gnu/faketime/libfaketime.so.1";

impl Host {
    /// Creates host `number` and connects it to the switch, which is its default gateway.
    pub(super) fn new(number: usize, lab: &Path, switch: &Namespaces, cgroups: &Cgroups) -> Self {
        Self::within(number, lab, switch, cgroups, |namespaces| namespaces)
    }

    /// Like [`Self::new`], in a user namespace whose root owns the host's directory and cgroups.
    pub(super) fn unprivileged(
        number: usize,
        lab: &Path,
        switch: &Namespaces,
        cgroups: &Cgroups,
        map: &str,
    ) -> Self {
        // The program's own directory may be closed to other users.
        let program = lab.join(format!("weft-n{number}"));
        let host = Self::within(number, lab, switch, cgroups, |outer| {
            let (built, program) = (weft_binary(), program.display());
            outer.sh(&format!("touch {program}; mount --bind {} {program}", built.display()));
            // Without udev, the machine's own device is only for its root.
            outer.sh("mount -t tmpfs none /dev/net; mknod -m 666 /dev/net/tun c 10 200");
            outer.unprivileged(map)
        });
        host.runs(&program);
        let root = map.split(' ').nth(1).expect("the ID of root");
        let owned = host.cgroups.dirs().iter().chain([&host.dir]);
        let owned: Vec<_> = owned.map(|dir| dir.display().to_string()).collect();
        let (lab, owned) = (lab.display(), owned.join(" "));
        switch.sh(&format!("chmod 755 {lab}; chown -R {root}:{root} {owned}"));
        host
    }

    fn within(
        number: usize,
        lab: &Path,
        switch: &Namespaces,
        cgroups: &Cgroups,
        enter: impl FnOnce(Namespaces) -> Namespaces,
    ) -> Self {
        let name = format!("n{number}");
        let dir = lab.join(&name);
        fs::create_dir(&dir).expect("the lab's directory can be written");
        let cgroups = cgroups.child(&name);
        let namespaces = enter(Namespaces::new(&name, lab, cgroups.clone()));
        switch::connect(switch, number, &namespaces).expect("the host can be connected");
        let daemon = Mutex::default();
        let environment = Mutex::default();
        let program = Mutex::new(weft_binary());
        Self {
            number,
            namespaces,
            dir,
            cgroups,
            daemon,
            own_clock: Mutex::default(),
            has_real_timers: Mutex::new(crate::soak()),
            program,
            environment,
        }
    }

    /// Returns the name of the node: n1, n2, ...
    pub fn name(&self) -> String {
        format!("n{}", self.number)
    }

    /// Returns the IPv4 address on the switch.
    pub fn ip(&self) -> String {
        format!("10.99.0.{}", self.number)
    }

    pub fn state_dir(&self) -> PathBuf {
        self.dir.join("s")
    }

    pub fn run_dir(&self) -> PathBuf {
        self.dir.join("r")
    }

    /// Returns the path of the daemon's log, which includes all its starts.
    pub fn log(&self) -> PathBuf {
        self.dir.join("log")
    }

    /// Returns the value of `WEFT_HOST` for this host's daemon.
    pub fn uri(&self) -> String {
        format!("unix://{}", self.run_dir().join("weft.sock").display())
    }

    /// Changes the daemon's time of day by an offset such as `+1d`. This takes effect immediately
    /// if the daemon was started with its own clock, otherwise at its next start. Monotonic time
    /// and other processes are not affected.
    pub fn clock(&self, offset: &str) {
        let (file, next) = (self.clock_file(), self.dir.join("clock.new"));
        fs::write(&next, offset).expect("the lab's directory can be written");
        fs::rename(next, file).expect("the lab's directory can be written");
        *lock(&self.own_clock) = true;
    }

    fn clock_file(&self) -> PathBuf {
        self.dir.join("clock")
    }

    /// Returns the command prefix that starts the daemon with its own clock.
    fn with_clock(&self) -> Vec<String> {
        if !*lock(&self.own_clock) {
            return Vec::new();
        }
        assert!(Path::new(FAKETIME).exists(), "{FAKETIME} is missing: apt-get install faketime");
        let file = self.clock_file();
        vec![
            "env".to_owned(),
            format!("LD_PRELOAD={FAKETIME}"),
            format!("FAKETIME_TIMESTAMP_FILE={}", file.display()),
            "FAKETIME_CACHE_DURATION=1".to_owned(),
            "FAKETIME_DONT_FAKE_MONOTONIC=1".to_owned(),
            // Otherwise each timed wait on the monotonic clock returns at once, and the allocator's threads spin.
            "FAKETIME_FORCE_MONOTONIC_FIX=0".to_owned(),
            "FAKETIME_DISABLE_SHM=1".to_owned(),
            "NO_FAKE_STAT=1".to_owned(),
        ]
    }

    /// Makes the certificates in a PEM file the system's authorities, from the daemon's next start.
    pub fn trusts(&self, file: &Path) {
        lock(&self.environment).push(format!("SSL_CERT_FILE={}", file.display()));
    }

    /// From its next start, the daemon takes a silent node for down after 8 seconds, as a
    /// release build always does. That is the default only in the soak.
    pub fn use_real_timers(&self) {
        *lock(&self.has_real_timers) = true;
    }

    /// Gives the daemon short timers in the soak too.
    pub fn shorten_timers(&self) {
        *lock(&self.has_real_timers) = false;
    }

    /// Starts the daemon and waits until it responds.
    #[track_caller]
    pub fn start(&self) {
        self.start_with(&[]);
        self.wait_until_ready();
    }

    #[track_caller]
    pub fn wait_until_ready(&self) {
        eventually(&format!("the daemon of {} responds", self.name()), TIMEOUT, || {
            if let Some(child) = lock(&self.daemon).as_mut()
                && let Ok(Some(status)) = child.try_wait()
            {
                panic!("the daemon of {} ended: {status}", self.name());
            }
            let socket =
                format!("/proc/{}/root{}/weft.sock", self.holder(), self.run_dir().display());
            UnixStream::connect(socket).map_err(|error| error.to_string())?;
            self.weft(&["info"]).text()
        });
    }

    /// Starts a daemon that is killed at a failpoint (see `failpoint` of the runtime). Later starts
    /// are not affected. Returns when the daemon responds or has ended.
    pub fn start_dying_at(&self, point: &str) {
        *lock(&self.environment) = vec![format!("WEFT_FAILPOINT={point}")];
        self.start_with(&[]);
        lock(&self.environment).clear();
        eventually("the daemon responds or has ended", TIMEOUT, || {
            if self.has_died() { Ok(String::new()) } else { self.weft(&["info"]).text() }
        });
    }

    /// Starts a daemon that writes the names of the failpoints it passes to a file.
    pub fn start_listing(&self, file: &Path) {
        *lock(&self.environment) = vec![format!("WEFT_FAILPOINT_LIST={}", file.display())];
        self.start();
        lock(&self.environment).clear();
    }

    /// From its next start, the daemon waits at each `failpoint::hold` that has a file in `directory`.
    pub fn holds_at(&self, directory: &Path) {
        *lock(&self.environment) = vec![format!("WEFT_HOLDS={}", directory.display())];
    }

    pub fn has_died(&self) -> bool {
        let mut daemon = lock(&self.daemon);
        let died = daemon.as_mut().is_none_or(|child| !matches!(child.try_wait(), Ok(None)));
        if died {
            *daemon = None;
        }
        died
    }

    /// Starts the daemon with additional options, without waiting until it responds.
    pub fn start_with(&self, more: &[&str]) {
        assert!(lock(&self.daemon).is_none(), "the daemon of {} is already running", self.name());
        *lock(&self.daemon) = Some(self.spawn_daemon(&self.state_dir(), &self.run_dir(), more));
    }

    /// Sets the program for commands from now on, and for the daemon from its next start.
    pub fn runs(&self, program: &Path) {
        program.clone_into(&mut lock(&self.program));
    }

    /// Starts a separate daemon in this host's namespaces with these directories. The caller owns
    /// the process.
    pub fn spawn_daemon(&self, state: &Path, run: &Path, more: &[&str]) -> Child {
        let program = lock(&self.program).clone();
        let name = self.name();
        let text = |path: &Path| path.display().to_string();
        let (program, state, run) = (text(&program), text(state), text(run));
        let (clock, environment) = (self.with_clock(), lock(&self.environment).clone());
        let mut argv: Vec<&str> = clock.iter().map(String::as_str).collect();
        if !environment.is_empty() {
            argv.push("env");
            argv.extend(environment.iter().map(String::as_str));
        }
        argv.extend([
            program.as_str(),
            "daemon",
            "--state-dir",
            &state,
            "--run-dir",
            &run,
            "--node-name",
            &name,
            "--log-level",
            "debug",
        ]);
        argv.extend(more);
        let log = fs::OpenOptions::new().create(true).append(true).open(self.log());
        let log = log.expect("the log can be written");
        self.namespaces
            .command(&argv)
            .envs((!*lock(&self.has_real_timers)).then_some(("WEFT_SHORT_TIMERS", "1")))
            .stdout(log.try_clone().expect("the log can be shared"))
            .stderr(Stdio::from(log))
            .spawn()
            .expect("the daemon can be started")
    }

    pub fn kill9(&self) {
        let mut child = lock(&self.daemon).take().expect("the daemon is running");
        child.kill().expect("the daemon can be killed");
        child.wait().expect("the daemon is a child process");
    }

    /// Stops the daemon with SIGTERM and waits for its end.
    #[track_caller]
    pub fn stop(&self) {
        let mut child = lock(&self.daemon).take().expect("the daemon is running");
        kill(pid_of(&child), Signal::SIGTERM).expect("the daemon can be signalled");
        eventually("the daemon ends after SIGTERM", TIMEOUT, || match child.try_wait() {
            Ok(Some(status)) => Ok(status),
            other => Err(format!("{other:?}")),
        });
    }

    /// Pauses the daemon with SIGSTOP, or resumes it.
    pub fn freeze(&self, frozen: bool) {
        let daemon = lock(&self.daemon);
        let child = daemon.as_ref().expect("the daemon is running");
        let signal = if frozen { Signal::SIGSTOP } else { Signal::SIGCONT };
        kill(pid_of(child), signal).expect("the daemon can be signalled");
    }

    /// Kills the daemon with SIGKILL, starts it again and waits until it responds.
    #[track_caller]
    pub fn restart(&self) {
        self.kill9();
        self.start();
    }

    /// Returns the daemon's process ID.
    pub fn pid(&self) -> u32 {
        lock(&self.daemon).as_ref().expect("the daemon is running").id()
    }

    /// Runs `weft ARGS` on this host.
    pub fn weft(&self, args: &[&str]) -> Output {
        let program = lock(&self.program).display().to_string();
        let mut argv = vec![program.as_str()];
        argv.extend(args);
        let is_like_library = *lock(&self.program) == built("weft");
        let answer = match is_polling() && is_like_library {
            true => query::run(&self.run_dir().join("weft.sock"), args),
            false => None,
        };
        let mut output =
            answer.unwrap_or_else(|| self.namespaces.run(&argv, &[("WEFT_HOST", &self.uri())]));
        output.command = format!("{}# weft {}", self.name(), args.join(" "));
        output
    }

    /// Runs `weft LINE`, where no argument contains white space.
    pub fn cli(&self, line: &str) -> Output {
        self.weft(&Vec::from_iter(line.split_whitespace()))
    }

    /// Returns the arguments of `weft ARGS`, for [`Self::command`].
    pub fn weft_argv(&self, args: &[&str]) -> Vec<String> {
        let program = lock(&self.program).display().to_string();
        std::iter::once(program).chain(args.iter().map(|arg| (*arg).to_owned())).collect()
    }

    /// Sets the size of the packets that `eth0` takes and merges. The `ip` of Debian 12 cannot.
    pub fn set_gso_max(&self, bytes: u32) {
        self.run(&["python3", "-c", include_str!("gso_max.py"), &bytes.to_string()]).ok();
    }

    pub fn sh(&self, script: &str) -> Output {
        let mut output = self.namespaces.run(&["sh", "-ec", script], &[("WEFT_HOST", &self.uri())]);
        output.command = format!("{}# {script}", self.name());
        output
    }

    pub fn run(&self, argv: &[&str]) -> Output {
        self.namespaces.run(argv, &[])
    }

    pub fn command(&self, argv: &[&str]) -> std::process::Command {
        let mut command = self.namespaces.command(argv);
        command.env("WEFT_HOST", self.uri());
        command
    }

    /// Sets the content of the host's `/etc/resolv.conf`. Containers that already run follow only
    /// at the daemon's next poll.
    pub fn resolvers(&self, text: &str) {
        // The file is bind-mounted, so it must be changed in place.
        let path = self.dir.with_file_name(format!("{}.resolv.conf", self.name()));
        fs::write(path, text).expect("the lab's directory can be written");
    }

    /// Configures the host as if it used systemd-resolved with the upstream servers in `text`. The
    /// stub resolver itself does not run. Further calls change the servers.
    pub fn resolved(&self, text: &str) {
        self.resolvers("nameserver 127.0.0.53\noptions edns0 trust-ad\n");
        self.sh(&format!(
            "mountpoint -q /run || mount -t tmpfs none /run; mkdir -p /run/systemd/resolve; \
             printf '{}' >/run/systemd/resolve/new; \
             mv /run/systemd/resolve/new /run/systemd/resolve/resolv.conf",
            text.replace('\n', "\\n")
        ))
        .ok();
    }

    pub fn container_cgroups(&self) -> Vec<String> {
        let is_of_weft = |dir: &PathBuf| {
            let inside = self.cgroups.dirs().iter().find_map(|own| dir.strip_prefix(own).ok());
            inside.is_some_and(|inside| inside.to_string_lossy().contains("weft-"))
        };
        self.cgroups
            .below()
            .into_iter()
            .filter(is_of_weft)
            .map(|it| it.display().to_string())
            .collect()
    }

    /// Returns all processes of this host, including the one that holds its namespaces.
    pub fn processes(&self) -> Vec<i32> {
        self.cgroups.processes()
    }

    /// Returns the ID of the process that holds this host's namespaces.
    pub fn holder(&self) -> u32 {
        self.namespaces.pid()
    }

    /// Waits until `look` succeeds, with a timeout in seconds.
    #[track_caller]
    pub fn eventually<T>(
        &self,
        what: &str,
        seconds: u64,
        mut look: impl FnMut(&Self) -> Result<T, String>,
    ) -> T {
        eventually(what, Duration::from_secs(seconds), || look(self))
    }
}

fn pid_of(child: &Child) -> Pid {
    Pid::from_raw(child.id().cast_signed())
}

impl Drop for Host {
    fn drop(&mut self) {
        if let Some(mut child) = lock(&self.daemon).take() {
            let _ = child.kill();
            let _ = child.wait();
        }
    }
}

/// Ignores poisoning, so that a test that has failed still cleans up.
fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
