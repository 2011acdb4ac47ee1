//! The application: a service that writes numbered records through the name of the primary, and as a
//! control to each member directly.

use std::{collections::BTreeSet, fs, ops::Range, path::PathBuf};

use weft_tests::Host;

use crate::{database::Database, guide};

/// A write that the database has acknowledged.
pub struct Ack {
    pub is_control: bool,
    pub number: u64,
    /// Seconds since 1970.
    pub time: f64,
}

pub struct Writer {
    database: &'static Database,
    dir: PathBuf,
    /// Positions of the acknowledgements that restores may have undone.
    pub given_up: Vec<Range<usize>>,
}

impl Writer {
    pub fn new(database: &'static Database, dir: PathBuf) -> Self {
        fs::create_dir(&dir).expect("the lab's directory can be written");
        for (name, text) in [("client.py", include_str!("client.py")), ("acks", "")] {
            fs::write(dir.join(name), text).expect("the lab's directory can be written");
        }
        Self { database, dir, given_up: Vec::new() }
    }

    /// Returns the commands that start the writer on a node, and keep other tasks off that.
    pub fn commands(&self, node: &str) -> String {
        let image = guide::image(include_str!("client.Dockerfile"));
        let Database { name, primary, .. } = self.database;
        let members = self.database.members().join(" ");
        let dir = self.dir.display();
        // Only the services of a stack can look up its slots. A second task would repeat numbers.
        format!(
            "weft service create -q --name writer --label com.docker.stack.namespace=db \
               --network db_default --secret db_password --restart-condition none \
               --constraint node.hostname=={node} --mount type=bind,src={dir},dst=/out \
               {image} python3 /out/client.py {name} write {primary} {members}
             weft node update --availability pause {node}"
        )
    }

    pub fn acks(&self) -> Vec<Ack> {
        let text = fs::read_to_string(self.dir.join("acks")).expect("the writer's file exists");
        let parse = |line: &str| {
            let words = Vec::from_iter(line.split_whitespace());
            Ack {
                is_control: words[0] != self.database.primary,
                number: words[1].parse().expect("a number"),
                time: words[2].parse().expect("a time"),
            }
        };
        text.split_inclusive('\n').filter(|line| line.ends_with('\n')).map(parse).collect()
    }

    /// Returns the records that the database must have.
    pub fn owed(&self) -> BTreeSet<u64> {
        let is_owed =
            |position: &usize| !self.given_up.iter().any(|range| range.contains(position));
        let acks = self.acks();
        (0..acks.len()).filter(is_owed).map(|position| acks[position].number).collect()
    }

    /// Returns the errors of connections to the name of the primary. `host` is that of the writer.
    pub fn errors(&self, host: &Host) -> Vec<String> {
        let log = host.weft(&["logs", host.container("writer").id()]).ok();
        let errors = log.lines().filter_map(|line| line.strip_prefix(self.database.primary));
        errors.map(str::to_owned).collect()
    }

    /// Returns the records of a member. `host` is that of the writer.
    pub fn read(&self, host: &Host, member: &str) -> Result<BTreeSet<u64>, String> {
        let argv = ["python3", "/out/client.py", self.database.name, "read", member];
        let text = host.container("writer").exec(&argv).text()?;
        Ok(text.split_whitespace().map(|number| number.parse().expect("a number")).collect())
    }
}
