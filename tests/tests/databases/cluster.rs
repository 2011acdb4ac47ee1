//! Three managers with a database, and a worker with its writer, which no fault touches.

use std::{fmt::Debug, fs, time::Duration};

use weft_tests::{Host, Lab, Output, eventually};

use crate::{database::Database, guide::Guide, writer::Writer};

/// Time for a failover or a rolling update on a busy machine.
pub const PATIENCE: Duration = Duration::from_secs(180);
pub const WRITER_HOST: usize = 4;
/// Host that replaces a lost server.
pub const SPARE_HOST: usize = 5;
const DISK_MEBIBYTES: u32 = 3072;

pub struct Cluster {
    pub lab: Lab,
    pub database: &'static Database,
    pub guide: Guide,
    pub writer: Writer,
    pub servers: Vec<usize>,
    /// Server that is off or cut off.
    pub away: Option<usize>,
    /// Number of the last good release of the stack.
    pub release: u32,
}

impl Cluster {
    pub fn new(database: &'static Database) -> Self {
        let guide = Guide::read(database.guide);
        let stack_file = guide.stack_file();
        let lab = Lab::new(database.name, SPARE_HOST);
        for host in lab.hosts() {
            host.use_real_timers();
            host.add_disk_of(DISK_MEBIBYTES);
            host.start();
        }
        lab.found(3, 0);
        let writer = Writer::new(database, lab.dir().join("writer"));
        let servers = vec![1, 2, 3];
        let cluster = Self { lab, database, guide, writer, servers, away: None, release: 0 };
        cluster.write("stack.yml", &stack_file);
        println!("{}", cluster.sh(&cluster.guide.opening()).ok());
        cluster.lab.join(WRITER_HOST, "worker");
        cluster.lab.nodes_ready(WRITER_HOST);
        cluster.sh(&cluster.writer.commands(&cluster.lab.host(WRITER_HOST).name())).ok();
        cluster.settle();
        cluster
    }

    /// Returns the servers that are not away.
    pub fn present(&self) -> impl Iterator<Item = &Host> {
        let numbers = self.servers.iter().filter(|server| Some(**server) != self.away);
        numbers.map(|server| self.lab.host(*server))
    }

    pub fn manager(&self) -> &Host {
        self.present().next().expect("two servers are present")
    }

    /// Runs a script on a manager, in the directory of the stack file.
    pub fn sh(&self, script: &str) -> Output {
        let manager = self.manager();
        let program = manager.weft_argv(&[]).remove(0);
        let dir = self.lab.dir().display();
        let seconds = PATIENCE.as_secs() * 2;
        manager.sh(&format!("cd {dir}; weft() {{ timeout {seconds} {program} \"$@\"; }}\n{script}"))
    }

    /// Types a sequence of the guide, with the variables that its text explains.
    pub fn follow(&self, heading: &str, variables: &str) {
        self.sh(&format!("{variables}\n{}", self.guide.sequence(heading))).ok();
    }

    pub fn write(&self, name: &str, text: &str) {
        fs::write(self.lab.dir().join(name), text).expect("the lab's directory can be written");
    }

    /// Waits until the database is whole and takes writes.
    pub fn settle(&self) {
        eventually("each server has its members", PATIENCE, || self.is_spread());
        eventually("the database could lose a member", PATIENCE, || {
            self.sh(self.database.is_redundant).text()
        });
        self.await_writes();
    }

    /// Waits for several writes through the name of the primary, since one may have been under way.
    pub fn await_writes(&self) {
        let count = || self.writer.acks().iter().filter(|ack| !ack.is_control).count();
        let wanted = count() + 5;
        eventually("the database takes writes", PATIENCE, || ensure(count() >= wanted, "too few"));
    }

    pub fn check_records(&self) {
        self.database.members().iter().for_each(|member| self.check_records_of(member));
    }

    /// Waits until a member has all that was acknowledged so far. No record is written twice.
    pub fn check_records_of(&self, member: &str) {
        let owed = self.writer.owed();
        eventually(&format!("{member} has all acknowledged records"), PATIENCE, || {
            let found = self.writer.read(self.lab.host(WRITER_HOST), member)?;
            let lost = Vec::from_iter(owed.difference(&found));
            ensure(lost.is_empty(), lost)
        });
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        if std::thread::panicking() {
            let script = "set +e; weft node ls; weft stack ps --no-trunc db; weft flows --denied db
                weft stack logs --timestamps --since 6m --tail 60 db";
            eprintln!("{}", self.sh(script));
        }
    }
}

/// Turns a condition into the result of a wait, with what was seen as its error.
pub fn ensure(condition: bool, seen: impl Debug) -> Result<(), String> {
    if condition { Ok(()) } else { Err(format!("{seen:?}")) }
}
