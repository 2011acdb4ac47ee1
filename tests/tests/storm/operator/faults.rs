//! The steps of a script that are no commands: faults, and their end.

use std::{
    thread::sleep,
    time::{Duration, Instant},
};

use nix::{
    sys::signal::{Signal, kill},
    unistd::Pid,
};
use weft_tests::{Host, TIMEOUT};

use super::{
    Judged, Verdict,
    stack::REGISTRY,
    world::{HOSTS, World, number},
};

/// A fault that lasts until it is mended, other than a daemon that has ended.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Harm {
    Full,
    WrongClock,
    Offline,
    Stalled,
}

/// Time after which a silent node is down, also for a program without short timers.
const DOWN: Duration = Duration::from_secs(12);

impl World {
    pub fn fault(&mut self, words: &[&str]) -> Judged {
        self.is_calm = false;
        match *words {
            ["power-cut", ref names @ ..] => {
                let hosts = names.iter().map(|name| number(name));
                Host::cut_power(&Vec::from_iter(hosts.clone().map(|n| self.lab.host(n))));
                self.harms.extend(hosts.map(|n| (n, Harm::Offline)));
            }
            ["crash", volume] => {
                for pid in self.ledgers(volume) {
                    // The process may have ended by itself.
                    let _ = kill(Pid::from_raw(pid), Signal::SIGKILL);
                }
            }
            ["restore-cluster"] => return self.restore_cluster(),
            ["until-down"] => wait_at_most(DOWN, || {
                self.nodes().map_or(true, |(_, all)| all.iter().any(|it| it.status == "Down"))
            }),
            ["mend"] => self.mend(HOSTS),
            [fault, host, ref args @ ..] => self.harm(number(host), fault, args),
            _ => panic!("no such step: {words:?}"),
        }
        Ok(())
    }

    fn harm(&mut self, n: usize, fault: &str, args: &[&str]) {
        let host = self.lab.host(n);
        let ((), harm) = match (fault, args) {
            ("kill-daemon" | "stop-daemon" | "stall-daemon", []) if !self.is_awake(n) => return,
            ("kill-daemon", []) => return host.kill9(),
            ("stop-daemon", []) => return host.stop(),
            ("stall-daemon", []) => (host.freeze(true), Harm::Stalled),
            ("stall-host", []) => (host.suspend(true), Harm::Stalled),
            ("fill-disk", []) => (host.fill_disk(true), Harm::Full),
            ("clock", [offset]) => (host.clock(offset), Harm::WrongClock),
            ("remove-interface", []) => (self.lab.stop_vpn(n), Harm::Offline),
            ("cut-cable", []) => (self.lab.cut_vpn(n), Harm::Offline),
            _ => panic!("no such fault: {fault} {args:?}"),
        };
        self.harms.insert((n, harm));
    }

    /// Ends the faults of these hosts, and starts their daemons as a service manager would.
    pub fn mend(&mut self, hosts: impl IntoIterator<Item = usize>) {
        let mut started = Vec::new();
        for n in hosts {
            let host = self.lab.host(n);
            for (_, harm) in self.harms.iter().filter(|it| it.0 == n) {
                match harm {
                    Harm::Full => host.fill_disk(false),
                    Harm::WrongClock => host.clock("+0"),
                    Harm::Offline => self.lab.connect_vpn(n),
                    Harm::Stalled => host.suspend(false),
                }
            }
            self.harms.retain(|it| it.0 != n);
            if host.has_died() {
                self.log(&format!("  the daemon of n{n} starts"));
                host.start_with(&["--insecure-registry", REGISTRY]);
                started.push(n);
            }
        }
        for n in started {
            wait_at_most(TIMEOUT, || !self.is_awake(n) || self.ask(n, "version").code == 0);
        }
    }

    /// Gives up all managers, and restores the last backup of the cluster. Workers keep their faults.
    fn restore_cluster(&mut self) -> Judged {
        self.finish_commands()?;
        // Nodes do not follow a manager that was restored with a former root certificate.
        let Some(heir) = self.backed_up_on.filter(|_| !self.has_new_root) else { return Ok(()) };
        let managers = Vec::from_iter(HOSTS.filter(|n| *n == heir || self.has_store(*n)));
        self.mend(managers.clone());
        for n in managers {
            self.order(n, "cluster leave --force");
        }
        let restore = "cluster restore --advertise-addr vpn0 cluster.backup";
        if self.order(heir, restore) || self.order_with_key(heir, restore) {
            return Ok(());
        }
        Err(Verdict::BadBackup.because("the backup of the cluster cannot be restored"))
    }
}

fn wait_at_most(time: Duration, mut is_done: impl FnMut() -> bool) {
    let end = Instant::now() + time;
    while !is_done() && Instant::now() < end {
        sleep(Duration::from_millis(300));
    }
}
