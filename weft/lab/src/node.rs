//! One node of a lab: its start, its two ways to stop, and commands inside it.

pub(crate) mod cards;
mod machine;

use std::{
    ffi::OsString,
    fs::{self, File},
    hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher},
    io::{self, ErrorKind},
    os::unix::{fs::symlink, net::UnixStream},
    path::{Path, PathBuf},
    process::{Child, Command},
    time::Duration,
};

use nix::sys::signal::Signal;

use crate::{
    cgroups::{Cgroups, signal},
    error::{About as _, Error, Result},
    lab::Lab,
    mounts::Mount,
    namespaces::{Namespaces, Setup},
    plan::{Ip, NodePlan},
    process::{self, wait_for},
    vm,
};

/// The run directory as the node sees it. It keeps the paths of the daemon's sockets short.
const RUN_DIR: &str = "/run/weft";
const SOCKET: &str = "weft.sock";
/// Longest path of a Unix socket, in bytes.
const SOCKET_PATH_MAX: usize = 107;
/// Directories through which a daemon would find the machine's own Weft, firewall, switches and
/// plugins.
const HIDDEN: [&str; 5] =
    ["/run", "/etc/weft", "/var/lib/weft", "/etc/docker/plugins", "/usr/lib/docker/plugins"];
const START_TIMEOUT: Duration = Duration::from_secs(120);
/// Time for the daemon to stop.
const STOP_TIMEOUT: Duration = Duration::from_secs(30);
/// Time for all other processes, before they are killed.
const GRACE: Duration = Duration::from_secs(3);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum State {
    Running,
    /// The node is on, but its daemon has ended.
    Failed,
    Stopped,
}

impl State {
    pub fn name(self) -> &'static str {
        match self {
            Self::Running => "running",
            Self::Failed => "failed",
            Self::Stopped => "stopped",
        }
    }
}

#[derive(Debug)]
pub struct Node<'a> {
    pub plan: &'a NodePlan,
    lab: &'a Lab,
    dir: PathBuf,
    /// Parent of the cgroups `host` and `daemon`: a daemon cannot give its containers the controllers
    /// of version 2 while other processes share its cgroup.
    cgroups: Cgroups,
}

impl Lab {
    pub fn nodes(&self) -> impl Iterator<Item = Node<'_>> {
        self.plan.nodes.iter().map(|plan| Node {
            plan,
            lab: self,
            dir: self.dir().join("nodes").join(&plan.name),
            cgroups: self.cgroups.child(&format!("node-{}", plan.name)),
        })
    }

    pub fn node(&self, name: &str) -> Result<Node<'_>> {
        let found = self.nodes().find(|node| node.plan.name == name);
        found.ok_or_else(|| self.unknown("node", name, self.node_names()))
    }

    /// Returns the first manager, or without a cluster the first node.
    pub fn entry(&self) -> Result<Node<'_>> {
        let first = self.plan.founder().or(self.plan.nodes.first());
        self.node(first.map_or("", |node| &node.name))
    }

    /// Runs `work` for these nodes at the same time, if all of them exist.
    pub fn each(&self, names: &[String], work: impl Fn(Node<'_>) -> Result + Sync) -> Result {
        names.iter().try_for_each(|name| self.node(name).map(drop))?;
        process::each(self.nodes().filter(|node| names.contains(&node.plan.name)), work)
    }
}

impl Node<'_> {
    pub fn state(&self) -> State {
        if let Some(vm) = &self.plan.vm {
            return self.state_of_vm(vm);
        }
        match (self.namespaces(), self.daemon_pid()) {
            (Some(_), Some(_)) => State::Running,
            (Some(_), None) => State::Failed,
            (None, _) => State::Stopped,
        }
    }

    /// Returns the daemon's address for clients on the machine.
    pub fn uri(&self) -> String {
        format!("unix://{}", self.socket().display())
    }

    /// Returns the daemon's log, or the console of a VM, with all starts.
    pub fn log(&self) -> PathBuf {
        self.dir.join("log")
    }

    /// Sets the program for the node's next start.
    pub fn set_program(&self, program: &Path) -> Result {
        let link = self.program();
        fs::create_dir_all(self.dir.join("bin"))
            .and_then(|()| absent(fs::remove_file(&link)))
            .and_then(|()| symlink(program, &link))
            .about(link.display())
    }

    /// Boots a node that is not running, and waits until its daemon listens.
    pub fn start(&self) -> Result {
        if self.state() == State::Running {
            return Ok(());
        }
        self.power_off()?;
        if let Some(vm) = &self.plan.vm {
            return self.boot(vm);
        }
        let setup = self.setup().about(self.dir.display())?;
        let host = self.cgroups.clone().create()?.child("host");
        let namespaces = Namespaces::keep(&self.lab.helper, host, &setup, &self.holder_file())?;
        self.connect(namespaces.pid())?;
        let mut daemon =
            namespaces.detached(&self.cgroups.child("daemon").create()?, &self.daemon());
        let earlier = fs::metadata(self.log()).map_or(0, |log| log.len());
        let child = self.spawn(&mut daemon).about(self.what())?;
        self.wait_for_daemon(child, earlier as usize)
    }

    /// Shuts the node down as a service manager would: the daemon first, then all other processes.
    pub fn stop(&self) -> Result {
        if let Some(pid) = self.daemon_pid() {
            signal(&[pid.cast_signed()], Signal::SIGTERM);
            let limit = if self.plan.vm.is_some() { vm::STOP_TIMEOUT } else { STOP_TIMEOUT };
            wait_for(limit, || self.daemon_pid().is_none());
        }
        let holder = self.namespaces().map(|namespaces| namespaces.pid().cast_signed());
        let others = || {
            Vec::from_iter(self.cgroups.processes().into_iter().filter(|pid| Some(*pid) != holder))
        };
        signal(&others(), Signal::SIGTERM);
        wait_for(GRACE, || others().is_empty());
        self.power_off()
    }

    /// Ends all processes at once. Only the state directory stays.
    pub fn power_off(&self) -> Result {
        // Without the link, the kernel cannot tell the peers that their connections have ended.
        for (site, _) in self.plan.cards() {
            self.lab.lan(site)?.network()?.remove_link(&self.plan.link())?;
        }
        self.cgroups.remove()?;
        absent(fs::remove_dir_all(self.run_dir())).about(self.run_dir().display())
    }

    /// Returns a command that runs on the node, where `weft` is the node's program and daemon.
    pub fn command(&self, argv: &[OsString]) -> Result<Command> {
        let (name, lab) = (&self.plan.name, &self.lab.name);
        let stopped = || {
            Error::new(self.what(), "it is stopped")
                .hint(format!("weft lab start --name {lab} {name}"))
        };
        if self.plan.vm.is_some() {
            return self.command_in_vm(argv).ok_or_else(stopped);
        }
        let dir = std::env::current_dir().unwrap_or_else(|_| "/".into());
        let mut command = self.namespaces().ok_or_else(stopped)?.command(&dir, argv);
        let mut path = OsString::from(format!("{RUN_DIR}-bin:"));
        path.push(
            std::env::var_os("PATH").unwrap_or_else(|| "/usr/sbin:/usr/bin:/sbin:/bin".into()),
        );
        command.env("PATH", path).env("WEFT_HOST", format!("unix://{RUN_DIR}/{SOCKET}"));
        self.lab.name_in(&mut command);
        Ok(command)
    }

    /// Returns a command of the client on the machine, which is connected to the node's daemon.
    pub(crate) fn client(&self) -> Command {
        let mut command = Command::new(self.lab.helper.path());
        command.args(["--host", &self.uri()]).env_remove("WEFT_KEY");
        command
    }

    /// Runs a command of the client, and returns its output.
    pub(crate) fn weft(&self, arguments: &[&str]) -> Result<String> {
        process::output(&self.what(), self.client().args(arguments))
    }

    /// Returns the daemon's command line.
    fn daemon(&self) -> Vec<OsString> {
        let mut argv = vec![self.program().into(), "daemon".into(), "--state-dir".into()];
        argv.push(self.dir.join("state").into());
        let run_dir = self.unique_run_dir();
        let flags = ["--run-dir", &run_dir, "--node-name", &self.plan.name].map(OsString::from);
        argv.extend(flags.into_iter().chain(self.plan.daemon.iter().map(OsString::from)));
        argv
    }

    /// Returns a second name of [`RUN_DIR`]. Nodes see the processes and cgroups of the whole
    /// machine, and a daemon recognises its own by the name of its run directory.
    fn unique_run_dir(&self) -> String {
        let hash = BuildHasherDefault::<DefaultHasher>::default().hash_one(&self.dir);
        format!("{RUN_DIR}-{:012x}", hash >> 16)
    }

    fn spawn(&self, daemon: &mut Command) -> io::Result<Child> {
        let log = File::options().create(true).append(true).open(self.log())?;
        let child = daemon.stdout(log.try_clone()?).stderr(log).spawn()?;
        fs::write(self.dir.join("daemon.pid"), child.id().to_string())?;
        Ok(child)
    }

    /// `earlier` is the length of the log before this start.
    fn wait_for_daemon(&self, mut daemon: Child, earlier: usize) -> Result {
        let socket = self.socket();
        let mut has_ended = || !matches!(daemon.try_wait(), Ok(None));
        let is_decided =
            wait_for(START_TIMEOUT, || has_ended() || UnixStream::connect(&socket).is_ok());
        if is_decided && self.weft(&["version"]).is_ok() {
            return Ok(());
        }
        let log = fs::read(self.log()).unwrap_or_default();
        let mut error =
            self.failed_start(&String::from_utf8_lossy(log.get(earlier..).unwrap_or(&[])));
        let program = fs::read_link(self.program()).unwrap_or_default();
        error
            .hint
            .get_or_insert(format!("check its settings and its program, {}", program.display()));
        Err(error)
    }

    /// Returns the error at the end of the daemon's log.
    fn failed_start(&self, log: &str) -> Error {
        let mut lines = log.lines().rev().peekable();
        let hint = lines.next_if(|line| line.starts_with("hint: ")).map(|it| it[6..].to_owned());
        let last = lines.next().unwrap_or("it wrote no log").trim_start_matches("error: ");
        Error { hint, ..Error::new(self.what(), format!("the daemon did not start: {last}")) }
    }

    /// Writes the node's own files of /etc, and returns its view of the machine.
    fn setup(&self) -> io::Result<Setup> {
        let name = &self.plan.name;
        fs::create_dir_all(self.run_dir())?;
        fs::create_dir_all(self.dir.join("etc"))?;
        let files = [
            ("hostname", format!("{name}\n")),
            ("hosts", self.hosts()),
            ("machine-id", format!("{:032x}\n", self.plan.number)),
            (
                "resolv.conf",
                self.name_server()
                    .map(|server| format!("nameserver {server}\n"))
                    .unwrap_or_default(),
            ),
        ];
        let bind = |from: &Path, to: &Path| Mount::Bind { from: from.into(), to: to.into() };
        let mut mounts = vec![Mount::Links];
        mounts.extend(HIDDEN.map(|dir| Mount::Empty(dir.into())));
        mounts.push(bind(self.lab.dir(), self.lab.dir()));
        mounts.push(bind(&self.run_dir(), Path::new(RUN_DIR)));
        mounts.push(bind(&self.run_dir(), Path::new(&self.unique_run_dir())));
        mounts.push(bind(&self.dir.join("bin"), Path::new(&format!("{RUN_DIR}-bin"))));
        for (file, text) in files {
            let own = self.dir.join("etc").join(file);
            fs::write(&own, text)?;
            mounts.push(bind(&own, &Path::new("/etc").join(file)));
        }
        Ok(Setup { hostname: Some(name.clone()), mounts, dir: None })
    }

    fn name_server(&self) -> Option<std::net::Ipv4Addr> {
        (self.lab.plan.internet && self.plan.ip != Ip::V6).then_some(crate::internet::NAME_SERVER)
    }

    /// Returns the text of the node's /etc/hosts.
    fn hosts(&self) -> String {
        let plan = &self.lab.plan;
        let line = |to: &NodePlan| match plan.ipv6_of(to) {
            Some(v6) if [self.plan.ip, to.ip].contains(&Ip::V6) => format!("{v6} {}\n", to.name),
            Some(v6) if self.plan.ip == Ip::Dual => {
                format!("{} {1}\n{v6} {1}\n", to.address, to.name)
            }
            _ => format!("{} {}\n", plan.address_between(self.plan, to), to.name),
        };
        let hosts = String::from_iter(plan.nodes.iter().map(line));
        format!("127.0.0.1 localhost\n::1 localhost\n{hosts}")
    }

    fn socket(&self) -> PathBuf {
        let path = self.run_dir().join(SOCKET);
        if path.as_os_str().len() <= SOCKET_PATH_MAX {
            return path;
        }
        // The switch's holder lives as long as the lab, and works in its directory.
        match (self.lab.switch(), path.strip_prefix(self.lab.dir())) {
            (Ok(switch), Ok(inside)) => {
                Path::new(&format!("/proc/{}/cwd", switch.pid)).join(inside)
            }
            _ => path,
        }
    }

    fn namespaces(&self) -> Option<Namespaces> {
        Namespaces::find(&self.lab.helper, self.cgroups.child("host"), &self.holder_file())
    }

    fn daemon_pid(&self) -> Option<u32> {
        self.cgroups.child("daemon").process_of(&self.dir.join("daemon.pid"))
    }

    fn holder_file(&self) -> PathBuf {
        self.dir.join("holder.pid")
    }

    fn run_dir(&self) -> PathBuf {
        self.dir.join("run")
    }

    /// Returns the symbolic link to the node's program.
    fn program(&self) -> PathBuf {
        self.dir.join("bin/weft")
    }

    fn what(&self) -> String {
        format!("node {}", self.plan.name)
    }
}

/// Accepts that the subject of a removal did not exist.
fn absent(removal: io::Result<()>) -> io::Result<()> {
    removal.or_else(|error| if error.kind() == ErrorKind::NotFound { Ok(()) } else { Err(error) })
}
