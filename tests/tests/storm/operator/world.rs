//! The hosts of one script, the operator's notes, and the ways to look at the cluster.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs::{self, File},
    ops::RangeInclusive,
    path::PathBuf,
    process::Command,
    time::Instant,
};

use weft_tests::{ARCHITECTURE, Host, Lab, Output, Registry};

use super::{
    Failure, Judged, Run,
    faults::Harm,
    guards::Guards,
    intent::Intent,
    keys::Credentials,
    records::{Records, Witness},
    stack::{IMAGE, Stack},
    typing::Typed,
    unlocking::UnlockKey,
    visitor::PAGE,
};

/// Environment variable that names another program to test.
pub const PROGRAM: &str = "WEFT_PROGRAM";
pub const HOSTS: RangeInclusive<usize> = 1..=3;
/// Time after which the operator gives up on a command of its own.
pub const ASK_SECONDS: u32 = 40;

pub struct World {
    registry: Registry,
    pub receiver: weft_tests::Webhook,
    /// A host outside of the cluster, for CI and for logins.
    pub laptop: Host,
    pub lab: Lab,
    pub run: Run,
    pub intent: Intent,
    pub guards: Guards,
    pub stack: Stack,
    pub witness: Witness,
    /// The faults that are in force, with their hosts.
    pub harms: BTreeSet<(usize, Harm)>,
    /// No fault has happened since the cluster last settled.
    pub is_calm: bool,
    pub credentials: Credentials,
    /// The commands that are running.
    pub typed: Vec<Typed>,
    /// The archives that are yet to be tried, with their volumes and the records that they must have.
    pub archives: BTreeMap<String, (String, Records)>,
    /// The host that wrote the backup of the cluster.
    pub backed_up_on: Option<usize>,
    pub has_new_root: bool,
    /// All unlock keys that were printed.
    pub keys: Vec<UnlockKey>,
    name: String,
    start: Instant,
}

/// A line of `node ls`.
#[derive(Debug)]
pub struct Node {
    pub id: String,
    pub host: usize,
    pub status: String,
    pub availability: String,
    /// Empty for a worker.
    pub manager_status: String,
}

impl World {
    /// Creates the hosts, without starting their daemons.
    pub fn new(name: &str, run: Run) -> Self {
        let lab = Lab::new(name, HOSTS.count());
        lab.add_vpn();
        lab.add_program(env!("CARGO_BIN_EXE_weft-lab-ledger"), "ledger");
        for host in lab.hosts() {
            host.add_disk();
            host.shorten_timers();
            host.clock("+0");
        }
        let witness = lab.dir().join("witness");
        let world = Self {
            registry: lab.registry(5000),
            stack: Stack::new(lab.image(), witness.display().to_string()),
            witness: Witness::new(&witness),
            receiver: weft_tests::Webhook::new(lab.outside_pid()),
            laptop: lab.more_hosts(100, 1).remove(0),
            lab,
            run,
            intent: Intent::new(),
            guards: Guards::default(),
            name: name.to_owned(),
            harms: BTreeSet::new(),
            is_calm: true,
            credentials: Credentials::default(),
            typed: Vec::new(),
            archives: BTreeMap::new(),
            backed_up_on: None,
            has_new_root: false,
            keys: Vec::new(),
            start: Instant::now(),
        };
        let image = world.lab.random_image(IMAGE, ARCHITECTURE, 0);
        fs::rename(image, world.lab.dir().join("image.tar")).expect("the image was written");
        world.write("stack.yml", &world.stack.file());
        world.write("input", "");
        world.write("password", "first");
        for page in ["/index.html", "/admin/index.html", PAGE] {
            world.write(&format!("site{page}"), "shop");
        }
        world.write_blog();
        world.prepare_logins();
        HOSTS.for_each(|n| world.add_second_address(n));
        world
    }

    /// Puts a managed plugin into the registry, and returns its name.
    pub fn plugin(&self) -> String {
        let (root, program) =
            (self.lab.dir().join("rootfs"), env!("CARGO_BIN_EXE_weft-lab-plugin"));
        let config = serde_json::json!({
            "interface": { "types": ["docker.volumedriver/1.0"], "socket": "empty.sock" },
            "entrypoint": ["/plugin"],
            "env": [{ "name": "LEVEL", "settable": ["value"], "value": "0" }],
        });
        // The ledger needs the same libraries.
        let files = format!("cp {program} plugin; cp -a {}/lib* .", root.display());
        self.lab.push_plugin(&self.registry, "plugin:1", &files, &config)
    }

    /// Ends the script for a fault after which the cluster still works.
    pub fn convict(&self, failure: Failure) -> Judged {
        self.log(&format!("  {failure}"));
        Err(failure)
    }

    /// Prints a line of the time line.
    pub fn log(&self, text: &str) {
        let text = text.trim_end().replace('\n', "\n           ");
        println!("{} {:7.1}  {text}", self.name, self.start.elapsed().as_secs_f32());
    }

    /// Writes a file in the directory of all commands. They read `input` as their standard input.
    pub fn write(&self, file: &str, text: &str) {
        let path = self.lab.dir().join(file);
        let made = fs::create_dir_all(path.parent().expect("it is in the lab's directory"));
        made.and_then(|()| fs::write(path, text)).expect("the lab's directory can be written");
    }

    /// Returns `weft LINE` on host `n`, which is killed after some seconds.
    pub fn command(&self, n: usize, line: &str, seconds: u32) -> Command {
        self.command_on(self.lab.host(n), line, seconds)
    }

    pub fn command_on(&self, host: &Host, line: &str, seconds: u32) -> Command {
        let dir = self.lab.dir();
        let prefix = format!("env -C {0} HOME={0} timeout -s KILL {seconds}", dir.display());
        let weft = host.weft_argv(&Vec::from_iter(line.split_whitespace()));
        let argv = Vec::from_iter(prefix.split(' ').chain(weft.iter().map(String::as_str)));
        let mut command = host.command(&argv);
        command.env_remove("DOCKER_CONFIG").env_remove("XDG_CONFIG_HOME");
        command.stdin(File::open(dir.join("input")).expect("the file was written"));
        command
    }

    /// Runs a command that is not part of the script, and that therefore excuses no loss.
    pub fn ask(&self, n: usize, line: &str) -> Output {
        Output::of(&mut self.command(n, line, ASK_SECONDS), &[&format!("on n{n} weft {line}")])
    }

    /// Like [`Self::ask`], for the time line. Returns whether the command succeeded.
    pub fn order(&self, n: usize, line: &str) -> bool {
        let output = self.ask(n, line);
        self.log(&format!("  {output}"));
        if output.code == 0 {
            self.run.note_success(line);
        }
        output.code == 0
    }

    /// Returns whether the daemon of a host can answer.
    pub fn is_awake(&self, n: usize) -> bool {
        !self.lab.host(n).has_died() && !self.harms.contains(&(n, Harm::Stalled))
    }

    pub fn has_store(&self, n: usize) -> bool {
        self.lab.host(n).disk().join("raft/identity").exists()
    }

    /// Returns a manager that has a quorum, and its list of nodes.
    pub fn nodes(&self) -> Result<(usize, Vec<Node>), String> {
        let list = "node ls --no-trunc --format {{.ID}},{{.Hostname}},{{.Status}},{{.Availability}},{{.ManagerStatus}}";
        let node = |line: &str| {
            let [id, name, status, availability, manager_status] =
                Vec::from_iter(line.split(',').map(str::to_owned)).try_into().expect("five fields");
            Node { id, host: number(&name), status, availability, manager_status }
        };
        let mut errors = "no manager lists the nodes\n".to_owned();
        for n in HOSTS.filter(|n| self.is_awake(*n) && self.has_store(*n)) {
            match self.ask(n, list).text() {
                Ok(text) => return Ok((n, text.lines().map(node).collect())),
                Err(error) => errors += &error,
            }
        }
        Err(errors)
    }

    /// Returns the arguments with which a host joins.
    pub fn invitation(&self, manager: usize, role: &str) -> Option<String> {
        let token = self.ask(manager, &format!("cluster join-token -q {role}")).text().ok()?;
        Some(format!("--advertise-addr vpn0 --token {token} 10.98.0.{manager}:2377"))
    }

    /// Returns the processes of the ledgers that have a volume, on all hosts.
    pub fn ledgers(&self, volume: &str) -> Vec<i32> {
        self.processes(&format!("ledger\0{volume}\0"))
    }

    pub fn web_servers(&self) -> Vec<i32> {
        self.processes("httpd\0")
    }

    pub fn processes(&self, first_words: &str) -> Vec<i32> {
        let matches = |pid: &i32| {
            fs::read_to_string(format!("/proc/{pid}/cmdline"))
                .is_ok_and(|line| line.starts_with(first_words))
        };
        self.lab.hosts().flat_map(|host| host.processes()).filter(matches).collect()
    }

    /// Reads the file of a ledger in all volumes, on all hosts, whose names begin with `prefix`.
    pub fn copies(&self, prefix: &str, ledger: &str) -> Vec<Records> {
        let lists = self.lab.hosts().filter_map(|host| host.disk().join("volumes").read_dir().ok());
        let all = lists.flatten().flatten();
        let named = all.filter(|it| it.file_name().to_string_lossy().starts_with(prefix));
        named.map(|it| Records::read(&it.path().join("_data").join(ledger))).collect()
    }

    /// Returns the hosts whose disks have the volume with all acknowledged records.
    pub fn keepers(&self, volume: &str) -> Vec<usize> {
        let is_whole = |dir: PathBuf| {
            let (account, copy) = (self.witness.accounts.get(volume), dir.join(volume));
            dir.exists() && account.is_none_or(|it| it.owed.missing_in(&Records::read(&copy)) == 0)
        };
        let dir = format!("volumes/{volume}/_data");
        HOSTS.filter(|n| is_whole(self.lab.host(*n).disk().join(&dir))).collect()
    }
}

/// Returns the name of the service that a process belongs to.
pub fn service_of(pid: i32) -> Option<String> {
    let variables = fs::read_to_string(format!("/proc/{pid}/environ")).ok()?;
    variables.split('\0').find_map(|variable| variable.strip_prefix("SERVICE=")).map(str::to_owned)
}

/// Returns the number of a host such as `n2`.
pub fn number(name: &str) -> usize {
    name.trim_start_matches('n').parse().unwrap_or_else(|_| panic!("no such host: {name}"))
}
