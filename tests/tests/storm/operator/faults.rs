//! The steps of a script that are no commands: faults, and their end.

use std::{
    fs,
    thread::sleep,
    time::{Duration, Instant},
};

use nix::{
    sys::{
        signal::{Signal, kill},
        stat::Mode,
    },
    unistd::{Pid, mkfifo},
};
use weft_tests::{Host, TIMEOUT};

use super::{
    Judged, Verdict,
    stack::REGISTRY,
    visitor::PAGE,
    world::{HOSTS, World, number},
};

/// A fault that lasts until it is mended, other than a daemon that has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Harm {
    Full,
    WrongClock,
    Offline,
    Stalled,
    ReadOnly,
    Lossy,
    /// The web servers pass their health check, and answer no visitor.
    Hanging,
}

/// Time after which a silent node is down, also for a program without short timers.
const DOWN: Duration = Duration::from_secs(12);

impl World {
    pub fn fault(&mut self, words: &[&str]) -> Judged {
        let was_calm = std::mem::replace(&mut self.is_calm, false);
        match *words {
            ["power-cut", ref names @ ..] => {
                let hosts = names.iter().map(|name| number(name));
                Host::cut_power(&Vec::from_iter(hosts.clone().map(|n| self.lab.host(n))));
                for n in hosts.clone() {
                    self.harms.remove(&(n, Harm::ReadOnly));
                }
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
            ["hang"] => {
                // Weft cannot tell a page that it has never seen answer from a long poll.
                if was_calm && let Ok((_, nodes)) = self.nodes() {
                    let visit = self.visit(&nodes);
                    self.log(&format!("  the last visit before the hang: {visit:?}"));
                }
                self.hang(true);
                self.harms.extend(HOSTS.map(|n| (n, Harm::Hanging)));
            }
            ["mend"] => self.mend(HOSTS),
            [fault, host, ref args @ ..] => self.harm(number(host), fault, args),
            _ => panic!("no such step: {words:?}"),
        }
        match self.harms.first() {
            // Weft reports a loss of more than 10 %.
            _ if matches!(words[..], ["lose", _, "10"]) => Ok(()),
            Some(&(_, harm @ (Harm::Hanging | Harm::ReadOnly | Harm::Lossy))) if was_calm => {
                self.judge_report(harm)
            }
            _ => Ok(()),
        }
    }

    /// Makes the visitors' page a pipe without a writer in each web server, or a file again.
    fn hang(&self, hangs: bool) {
        for pid in self.web_servers() {
            let page = format!("/proc/{pid}/root/www{PAGE}");
            // The server may have ended, or its disk may be broken.
            let _ = fs::remove_file(&page).and_then(|()| match hangs {
                true => Ok(mkfifo(page.as_str(), Mode::S_IRWXU)?),
                false => fs::write(&page, ""),
            });
        }
    }

    fn harm(&mut self, n: usize, fault: &str, args: &[&str]) {
        let host = self.lab.host(n);
        let ((), harm) = match (fault, args) {
            ("kill-daemon" | "stop-daemon" | "stall-daemon", []) if !self.is_awake(n) => return,
            ("kill-daemon", []) => return host.kill9(),
            ("stop-daemon", []) => return host.stop(),
            ("stall-daemon", []) => (host.freeze(true), Harm::Stalled),
            ("stall-host", []) => (host.suspend(true), Harm::Stalled),
            ("fill-disk" | "break-disk", _) if self.harms.contains(&(n, Harm::ReadOnly)) => return,
            ("break-disk", []) => (host.break_disk(), Harm::ReadOnly),
            ("lose", [percent]) => {
                (self.lab.lose_in_vpn(n, percent.parse().expect("a percentage")), Harm::Lossy)
            }
            ("fill-disk", [left]) => {
                (host.leave_free(left.parse().expect("mebibytes")), Harm::Full)
            }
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
            if self.harms.contains(&(n, Harm::ReadOnly)) {
                Host::cut_power(&[host]);
                self.harms.insert((n, Harm::Offline));
            }
            for (_, harm) in self.harms.iter().filter(|it| it.0 == n) {
                match harm {
                    Harm::Full => host.fill_disk(false),
                    Harm::WrongClock => host.clock("+0"),
                    Harm::Offline => {
                        self.lab.connect_vpn(n);
                        self.add_second_address(n);
                    }
                    Harm::ReadOnly => {}
                    Harm::Lossy => self.lab.lose_in_vpn(n, 0),
                    Harm::Hanging => self.hang(false),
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
        self.intent.forget();
        self.guards.forget();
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
