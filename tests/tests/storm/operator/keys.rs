//! The judge of credentials: whatever was restored or rotated, only the newest key of a user works.

use weft_tests::weft_binary;

use super::{Judged, Verdict, world::World};

impl World {
    pub fn judge_keys(&mut self, manager: usize) -> Judged {
        let no_quorum = |error| Verdict::NoQuorum.because(error);
        // A restore may have lost the user.
        let key = self
            .ask(manager, "user renew judge")
            .text()
            .or_else(|_| self.ask(manager, "user add judge --key --read shop").text());
        self.user_keys.push(key.map_err(no_quorum)?);
        let address = self.lab.host(manager).ip();
        let list = |key: &String| {
            self.lab
                .outside(&format!(
                    "WEFT_KEY='{key}' {} -H tcp://{address}:2377 service ls",
                    weft_binary().display()
                ))
                .text()
        };
        let (newest, former) = self.user_keys.split_last().expect("one was added");
        list(newest).map_err(no_quorum)?;
        match former.iter().position(|key| list(key).is_ok()) {
            Some(number) => {
                Err(Verdict::FormerKeyWorks.because(format!("key {number} of {}", former.len())))
            }
            None => Ok(()),
        }
    }
}
