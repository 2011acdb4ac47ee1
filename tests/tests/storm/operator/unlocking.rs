//! The judge of the unlock key: the newest one that was shown opens each manager, unless it came with
//! a warning.

use super::{
    Judged, Verdict,
    faults::Harm,
    world::{HOSTS, World},
};

const PREFIX: &str = "WFTKEY-";

/// An unlock key that a command has shown.
pub struct UnlockKey {
    pub key: String,
    /// All output of that command.
    said: String,
}

impl UnlockKey {
    pub fn find_in(said: &str) -> Option<Self> {
        let key = said.split_whitespace().find(|word| word.starts_with(PREFIX))?;
        Some(Self { key: key.to_owned(), said: said.to_owned() })
    }

    fn warns_of(&self, n: usize) -> bool {
        self.said.contains(&format!("manager n{n} may not have")) || self.said.contains("keep both")
    }
}

impl World {
    /// Restarts the managers whose disks are full, and unlocks them with the newest key.
    pub fn reopen_full_managers(&mut self) -> Judged {
        let is_full = |n: &usize| self.harms.contains(&(*n, Harm::Full));
        let managers = Vec::from_iter(HOSTS.filter(is_full).filter(|n| self.has_store(*n)));
        for n in managers {
            self.fault(&["kill-daemon", &format!("n{n}")])?;
            self.mend([n]);
            let newest = self.keys.last().expect("the step follows `cluster update --autolock`");
            self.write("input", &newest.key);
            if !self.order(n, "cluster unlock") && !newest.warns_of(n) {
                let evidence = format!("n{n} does not open with this key:\n{}", newest.said);
                self.convict(Verdict::LockedOut.because(evidence))?;
            }
        }
        Ok(())
    }
}
