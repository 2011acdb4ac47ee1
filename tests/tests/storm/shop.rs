//! The shop on its cluster: images, deployments, and what the commands say about it.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    os::unix::fs::PermissionsExt as _,
    path::PathBuf,
};

use weft_tests::{Host, Lab, Output, Registry};

use crate::events::Fault;

pub const HOSTS: usize = 3;
pub const VOLUME: &str = "shop_data";
pub const FILES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/storm/shop");

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Service {
    Proxy,
    App,
    Db,
    Cache,
}

impl Service {
    pub const ALL: [Self; 4] = [Self::Proxy, Self::App, Self::Db, Self::Cache];

    /// Returns the name in the stack file.
    fn key(self) -> String {
        format!("{self:?}").to_lowercase()
    }

    fn name(self) -> String {
        format!("shop_{}", self.key())
    }

    pub fn replicas(self) -> usize {
        match self {
            Self::App => 3,
            Self::Proxy => 2,
            Self::Db | Self::Cache => 1,
        }
    }
}

/// A line of `weft service ps`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Task {
    pub id: String,
    pub service: Service,
    pub slot: String,
    pub tag: u32,
    /// 0 if the task has no node.
    pub host: usize,
    pub running: bool,
}

/// The image tag of each service.
pub type Tags = BTreeMap<Service, u32>;

pub struct Shop {
    registry: Registry,
    pub lab: Lab,
    /// The host that is away, if any.
    pub away: Option<usize>,
    last_tag: u32,
}

impl Shop {
    /// Creates a cluster of three managers, and a registry without images.
    pub fn new(name: &str) -> Self {
        let lab = Lab::new(name, HOSTS);
        lab.hosts().for_each(weft_tests::Host::use_real_timers);
        let shop = Self::without_cluster(lab);
        shop.lab.hosts().for_each(|host| host.holds_at(&shop.witness()));
        (1..=HOSTS).for_each(|host| shop.start_daemon(host));
        shop.lab.found(HOSTS, 0);
        shop
    }

    pub fn without_cluster(lab: Lab) -> Self {
        let shop = Self { registry: lab.registry(5000), lab, away: None, last_tag: 0 };
        fs::create_dir(shop.witness()).expect("the lab's directory can be written");
        // The database does not run as root.
        fs::set_permissions(shop.witness(), fs::Permissions::from_mode(0o777)).expect("it exists");
        shop
    }

    pub fn start_daemon(&self, host: usize) {
        self.lab.host(host).start_with(&["--insecure-registry", &self.registry.address]);
        self.lab.host(host).wait_until_ready();
    }

    /// Returns the directory in which the database records its starts, and files hold the daemons.
    pub fn witness(&self) -> PathBuf {
        self.lab.dir().join("witness")
    }

    /// Returns one line for each start of the database.
    pub fn database_starts(&self) -> String {
        fs::read_to_string(self.witness().join("starts")).unwrap_or_default()
    }

    /// Returns the host to which the database's volume is bound.
    pub fn volume_host(&self) -> Result<usize, String> {
        let list = self.console().cli("volume ls --cluster --format {{.Name}}@{{.Node}}").text()?;
        (1..=HOSTS).find(|host| list.contains(&format!("{VOLUME}@n{host}"))).ok_or(list)
    }

    pub fn sql(&self, statement: &str) -> Output {
        self.console().weft(&["exec", "shop_db.1", "python3", "/writer.py", statement])
    }

    pub fn present(&self) -> impl Iterator<Item = usize> {
        (1..=HOSTS).filter(|host| self.away != Some(*host))
    }

    /// Returns the host on which the operator works.
    pub fn console(&self) -> &Host {
        self.lab.host(self.present().next().expect("at most one host is away"))
    }

    /// Pushes a new image of a service, and returns its tag.
    pub fn publish(&mut self, service: Service, fault: Option<Fault>) -> u32 {
        self.last_tag += 1;
        if fault != Some(Fault::NoImage) {
            let fault = fault.map(|fault| format!("{fault:?}").to_lowercase()).unwrap_or_default();
            let (dir, registry) = (self.lab.dir().display(), &self.registry.address);
            let image = format!("{} {} {fault}", service.key(), self.last_tag);
            let script = format!("/usr/bin/python3 '{FILES}/publish.py' {dir} {registry} {image}");
            self.lab.outside(&script).ok();
        }
        self.last_tag
    }

    /// Deploys the stack, whose application is watched for `monitor` after its first batch.
    pub fn deploy(&self, tags: &Tags, monitor: &str, flags: &[&str]) -> Output {
        self.deploy_file("stack.yml", tags, monitor, flags)
    }

    pub fn deploy_file(&self, file: &str, tags: &Tags, monitor: &str, flags: &[&str]) -> Output {
        let file = format!("{FILES}/{file}");
        let deploy = [&["stack", "deploy", "-c", &file], flags, &["shop"]].concat();
        self.with_variables(tags, monitor, self.console().weft_argv(&deploy))
    }

    /// Runs a command with the variables of the stack file.
    pub fn with_variables(&self, tags: &Tags, monitor: &str, command: Vec<String>) -> Output {
        let mut argv = vec![
            "env".to_owned(),
            format!("WEFT_HOST={}", self.console().uri()),
            format!("REGISTRY={}", self.registry.address),
            format!("WITNESS={}", self.witness().display()),
            format!("MONITOR={monitor}"),
        ];
        argv.extend(tags.iter().map(|(it, tag)| format!("{}={tag}", it.key().to_uppercase())));
        // A deployment that never ends must fail with a time line, too.
        argv.extend(["timeout", "120"].map(str::to_owned));
        argv.extend(command);
        self.console().run(&argv.iter().map(String::as_str).collect::<Vec<_>>())
    }

    /// Returns the state of a service's last update, or an empty string.
    pub fn update_state(&self, service: Service) -> Result<String, String> {
        let inspected = self.console().weft(&["service", "inspect", &service.name()]);
        inspected.text()?;
        Ok(inspected.json()[0]["UpdateStatus"]["State"].as_str().unwrap_or_default().to_owned())
    }

    /// Returns all tasks that the managers list, also those that have ended.
    pub fn tasks(&self) -> Result<Vec<Task>, String> {
        let format = "{{.ID}}|{{.Name}}|{{.Image}}|{{.Node}}|{{.CurrentState}}";
        let list = self.console().weft(&["stack", "ps", "--format", format, "shop"]).text()?;
        let task = |line: &str| {
            let [id, name, image, node, state] = line.split('|').collect::<Vec<_>>()[..] else {
                return None;
            };
            let (name, slot) = name.split_once('.')?;
            Some(Task {
                id: id.to_owned(),
                service: Service::ALL.into_iter().find(|it| name.ends_with(&it.name()))?,
                slot: slot.to_owned(),
                tag: image.rsplit_once(':')?.1.parse().ok()?,
                host: node.trim_start_matches('n').parse().unwrap_or(0),
                running: state.starts_with("Running"),
            })
        };
        list.lines().map(|line| task(line).ok_or(format!("not a task: {line}"))).collect()
    }

    /// Returns the running tasks, if they are the wanted ones and all commands say so. The hosts'
    /// own lists of containers are the truth.
    pub fn settled(&self, tags: &Tags, database: usize) -> Result<BTreeSet<Task>, String> {
        let wanted = |service: Service| match service {
            Service::Db if self.away == Some(database) => 0,
            _ => service.replicas(),
        };
        let mut tasks: BTreeSet<Task> = self.tasks()?.into_iter().collect();
        tasks.retain(|task| task.running && self.away != Some(task.host));
        for service in Service::ALL {
            let own = tasks.iter().filter(|task| task.service == service);
            let running: Vec<u32> = own.map(|task| task.tag).collect();
            same(&format!("tags of {service:?}"), running, vec![tags[&service]; wanted(service)])?;
        }
        for host in self.present() {
            let containers = self.lab.host(host).weft(&["ps", "-q"]).text()?;
            let listed = tasks.iter().filter(|task| task.host == host).map(|task| &task.id[..]);
            same(&format!("containers of n{host}"), lines(&containers), listed.collect())?;
        }

        let list = |kind: &str, format: &str| {
            self.console().weft(&[kind, "ls", "--format", format]).text()
        };
        let counts =
            Service::ALL.map(|it| format!("{} {}/{}", it.name(), wanted(it), it.replicas()));
        let services = list("service", "{{.Name}} {{.Replicas}}")?;
        same("service ls", lines(&services), lines(&counts.join("\n")))?;
        let state = |host| if self.away == Some(host) { "Down" } else { "Ready" };
        let states: Vec<_> = (1..=HOSTS).map(|host| format!("n{host} {}", state(host))).collect();
        let nodes = list("node", "{{.Hostname}} {{.Status}}")?;
        same("node ls", lines(&nodes), lines(&states.join("\n")))?;
        for service in Service::ALL {
            let state = self.update_state(service)?;
            if !["", "completed", "rollback_completed"].contains(&state.as_str()) {
                return Err(format!("the update of {service:?} is {state}"));
            }
        }
        Ok(tasks)
    }
}

fn lines(text: &str) -> BTreeSet<&str> {
    text.lines().collect()
}

pub fn same<T: PartialEq + std::fmt::Debug>(what: &str, seen: T, wanted: T) -> Result<(), String> {
    if seen == wanted { Ok(()) } else { Err(format!("{what}: {seen:?}, not {wanted:?}")) }
}
