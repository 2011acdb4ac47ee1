//! Plays events on the shop, and checks the promises after each.

use std::{collections::BTreeSet, sync::Arc, thread, time::Duration};

use weft_tests::{eventually, inside};

use crate::{
    client::{self, Client},
    events::{Absence, Event, Fault, Loss, Target},
    journal::{Excuse, Journal, Outcome},
    shop::{Service, Shop, Tags, Task, VOLUME, same},
};

/// Limit for each step of a recovery, and so for the length of an outage.
const PATIENCE: Duration = Duration::from_secs(60);
/// Pause between two looks at the cluster, which would otherwise take a whole processor.
const STEP: Duration = Duration::from_millis(250);
/// `RestartSec` of the systemd unit.
const RESTART: Duration = Duration::from_secs(2);
/// How long the first batch of the application is watched.
pub const MONITOR: &str = "2s";
/// The same for releases that fail late: only a fault that shows within this time can be stopped
/// at the first batch.
const LONG_MONITOR: &str = "40s";

pub struct Storm {
    client: Option<Client>,
    pub shop: Shop,
    /// The good release of each service.
    pub tags: Tags,
    /// The running tasks when the cluster last settled.
    tasks: BTreeSet<Task>,
    /// The host that has the database's volume.
    database: usize,
    /// The host of each loss, and of each daemon that was killed.
    outages: Vec<usize>,
    journal: Arc<Journal>,
    // Dropped after the lab, so that the time line follows the logs of the daemons.
    _report: Report,
}

/// Prints the time line when it is dropped.
struct Report(String, Arc<Journal>);

impl Drop for Report {
    fn drop(&mut self) {
        eprintln!("time line of the {}, in seconds:\n{}", self.0, self.1.time_line());
    }
}

impl Drop for Storm {
    fn drop(&mut self) {
        if thread::panicking() {
            let tasks = self.shop.console().weft(&["stack", "ps", "shop"]);
            self.journal.note(format!("FAILED\n{tasks}"));
        }
    }
}

pub fn wait<T>(what: &str, mut look: impl FnMut() -> Result<T, String>) -> T {
    eventually(what, PATIENCE, || look().inspect_err(|_| thread::sleep(STEP)))
}

impl Storm {
    /// Deploys the shop, and starts the client.
    pub fn new(title: String) -> Self {
        let journal = Arc::new(Journal::new());
        let mut shop = Shop::new("storm");
        let tags = Service::ALL.map(|service| (service, shop.publish(service, None))).into();
        let _report = Report(title, Arc::clone(&journal));
        let tasks = BTreeSet::new();
        let outages = Vec::new();
        let mut storm =
            Self { client: None, shop, tags, tasks, database: 0, outages, journal, _report };
        storm.journal.note("first deployment");
        storm.shop.deploy(&storm.tags, MONITOR, &[]).ok();
        storm.settle();
        storm.database = storm.host(Target::Runs(Service::Db));
        storm.client = Some(Client::start(storm.shop.lab.outside_pid(), storm.journal.clone()));
        storm.recover(&[]);
        storm
    }

    pub fn play(&mut self, event: Event) {
        self.journal.note(format!("{event:?}"));
        match event {
            Event::Release(service) => self.release(service),
            Event::BadRelease(service, fault) => self.bad_release(service, fault),
            Event::Drain(target) => self.drain(self.host(target)),
            Event::Restore(target) => self.restore(self.host(target)),
            Event::KillDaemon { target, during_release } => {
                let host = self.host(target);
                self.outages.push(host);
                self.kill_daemon(host, during_release);
            }
            Event::Lose(target, loss, absence) => {
                let host = self.host(target);
                self.outages.push(host);
                self.lose(host, loss, absence);
            }
        }
        self.check();
    }

    /// Checks that the status is true, and the promises for the last requests.
    pub fn finish(mut self) {
        self.journal.note("the storm is over");
        let since = self.journal.now();
        self.settle();
        let listed: BTreeSet<String> = self.ids(Service::App);
        wait("the listed tasks serve, and no others", || {
            same("tasks that have answered", &self.journal.servers(since), &listed)
        });
        wait("top reports health, or the outages that have recurred", || {
            let top = self.shop.console().weft(&["top"]).text()?;
            let is_problem =
                |line: &&str| line.starts_with("problem:") || line.starts_with("unknown:");
            let problems = Vec::from_iter(top.lines().filter(is_problem));
            let is_true = if problems.is_empty() {
                top.contains("All nodes and services are healthy")
            } else {
                problems.iter().all(|problem| self.has_recurred(problem))
            };
            if is_true { Ok(()) } else { Err(top) }
        });
        self.client = None;
        self.check();
    }

    /// Returns whether `problem` counts a node's outages, and no more than the storm has caused.
    fn has_recurred(&self, problem: &str) -> bool {
        self.outages.iter().any(|host| {
            let caused = self.outages.iter().filter(|other| *other == host).count();
            (3..=caused).any(|times| {
                problem.starts_with(&format!("problem: node n{host} has failed {times} times"))
            })
        })
    }

    fn check(&self) {
        let starts = self.shop.database_starts();
        assert_eq!(starts.matches("empty").count(), 1, "starts of the database:\n{starts}");
        assert_eq!(self.journal.unexcused(), 0, "requests have failed outside of an outage");

        let acknowledged = self.journal.commits();
        let orders = inside(self.shop.lab.outside_pid(), || client::send(1, "GET /orders"));
        let Outcome::Served(orders) = orders else { panic!("no list of orders: {orders:?}") };
        let stored = orders.split(' ').filter_map(|id| id.parse().ok()).collect();
        let lost: Vec<_> = acknowledged.difference(&stored).collect();
        assert!(!acknowledged.is_empty() && lost.is_empty(), "lost commits: {lost:?}");
    }

    fn host(&self, target: Target) -> usize {
        match target {
            Target::Host(host) => host,
            Target::Leader => wait("there is a leader", || self.shop.lab.leader(1)),
            Target::Runs(service) => {
                self.tasks.iter().find(|task| task.service == service).expect("it runs").host
            }
        }
    }

    fn ids(&self, service: Service) -> BTreeSet<String> {
        let own = self.tasks.iter().filter(|task| task.service == service);
        own.map(|task| task.id.clone()).collect()
    }

    /// Waits until the good releases run, and returns the tasks that have ended since the last time.
    fn settle(&mut self) -> Vec<Task> {
        let tasks = wait("the shop settles", || {
            let starts = self.shop.database_starts();
            assert_eq!(starts.matches("empty").count(), 1, "starts of the database:\n{starts}");
            self.shop.settled(&self.tags, self.database)
        });
        let mut places: Vec<_> = tasks.iter().map(|it| (it.host, it.service)).collect();
        places.sort_unstable();
        let places = places.iter().map(|(host, service)| format!("{service:?}@n{host}"));
        self.journal.note(format!("  settled: {}", places.collect::<Vec<_>>().join(" ")));
        let before = std::mem::replace(&mut self.tasks, tasks);
        before.difference(&self.tasks).cloned().collect()
    }

    /// Like [`Self::settle`], and checks that only tasks of which `may_end` approves have ended.
    #[track_caller]
    fn settle_keeping(&mut self, may_end: impl Fn(&Task) -> bool) {
        let mut ended = self.settle();
        ended.retain(|task| !may_end(task));
        assert!(ended.is_empty(), "tasks were replaced without need: {ended:#?}");
    }

    /// Waits until requests are served, and ends these outages.
    pub fn recover(&self, excuses: &[Excuse]) {
        let since = self.journal.now();
        wait("requests are served", || self.journal.recover(excuses, since));
    }

    fn deploy_new(&mut self, service: Service, flags: &[&str]) {
        let tag = self.shop.publish(service, None);
        self.tags.insert(service, tag);
        if service == Service::Db {
            self.journal.excuse(Excuse::Orders);
        }
        self.shop.deploy(&self.tags, MONITOR, flags).ok();
    }

    fn release(&mut self, service: Service) {
        self.deploy_new(service, &[]);
        self.settle_keeping(|task| task.service == service);
        self.recover(&[Excuse::Orders]);
    }

    fn bad_release(&mut self, service: Service, fault: Fault) {
        let tag = self.shop.publish(service, Some(fault));
        let mut tags = self.tags.clone();
        tags.insert(service, tag);
        if fault.is_late() {
            self.journal.excuse(Excuse::RepeatedAttempts);
        }
        let monitor = if fault.is_late() { LONG_MONITOR } else { MONITOR };
        let deployed = self.shop.deploy(&tags, monitor, &[]);
        deployed.refused(1, &[]);
        let error = deployed.stderr.lines().find(|line| line.starts_with("error: "));
        self.journal.note(format!("  {}", error.unwrap_or_default()));

        if fault != Fault::NoImage {
            let ending = if service == Service::App { "rollback_completed" } else { "paused" };
            wait("the release is stopped", || {
                same("the update", self.shop.update_state(service)?.as_str(), ending)
            });
        }
        let tried = self.shop.tasks().expect("the managers answer");
        let slots: BTreeSet<_> =
            tried.into_iter().filter(|task| task.tag == tag).map(|task| task.slot).collect();
        let batch = usize::from(fault != Fault::NoImage);
        assert_eq!(slots.len(), batch, "slots that got the bad release: {slots:?}");

        // The operator deploys the former file again, which also resumes a paused service.
        self.shop.deploy(&self.tags, MONITOR, &[]).ok();
        self.settle_keeping(|task| {
            fault.is_late() && task.service == service && slots.contains(&task.slot)
        });
        self.recover(&[Excuse::RepeatedAttempts]);
    }

    fn drain(&mut self, host: usize) {
        let set = |shop: &Shop, availability: &str| {
            let node = format!("n{host}");
            self.journal.note(format!("  {node}: {availability}"));
            shop.console().weft(&["node", "update", "--availability", availability, &node]).ok();
        };
        let moves = |task: &Task| task.host == host;
        if host == self.database {
            self.journal.excuse(Excuse::Orders);
        }
        set(&self.shop, "drain");
        wait("the node is empty", || {
            let tasks = self.shop.settled(&self.tags, self.database)?;
            same("tasks on the node", tasks.into_iter().filter(moves).collect(), Vec::new())
        });
        set(&self.shop, "active");
        self.settle_keeping(moves);
        self.database = self.host(Target::Runs(Service::Db));
        self.recover(&[Excuse::Orders]);
    }

    /// A backup lacks the commits after it, so the shop takes no orders from then on. The database
    /// runs during the backup, and recovers from it as from a power cut.
    fn restore(&mut self, host: usize) {
        self.journal.excuse(Excuse::Orders);
        let (console, old) = (self.shop.console(), self.shop.lab.host(self.database));
        let file = self.shop.lab.dir().join("backup.tar.zst").display().to_string();
        let rename = |from: &str, to: &str| format!("ALTER TABLE {from} RENAME TO {to}");
        self.shop.sql(&rename("orders", "closed")).ok();
        console.weft(&["volume", "backup", VOLUME, "-o", &file]).ok();
        console.cli("service scale shop_db=0").ok();
        wait("the database has ended", || old.cli("ps -aq -f service=shop_db").is(""));
        let files = old.state_dir().join("volumes").join(VOLUME).join("_data");
        old.run(&["find", &files.display().to_string(), "-mindepth", "1", "-delete"]).ok();
        self.journal.note(format!("  the backup is restored on n{host}"));
        console.weft(&["volume", "restore", VOLUME, &file, "--node", &format!("n{host}")]).ok();
        std::fs::remove_file(&file).expect("the backup exists");
        console.cli("service scale -d shop_db=1").ok();
        self.database = host;
        self.settle_keeping(|task| task.service == Service::Db);
        assert_eq!(self.host(Target::Runs(Service::Db)), host);
        self.shop.sql(&rename("closed", "orders")).ok();
        self.recover(&[Excuse::Orders]);
    }

    fn kill_daemon(&mut self, host: usize, during_release: bool) {
        if during_release {
            self.deploy_new(Service::App, &["--detach"]);
        }
        self.journal.note(format!("  n{host}: the daemon is killed"));
        self.shop.lab.host(host).kill9();
        thread::sleep(RESTART);
        self.shop.start_daemon(host);
        self.journal.note(format!("  n{host}: the daemon answers"));
        self.settle_keeping(|task| during_release && task.service == Service::App);
        self.recover(&[]);
    }

    fn lose(&mut self, host: usize, loss: Loss, absence: Absence) {
        self.journal.note(format!("  n{host} goes away"));
        self.journal.excuse(Excuse::AllRequests);
        self.journal.excuse(Excuse::RequestsTo(host));
        if host == self.database {
            self.journal.excuse(Excuse::Orders);
        }
        let machine = self.shop.lab.host(host);
        if loss == Loss::Reboot {
            machine.stop();
            let state = machine.state_dir().display().to_string();
            machine.weft(&["system", "reset", "-f", "--keep-state", "--state-dir", &state]).ok();
        }
        // A host without power is as silent as one without a cable.
        self.shop.lab.cut(host);
        if loss != Loss::Cable {
            machine.lose_power();
        }
        self.shop.away = Some(host);
        let before = self.tasks.clone();

        if let Absence::Seconds(seconds) = absence {
            thread::sleep(Duration::from_secs(seconds));
        } else {
            self.settle_keeping(|task| task.host == host);
            self.recover(&[Excuse::AllRequests]);
        }
        if let Absence::UntilReleased = absence {
            self.journal.note("  release of the application");
            // Without the flag, the command would wait for a database that is away.
            self.deploy_new(Service::App, &["--detach"]);
            self.settle_keeping(|task| task.service == Service::App);
        }

        self.journal.note(format!("  n{host} returns"));
        self.shop.lab.heal();
        if loss != Loss::Cable {
            self.shop.start_daemon(host);
        }
        self.shop.away = None;
        // A replacement may give way to its predecessor only if that has kept running.
        let yields = |task: &Task| {
            let replaced = |old: &Task| {
                (old.host, old.service, &old.slot, old.tag)
                    == (host, task.service, &task.slot, task.tag)
            };
            loss == Loss::Cable && before.iter().any(replaced)
        };
        self.settle_keeping(|task| task.host == host || yields(task));
        self.recover(&[Excuse::AllRequests, Excuse::RequestsTo(host), Excuse::Orders]);
    }
}
