//! The judge of a release whose migration fails: no other change puts it live.

use std::{
    fs,
    thread::sleep,
    time::{Duration, Instant},
};

use super::{Judged, Verdict, world::World};

/// Time that an update which has begun needs to start its first task.
const WATCH: Duration = Duration::from_secs(4);
const POLL: Duration = Duration::from_millis(100);

impl World {
    /// Fails if a web server of the release in the stack file appears, whose migration cannot succeed.
    pub fn watch_release(&self) -> Judged {
        let schema = self.stack.failing_schema().expect("the step follows `edit fail migrate`");
        let variable = format!("SCHEMA={schema}");
        let needs_schema = |pid: &i32| {
            fs::read_to_string(format!("/proc/{pid}/environ"))
                .is_ok_and(|all| all.split('\0').any(|own| own == variable))
        };
        let start = Instant::now();
        while start.elapsed() < WATCH {
            if self.web_servers().iter().any(needs_schema) {
                let evidence = format!("a web server runs with {variable}");
                return self.convict(Verdict::UnmigratedRelease.because(evidence));
            }
            sleep(POLL);
        }
        Ok(())
    }
}
