//! The judge of data. It reads what the ledgers (`weft-lab-ledger.rs`) have acknowledged: each report
//! on a volume must include the one before it, on whichever node.

use std::{
    collections::BTreeMap,
    fs::{self, File},
    io::{BufRead as _, BufReader},
    path::Path,
};

use super::{Judged, Verdict, stack::LEDGERS, typing::Outcome, world::World};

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
    /// See [`Excuse::SetAside`].
    may_be_set_aside: bool,
    /// Records that are no longer served, and that some disk must have.
    set_aside: Option<Records>,
}

/// The loss of a volume's records that a command permits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Excuse {
    None,
    /// Another copy may be served, if the records stay on some disk.
    SetAside,
    GivenUp,
}

impl Excuse {
    /// Only a command that has succeeded, and names the data, gives it up. It was typed on `host`,
    /// and the hosts `emptied` have lost a complete copy meanwhile.
    pub fn of(outcome: &Outcome, volume: &str, host: usize, emptied: &[usize]) -> Self {
        let asked = match outcome.words()[..] {
            ["system", "reset", ..] if emptied.contains(&host) => Self::GivenUp,
            _ if !outcome.has(volume) => return Self::None,
            ["volume", "rm", ..] if !emptied.is_empty() => Self::GivenUp,
            ["volume", "forget" | "bind", ..] => Self::GivenUp,
            ["volume", "restore", _, file] if file.starts_with(volume) => Self::GivenUp,
            ["volume", "restore", ..] => Self::SetAside,
            _ => return Self::None,
        };
        match outcome.has_succeeded() {
            true => asked,
            false if outcome.is_unknown() => Self::SetAside,
            false => Self::None,
        }
    }
}

impl Account {
    fn put_aside(&mut self) {
        self.set_aside = Some(std::mem::take(&mut self.owed));
        self.may_be_set_aside = false;
        self.is_given_up = true;
    }
}

impl World {
    /// Judges the reports since the last call, and looks for the records that were set aside.
    pub fn judge_records(&mut self) -> Judged {
        self.witness.judge()?;
        for volume in LEDGERS {
            let is_gone = self.keepers(volume).is_empty();
            let account = self.witness.account(volume);
            if is_gone && account.may_be_set_aside {
                account.put_aside();
            }
            if let Some(records) = account.set_aside.take()
                && records.count() > 0
                && self.copies(volume, volume).iter().all(|copy| records.missing_in(copy) > 0)
            {
                let evidence = format!("{volume} was replaced, and no disk has its former records");
                return Err(Verdict::LostRecords.because(evidence));
            }
        }
        Ok(())
    }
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
        let accounts = LEDGERS.map(|volume| (volume, Account::default())).into();
        Self { journal: BufReader::new(journal), line: String::new(), accounts }
    }

    /// Judges the reports since the last call.
    fn judge(&mut self) -> Judged {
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
        if missing > 0 && account.may_be_set_aside {
            account.put_aside();
        } else if missing > 0 {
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

    fn account(&mut self, volume: &str) -> &mut Account {
        self.accounts.get_mut(volume).expect("a volume of a ledger")
    }

    pub fn excuse(&mut self, volume: &str, excuse: Excuse) {
        let account = self.account(volume);
        match excuse {
            Excuse::None => {}
            Excuse::SetAside => account.may_be_set_aside = true,
            Excuse::GivenUp => {
                account.owed = Records::default();
                account.is_given_up = true;
            }
        }
    }

    /// Makes the copy count that is being served now.
    pub fn resume(&mut self, volume: &str) {
        let account = self.account(volume);
        account.is_given_up = false;
        account.may_be_set_aside = false;
    }
}

#[test]
fn only_a_command_that_succeeded_and_named_the_data_gives_it_up() {
    let excuse = |line, code, emptied: &[usize]| {
        Excuse::of(&Outcome::example(line, code), "data", 1, emptied)
    };
    for line in ["volume rm data", "volume restore data data.tar", "system reset --force"] {
        assert_eq!(excuse(line, 0, &[1]), Excuse::GivenUp, "{line}");
        assert_eq!(excuse(line, 1, &[1]), Excuse::None, "{line}");
        let in_fault = Outcome { is_calm: false, ..Outcome::example(line, 1) };
        assert_eq!(Excuse::of(&in_fault, "data", 1, &[1]), Excuse::SetAside, "{line}");
    }
    for line in
        ["volume prune -af", "volume rm files", "volume move data n1", "system reset --force"]
    {
        assert_eq!(excuse(line, 0, &[2]), Excuse::None, "{line}");
    }
    assert_eq!(excuse("volume rm data", 0, &[]), Excuse::None, "a stale copy");
    assert_eq!(excuse("volume restore data files.tar", 0, &[1]), Excuse::SetAside);
}

#[test]
fn each_report_has_the_records_before_it() {
    let after = |excuse, report: &str| {
        let dir = tempfile::tempdir().unwrap();
        let mut witness = Witness::new(dir.path());
        witness.report(&["data", "n1", "has", "a=2"]).unwrap();
        witness.excuse("data", excuse);
        fs::write(dir.path().join("journal"), format!("data n2 {report}\n")).unwrap();
        witness.judge().err().map(|failure| failure.verdict)
    };
    assert_eq!(after(Excuse::None, "has a=2 b=1"), None);
    assert_eq!(after(Excuse::None, "has a=1 b=5"), Some(Verdict::LostRecords));
    assert_eq!(after(Excuse::GivenUp, "has a=1 b=5"), None);
    assert_eq!(after(Excuse::GivenUp, "clash"), Some(Verdict::TwoWriters));
}
