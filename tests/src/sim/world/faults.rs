//! Injection of the faults that `chaos` has chosen.

use std::time::Duration;

use rand::{RngExt as _, SeedableRng as _, rngs::StdRng};

use super::World;
use crate::sim::{
    HOSTS,
    caller::Caller,
    chaos::{self, Fault},
    clock::millis,
    ids::{CLIENTS, HostId, host_name},
    keys,
    net::Impairment,
};

/// Duration of fault injection, normally and in a soak.
const FAULT_TIME: (Duration, Duration) = (Duration::from_secs(10), Duration::from_secs(40));

impl World {
    pub(super) fn inject_faults(&mut self) {
        let duration = if crate::soak() { FAULT_TIME.1 } else { FAULT_TIME.0 };
        let end = self.clock.now() + millis(duration);
        for (after, fault) in chaos::targeted(&mut self.targeted_random, millis(duration)) {
            self.schedule(after, fault);
        }
        while self.clock.now() < end && self.trace.violations().is_empty() {
            if self.scheduled.is_empty() || self.random.random_ratio(1, 400) {
                for (after, fault) in chaos::random_faults(&mut self.random) {
                    self.schedule(after, fault);
                }
            }
            self.tick();
        }
    }

    fn schedule(&mut self, after: u64, fault: Fault) {
        self.scheduled_count += 1;
        self.scheduled.insert((self.clock.now() + after, self.scheduled_count), fault);
    }

    pub(super) fn inject(&mut self, fault: Fault) {
        match fault {
            Fault::Kill(host, death) => self.host_mut(host).kill(death),
            Fault::Start(host) => self.host_mut(host).start(),
            Fault::Wipe(host) => self.host_mut(host).wipe(),
            Fault::Pause(host) => self.host_mut(host).pause(),
            Fault::Resume(host) => self.host_mut(host).resume(),
            Fault::Isolate(hosts) => self.isolate(&hosts),
            Fault::IsolateLeader => {
                if let Some((leader, _)) = self.leader() {
                    self.isolate(&[leader, HOSTS]);
                }
            }
            Fault::CutOneWay { from, to } => {
                self.trace.note("net", format!("cut from {from} to {to}"));
                self.net.cut(from, to);
            }
            Fault::Heal => {
                self.trace.note("net", "no more cuts");
                self.net.heal();
            }
            Fault::Impairment(impairment) => {
                self.trace.note("net", format!("{impairment:?}"));
                self.net.set_impairment(impairment);
            }
            Fault::SlowDisk(host, takes) => {
                self.trace.note(&host_name(host), format!("disk sync takes {takes:?}"));
                self.host_mut(host).site.disk.set_sync_time(takes);
            }
            Fault::KernelFailures(host) => {
                self.trace.note(&host_name(host), "kernel operations fail at random");
                self.host_mut(host).site.machine.fail_some_operations();
            }
            Fault::RotateDuringPartition => self.rotate_during_partition(),
            Fault::StuckKernel => self.end_containers_with_stuck_kernel(),
            Fault::EndContainers => self.end_containers(),
            Fault::RemoveObject(host) => {
                // If this host has no removable object, use the next host that has one.
                for host in (host..=HOSTS).chain(1..host) {
                    if let Some(what) = self.host_mut(host).site.machine.remove_random_object() {
                        self.trace.note(&host_name(host), format!("removed manually: {what}"));
                        break;
                    }
                }
            }
        }
    }

    /// Rotates a key while a node that needs the new one is isolated.
    fn rotate_during_partition(&mut self) {
        let pairs = keys::encrypted_pairs(&self.hosts);
        if pairs.is_empty() {
            return;
        }
        let (near, far, node) = pairs[self.targeted_random.random_range(0..pairs.len())];
        self.isolate(&[far]);
        let name = format!("apart{}", self.clock.now());
        let random = StdRng::seed_from_u64(self.targeted_random.random());
        let (net, trace, expected) = (self.net.clone(), self.trace.clone(), self.expected.clone());
        let mut caller = Caller::new(&name, net, trace, expected, random);
        self.clients.spawn(async move { caller.rotate_key(near, node).await });
    }

    /// Ends all containers while the kernel of one machine with addresses rejects every operation.
    fn end_containers_with_stuck_kernel(&mut self) {
        let holders: Vec<_> =
            self.hosts.iter().filter(|host| host.site.machine.has_addresses()).collect();
        if !holders.is_empty() {
            let host = holders[self.targeted_random.random_range(0..holders.len())];
            self.trace.note(&host_name(host.id()), "all kernel operations fail");
            host.site.machine.fail_all_operations();
        }
        self.end_containers();
    }

    fn end_containers(&self) {
        self.trace.note("all", "all containers end");
        self.hosts.iter().for_each(|host| host.site.machine.end_all());
    }

    /// Isolates hosts. Clients can still reach the other hosts.
    pub(super) fn isolate(&self, isolated: &[HostId]) {
        self.trace.note("net", format!("{isolated:?} cut off"));
        for other in (CLIENTS..=HOSTS).filter(|host| !isolated.contains(host)) {
            for inside in isolated {
                self.net.cut(*inside, other);
                self.net.cut(other, *inside);
            }
        }
    }

    pub(super) fn end_faults(&mut self) {
        self.trace.note("all", "no more faults");
        self.scheduled.clear();
        self.net.heal();
        self.net.set_impairment(Impairment::NONE);
        for host in &mut self.hosts {
            host.site.machine.stop_random_faults();
            host.resume();
            host.start();
        }
    }
}
