//! The judge of data. It reads what the ledgers (`weft-lab-ledger.rs`) have acknowledged: each report
//! on a volume must include the one before it, on whichever node.

use std::{
    collections::BTreeMap,
    fs::{self, File},
    io::{BufRead as _, BufReader},
    path::Path,
};

use super::{Judged, Verdict, stack::LEDGERS};

/// The number of records of each writer.
#[derive(Clone, Debug, Default)]
pub struct Records(BTreeMap<String, u32>);

impl Records {
    /// Reads the file of a ledger. A missing file has no records.
    pub fn read(path: &Path) -> Self {
        let mut records = Self::default();
        for writer in fs::read_to_string(path).unwrap_or_default().lines() {
            *records.0.entry(writer.to_owned()).or_default() += 1;
        }
        records
    }

    pub fn count(&self) -> u32 {
        self.0.values().sum()
    }

    pub fn missing_in(&self, copy: &Self) -> u32 {
        self.0.iter().map(|(id, count)| count.saturating_sub(*copy.0.get(id).unwrap_or(&0))).sum()
    }
}

#[derive(Default)]
pub struct Account {
    /// The records that must not be lost.
    pub owed: Records,
    /// The node of the last report.
    pub node: String,
    /// A command has given up the data. Old and new copies may both report until the cluster settles.
    is_given_up: bool,
}

pub struct Witness {
    journal: BufReader<File>,
    /// The part of a line that has been read so far.
    line: String,
    pub accounts: BTreeMap<&'static str, Account>,
}

impl Witness {
    pub fn new(dir: &Path) -> Self {
        let path = dir.join("journal");
        let made = fs::create_dir_all(dir).and_then(|()| fs::write(&path, ""));
        let journal = made.and_then(|()| File::open(path)).expect("the journal can be created");
        let accounts = LEDGERS.map(|(volume, _)| (volume, Account::default())).into();
        Self { journal: BufReader::new(journal), line: String::new(), accounts }
    }

    /// Judges the reports since the last call.
    pub fn judge(&mut self) -> Judged {
        loop {
            self.journal.read_line(&mut self.line).expect("the journal can be read");
            if !self.line.ends_with('\n') {
                return Ok(());
            }
            let line = std::mem::take(&mut self.line);
            self.report(&Vec::from_iter(line.split_whitespace()))?;
        }
    }

    fn report(&mut self, words: &[&str]) -> Judged {
        let (volume, node) = (words[0], words[1]);
        if words[2] == "clash" {
            return Err(Verdict::TwoWriters.because(format!("two ledgers have {volume} on {node}")));
        }
        let counts = words[3..].iter().filter_map(|word| word.split_once('='));
        let has = Records(counts.map(|(id, n)| (id.into(), n.parse().expect("a count"))).collect());
        let account = self.accounts.get_mut(volume).expect("a volume of a ledger");
        let missing = account.owed.missing_in(&has);
        if missing > 0 {
            let (all, before) = (account.owed.count(), &account.node);
            return Err(Verdict::LostRecords.because(format!(
                "{volume} is written on {node} without {missing} of the {all} records from {before}"
            )));
        }
        node.clone_into(&mut account.node);
        if !account.is_given_up {
            account.owed = has;
        }
        Ok(())
    }

    /// Takes note of a command that may have been carried out. Only those listed here say that they
    /// give up data. `prune` does not, and the restore of another volume's archive must have put the
    /// former records aside: `aside` names the volumes for which that is so.
    pub fn hears(&mut self, command: &[&str], aside: &[&str]) {
        for (volume, account) in &mut self.accounts {
            let gives_up = match command {
                ["volume", "rm" | "forget" | "bind", rest @ ..] => rest.contains(volume),

                ["volume", "restore", name, file] => {
                    name == volume && (file.starts_with(volume) || aside.contains(volume))
                }
                ["system", "reset", ..] => true,
                _ => false,
            };
            if gives_up {
                (account.owed, account.is_given_up) = (Records::default(), true);
            }
        }
    }

    /// Makes the copy count that is being served now.
    pub fn resume(&mut self, volume: &str) {
        self.accounts.get_mut(volume).expect("a volume of a ledger").is_given_up = false;
    }
}

#[test]
fn only_a_command_that_says_so_may_lose_records() {
    let after = |command: &str, report: &str| {
        let dir = tempfile::tempdir().unwrap();
        let mut witness = Witness::new(dir.path());
        witness.report(&["data", "n1", "has", "a=2"]).unwrap();
        witness.hears(&Vec::from_iter(command.split(' ')), &[]);
        fs::write(dir.path().join("journal"), format!("data n2 {report}\n")).unwrap();
        witness.judge().err().map(|it| it.verdict)
    };
    assert_eq!(after("volume move data n2", "has a=2 b=1"), None);
    assert_eq!(after("volume restore data data.tar", "has a=1 b=5"), None);
    for command in ["volume prune -af", "volume rm files", "volume restore data files.tar"] {
        assert_eq!(after(command, "has a=1 b=5"), Some(Verdict::LostRecords), "{command}");
    }
    assert_eq!(after("volume forget data", "clash"), Some(Verdict::TwoWriters));
}
