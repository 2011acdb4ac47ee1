//! `trio`, a database of three members, and the judge of its quorum.
//!
//! The step `quorum weft ARGS` types a command while it counts the processes of the members.

use std::{
    thread::{self, sleep},
    time::{Duration, Instant},
};

use weft_tests::Output;

use super::{Judged, Verdict, stack::IMAGE, world::World};

/// A member needs a second to start, so that two stops in a row overlap.
const PROGRAM: &str = "sleep 1; touch /started; exec tail -f /member";
const SERVING: &str = "tail\0-f\0/member\0";
const MEMBERS: usize = 3;
/// Time after which a command that waits for a member is interrupted.
const SECONDS: u32 = 20;
/// Shortest time for which the effects of a command are watched.
const WATCH: Duration = Duration::from_secs(10);

impl World {
    /// Returns the arguments of `service create` for `trio`.
    pub fn trio(&self) -> String {
        self.write("member.sh", PROGRAM);
        self.write("ready.sh", "test -e /started");
        let dir = self.lab.dir().display();
        format!(
            "--name trio --init --replicas {MEMBERS} --mount src=trio{{{{.Task.Slot}}}},dst=/data --update-monitor 500ms \
             --mount type=bind,src={dir}/member.sh,dst=/member --mount type=bind,src={dir}/ready.sh,dst=/ready \
             --health-cmd sh</ready --health-interval 1s --health-start-period 1m {IMAGE} sh /member"
        )
    }

    pub fn judge_quorum(&mut self, args: &[&str]) -> Judged {
        let Some(manager) = self.manager() else { return Ok(()) };
        let line = args.join(" ");
        // One member at a time may stop, also after a step has scaled the database down.
        let replicas =
            self.ask(manager, "service inspect -f {{.Spec.Mode.Replicated.Replicas}} trio");
        let quorum = replicas.stdout.trim().parse().unwrap_or(MEMBERS) - 1;
        let before = self.processes(SERVING).len();
        let mut fewest = before;
        let mut command = self.command_on(self.lab.host(manager), &line, SECONDS);
        let running =
            thread::spawn(move || Output::of(&mut command, &["with the members counted"]));
        let began = Instant::now();
        self.is_calm = false;
        while !running.is_finished() || began.elapsed() < WATCH {
            fewest = fewest.min(self.processes(SERVING).len());
            sleep(Duration::from_millis(100));
        }
        let output = running.join().expect("the command has started");
        self.log(&format!("  {output}\n  members: {before} before, and never fewer than {fewest}"));
        if fewest < before.min(quorum) {
            return self.convict(
                Verdict::LostQuorum
                    .because(format!("`weft {line}` has left {fewest} of {before} members")),
            );
        }
        Ok(())
    }
}
