//! Network namespaces for tests, also for those of `weft-overlay`.
//!
//! Each namespace is held by a thread of the test. When the test ends, for whatever reason, the
//! threads end too and the kernel removes everything in them. Nothing leaves the machine.

use std::process::{Child, Command, Stdio};
use std::sync::mpsc;
use std::time::{Duration, Instant};

use nix::mount::{MsFlags, mount};
use nix::sched::{CloneFlags, unshare};

/// Longest wait for an event, on a busy machine.
pub const PATIENCE: Duration = Duration::from_secs(30);

type Job = Box<dyn FnOnce() + Send>;

/// A network namespace, and the thread in it.
pub struct Space {
    jobs: Option<mpsc::Sender<Job>>,
    thread: Option<std::thread::JoinHandle<()>>,
    pub path: String,
}

impl Space {
    pub fn new() -> Self {
        let (jobs, receiver) = mpsc::channel::<Job>();
        let (tell, told) = mpsc::channel();
        let thread = std::thread::spawn(move || {
            unshare(CloneFlags::CLONE_NEWNET | CloneFlags::CLONE_NEWNS).expect("root");
            // Mounts are private to the thread, and removed with it.
            let private = MsFlags::MS_REC | MsFlags::MS_PRIVATE;
            mount(None::<&str>, "/", None::<&str>, private, None::<&str>).unwrap();
            let (process, thread) = (std::process::id(), nix::unistd::gettid());
            tell.send(format!("/proc/{process}/task/{thread}/ns/net")).unwrap();
            receiver.into_iter().for_each(|job| job());
        });
        let path = told.recv().unwrap();
        let space = Self { jobs: Some(jobs), thread: Some(thread), path };
        space.sh("ip link set lo up");
        space
    }

    pub fn run<T: Send + 'static>(&self, work: impl FnOnce() -> T + Send + 'static) -> T {
        let (tell, told) = mpsc::channel();
        let job: Job = Box::new(move || drop(tell.send(work())));
        self.jobs.as_ref().unwrap().send(job).unwrap();
        told.recv().expect("the job panicked")
    }

    /// Starts a program in the namespace, and discards its standard output.
    pub fn spawn(&self, mut command: Command) -> Process {
        self.run(move || Process(command.stdout(Stdio::null()).spawn().unwrap()))
    }

    /// Runs a shell command in the namespace; returns its output if it succeeds.
    pub fn try_sh(&self, command: &str) -> Result<String, String> {
        let command = command.to_owned();
        self.run(move || {
            let output = Command::new("sh").arg("-ec").arg(&command).output().unwrap();
            let text = String::from_utf8_lossy(&output.stdout).into_owned();
            let errors = String::from_utf8_lossy(&output.stderr).into_owned();
            if output.status.success() {
                Ok(text)
            } else {
                Err(format!("{command}: {text}{errors}"))
            }
        })
    }

    pub fn sh(&self, command: &str) -> String {
        self.try_sh(command).unwrap()
    }

    /// Returns whether `target` answers a single packet; for tests that expect no answer.
    pub fn pings(&self, target: &str) -> bool {
        self.try_sh(&format!("busybox ping -c1 -W1 {target}")).is_ok()
    }
}

impl Drop for Space {
    fn drop(&mut self) {
        self.jobs = None;
        let _ = self.thread.take().map(std::thread::JoinHandle::join);
    }
}

/// A program that is killed when this value is dropped.
pub struct Process(pub Child);

impl Drop for Process {
    fn drop(&mut self) {
        let killed = self.0.kill().and_then(|()| self.0.wait());
        assert!(killed.is_ok() || std::thread::panicking(), "{killed:?}");
    }
}

pub fn wait_until(what: &str, mut is: impl FnMut() -> bool) {
    let end = Instant::now() + PATIENCE;
    while !is() {
        assert!(Instant::now() < end, "timed out waiting until {what}");
        std::thread::sleep(Duration::from_millis(10));
    }
}
