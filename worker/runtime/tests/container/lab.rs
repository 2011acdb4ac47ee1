//! Test environment for containers.

use std::fs;
use std::future::Future;
use std::io::{BufRead, BufReader};
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use nix::mount::{MntFlags, umount2};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use weft_worker_runtime::{
    Access, ContainerConfig, ContainerId, Embedded, EmbeddedConfig, Error, ExecConfig, ExecIo,
    Exit, Image, LogQuery, Missing, Mount, OutputStream, Runtime, Terminal,
};

pub const PATIENCE: Duration = Duration::from_secs(20);
const BUSYBOX: &str = "/bin/busybox";
const APPLETS: &[&str] = &[
    "sh", "cat", "echo", "sleep", "true", "false", "ls", "mount", "unshare", "mkdir", "grep",
    "hostname", "id", "kill", "mknod", "dd", "head", "yes", "touch", "pwd", "env", "readlink",
    "stty", "tty", "ps", "stat", "tail", "ifconfig", "rm", "chroot", "test", "wc", "seq", "nc",
];

pub struct Lab {
    pub dir: tempfile::TempDir,
    pub embedded: Embedded,
    tag: String,
}

impl Lab {
    /// Creates an environment. `name` makes the container IDs of the test unique.
    pub fn new(name: &str) -> Self {
        let dir = tempfile::tempdir().expect("tempdir");
        make_rootfs(&dir.path().join("rootfs"));
        let embedded = open(&dir.path().join("run"), &dir.path().join("state"));
        Self { embedded, tag: format!("t-{name}-{}", std::process::id()), dir }
    }

    /// Runs a test in a new environment.
    pub fn test(name: &str, test: impl AsyncFnOnce(&Self)) {
        let lab = Self::new(name);
        block_on(test(&lab));
    }

    pub fn rootfs(&self) -> PathBuf {
        self.dir.path().join("rootfs")
    }

    pub fn run_dir(&self) -> PathBuf {
        self.dir.path().join("run")
    }

    pub fn state_dir(&self) -> PathBuf {
        self.dir.path().join("state")
    }

    /// Opens a second runtime on the same directories.
    pub fn reopen(&self) -> Embedded {
        open(&self.run_dir(), &self.state_dir())
    }

    pub fn id(&self, suffix: &str) -> ContainerId {
        ContainerId::new(format!("{}-{suffix}", self.tag)).expect("id")
    }

    pub fn config(&self, suffix: &str, args: &[&str]) -> ContainerConfig {
        let args = args.iter().map(|a| (*a).to_owned()).collect();
        ContainerConfig::new(self.id(suffix), Image::Rootfs(self.rootfs()), args)
    }

    pub fn shell(&self, suffix: &str, script: &str) -> ContainerConfig {
        self.config(suffix, &["sh", "-c", script])
    }

    pub async fn created(&self, config: ContainerConfig) -> ContainerId {
        let id = config.id.clone();
        self.embedded.create(config).await.expect("create");
        id
    }

    pub async fn started(&self, config: ContainerConfig) -> (ContainerId, i32) {
        let id = self.created(config).await;
        let pid = self.embedded.start(&id).await.expect("start");
        (id, pid)
    }

    pub async fn sleeper(&self) -> (ContainerId, i32) {
        self.started(self.config("a", &["sleep", "1000"])).await
    }

    /// Starts a container and waits for its end; returns exit, stdout and stderr.
    pub async fn finish(&self, id: &ContainerId) -> (Exit, String, String) {
        self.embedded.start(id).await.expect("start");
        let exit = self.embedded.wait(id).await.expect("wait");
        let (out, err) = self.output(id).await;
        (exit, out, err)
    }

    pub async fn run(&self, config: ContainerConfig) -> (Exit, String, String) {
        self.finish(&self.created(config).await).await
    }

    /// Runs a script in a container, and returns its stdout.
    pub async fn exec_shell(
        &self,
        id: &ContainerId,
        user: &str,
        script: &str,
    ) -> Result<String, Error> {
        let config = ExecConfig { user: user.into(), ..command(&["sh", "-c", script]) };
        let mut session = self.embedded.exec(id, config).await?;
        let ExecIo::Pipes { stdout, .. } = &mut session.io else { panic!("a terminal") };
        let mut text = String::new();
        tokio::io::AsyncReadExt::read_to_string(stdout, &mut text).await.expect("read");
        session.wait().await.expect("wait");
        Ok(text)
    }

    /// Lets a daemon in a process of its own take container `a` through `step`, and kills it.
    pub fn crash_daemon_after(&self, step: &str, script: &str) {
        let mut child = Command::new(helper())
            .args([self.run_dir(), self.state_dir(), self.rootfs()])
            .args([self.id("a").as_str(), step, "sh", "-c", script])
            .stdout(Stdio::piped())
            .spawn()
            .expect("spawn");
        let mut line = String::new();
        let read = BufReader::new(child.stdout.take().expect("piped")).read_line(&mut line);
        child.kill().expect("kill");
        child.wait().expect("wait");
        assert_eq!(line, "done\n", "{read:?}");
    }

    pub async fn output(&self, id: &ContainerId) -> (String, String) {
        self.read_log(id, LogQuery::default()).await
    }

    pub async fn read_log(&self, id: &ContainerId, query: LogQuery) -> (String, String) {
        let mut stream = self.embedded.logs(id, query).await.expect("logs");
        let (mut out, mut err) = (String::new(), String::new());
        while let Some(record) = stream.next().await {
            let record = record.expect("record");
            let text = String::from_utf8_lossy(&record.data).into_owned();
            match record.stream {
                OutputStream::Stdout => out.push_str(&text),
                OutputStream::Stderr => err.push_str(&text),
            }
        }
        (out, err)
    }

    /// Checks that no process, mount, cgroup or file is left.
    pub fn assert_nothing_left(&self) {
        for root in [self.run_dir(), self.state_dir()] {
            let left: Vec<_> = fs::read_dir(root.join("containers")).expect("dir").collect();
            assert!(left.is_empty(), "{left:?}");
        }
        let mounts = fs::read_to_string("/proc/self/mountinfo").expect("mountinfo");
        assert!(!mounts.contains(&*self.dir.path().to_string_lossy()), "{mounts}");
        assert_eq!(self.processes(), Vec::<i32>::new());
        assert_eq!(self.cgroups(), Vec::<PathBuf>::new());
    }

    /// Returns the processes with this test's directories on their command line.
    pub fn processes(&self) -> Vec<i32> {
        let needle = self.dir.path().to_string_lossy().into_owned();
        let mut found = Vec::new();
        for entry in fs::read_dir("/proc").expect("proc").flatten() {
            let Ok(pid) = entry.file_name().to_string_lossy().parse::<i32>() else { continue };
            let line = fs::read(entry.path().join("cmdline")).unwrap_or_default();
            if pid != std::process::id() as i32 && String::from_utf8_lossy(&line).contains(&needle)
            {
                found.push(pid);
            }
        }
        found
    }

    /// Returns the cgroups named after this test's containers.
    pub fn cgroups(&self) -> Vec<PathBuf> {
        let mut found = Vec::new();
        let mut todo = vec![PathBuf::from("/sys/fs/cgroup")];
        while let Some(dir) = todo.pop() {
            for entry in fs::read_dir(&dir).into_iter().flatten().flatten() {
                if !entry.file_type().is_ok_and(|t| t.is_dir()) {
                    continue;
                }
                if entry.file_name().to_string_lossy().contains(&self.tag) {
                    found.push(entry.path());
                }
                todo.push(entry.path());
            }
        }
        found
    }
}

impl Drop for Lab {
    fn drop(&mut self) {
        let embedded = self.embedded.clone();
        // A test may already be inside a runtime, so this one gets its own thread.
        let cleaner = std::thread::spawn(move || {
            let runtime =
                tokio::runtime::Builder::new_current_thread().enable_all().build().expect("rt");
            runtime.block_on(async {
                for found in embedded.list().await.unwrap_or_default() {
                    if let Err(error) = embedded.remove(&found.id).await {
                        eprintln!("cleaning {}: {error}", found.id);
                    }
                }
            });
        });
        let _ = cleaner.join();
    }
}

pub fn helper() -> PathBuf {
    crate::HELPER.into()
}

fn open(run: &Path, state: &Path) -> Embedded {
    let config = EmbeddedConfig { helper: helper(), ..EmbeddedConfig::new(run, state) };
    Embedded::new(config).expect("embedded")
}

pub fn make_rootfs(root: &Path) {
    for dir in ["bin", "etc", "tmp", "root"] {
        fs::create_dir_all(root.join(dir)).expect("mkdir");
    }
    fs::copy(BUSYBOX, root.join("bin/busybox")).expect("busybox-static is installed");
    for applet in APPLETS {
        symlink("busybox", root.join("bin").join(applet)).expect("symlink");
    }
}

/// Runs the future of a test in a multi-threaded runtime with a timeout.
pub fn block_on(work: impl Future<Output = ()>) {
    let runtime = tokio::runtime::Runtime::new().expect("runtime");
    runtime.block_on(async {
        tokio::time::timeout(PATIENCE, work).await.expect("the test hung");
    });
}

pub async fn eventually(what: &str, mut holds: impl FnMut() -> bool) {
    let deadline = Instant::now() + PATIENCE;
    while !holds() {
        assert!(Instant::now() < deadline, "never: {what}");
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}

pub fn command(args: &[&str]) -> ExecConfig {
    ExecConfig {
        args: args.iter().map(|a| (*a).to_owned()).collect(),
        env: Vec::new(),
        cwd: None,
        terminal: Terminal::No,
        stdin: true,
        user: String::new(),
        privileged: false,
        supervised: false,
    }
}

pub fn bind(source: impl AsRef<Path>, target: &str, access: Access, missing: Missing) -> Mount {
    let (source, target) = (source.as_ref().display().to_string(), target.to_owned());
    Mount::Bind {
        source,
        target,
        access,
        missing,
        propagation: Default::default(),
        sharing: Default::default(),
    }
}

pub fn tmpfs(target: &str) -> Mount {
    Mount::Tmpfs { target: target.into(), size: None, mode: None, options: Vec::new() }
}

/// A mount that is removed when dropped.
pub struct Mounted(pub PathBuf);

impl Drop for Mounted {
    fn drop(&mut self) {
        umount2(&self.0, MntFlags::MNT_DETACH).expect("umount");
    }
}

pub fn kill_9(pid: i32) {
    kill(Pid::from_raw(pid), Signal::SIGKILL).expect("kill");
}
