//! Parts of a machine that outlive the daemon: containers, external network namespaces and the
//! kernel.

use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::SystemTime,
};

use rand::{RngExt as _, SeedableRng as _, rngs::StdRng};
use tokio::sync::{Notify, watch};
use weft_overlay::{
    Netns, Op,
    fake::FakeKernel,
    kernel::state::{LinkKind, Object},
};
use weft_worker::host::netns::Identity;
use weft_worker::runtime::{ContainerConfig, ContainerId, Exit, Found, Phase, Status};

use super::clock::SimClock;

/// Kernel parameters that the data plane reads or sets.
const PARAMETERS: [(&str, &str); 8] = [
    ("net/ipv4/ip_forward", "0"),
    ("net/ipv6/conf/all/forwarding", "0"),
    ("net/bridge/bridge-nf-call-iptables", "1"),
    ("net/bridge/bridge-nf-call-ip6tables", "1"),
    ("net/ipv4/neigh/default/gc_thresh1", "128"),
    ("net/ipv4/neigh/default/gc_thresh2", "512"),
    ("net/ipv4/neigh/default/gc_thresh3", "1024"),
    ("net/ipv6/neigh/default/gc_thresh1", "128"),
];
const MTU: u32 = 1500;
/// Exit code of a container that was ended by SIGTERM.
const TERMINATED: i32 = 143;
/// Exit code of a container that has crashed.
const CRASHED: i32 = 1;
/// Number of operations that a stuck kernel rejects: enough for several seconds of retries.
const STUCK_OPERATIONS: usize = 60;
const SIGTERM: i32 = 15;

/// A machine. Clones are the same one.
#[derive(Clone)]
pub(super) struct Machine {
    clock: SimClock,
    inner: Arc<Mutex<Inner>>,
    /// Notifies the daemon of manual changes in the kernel.
    pub(super) changed_manually: Arc<Notify>,
}

pub(super) struct Inner {
    pub(super) random: StdRng,
    pub(super) containers: BTreeMap<ContainerId, Container>,
    pub(super) namespaces: BTreeMap<PathBuf, Identity>,
    /// Namespaces that the daemon keeps open, by the ID of the attachment.
    pub(super) held: BTreeMap<ContainerId, PathBuf>,
    last_namespace: u64,
    pub(super) kernel: FakeKernel,
    /// Scheduled ends of containers, by time, with their exit codes.
    ends: BTreeMap<(u64, ContainerId), i32>,
    last_pid: i32,
    /// Whether containers end by themselves, and operations of the runtime fail at random.
    pub(super) random_faults: bool,
    pub(super) changes: u64,
    /// Notifications that the reconciler has not taken yet.
    pub(super) changed: weft_overlay::kernel::watch::Changed,
    /// Operations that a full round would take after a partial one.
    pub(super) missed: Vec<String>,
}

pub(super) struct Container {
    /// `None` during the creation.
    pub(super) config: Option<ContainerConfig>,
    pub(super) phase: Phase,
    /// Process ID of the shim, or 0.
    pub(super) shim: i32,
    /// Whether the machine has lost its power since the container was created.
    pub(super) rebooted: bool,
    pub(super) pid: Option<i32>,
    /// Receives the exit status.
    pub(super) end: watch::Sender<Option<Exit>>,
}

impl Machine {
    pub(super) fn new(clock: SimClock, seed: u64) -> Self {
        let inner = Inner {
            random: StdRng::seed_from_u64(seed),
            containers: BTreeMap::new(),
            namespaces: BTreeMap::new(),
            held: BTreeMap::new(),
            last_namespace: 0,
            kernel: new_kernel(),
            ends: BTreeMap::new(),
            last_pid: 1,
            random_faults: true,
            changes: 0,
            changed: Default::default(),
            missed: Vec::new(),
        };
        Self { clock, inner: Arc::new(Mutex::new(inner)), changed_manually: Arc::default() }
    }

    /// A poisoned lock is safe to use: no change can panic halfway.
    pub(super) fn lock(&self) -> MutexGuard<'_, Inner> {
        self.inner.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the simulated time in milliseconds.
    pub(super) fn now(&self) -> u64 {
        self.clock.now()
    }

    /// Ends the containers whose scheduled time has come.
    pub(super) fn tick(&self) {
        let now = self.clock.now();
        let mut inner = self.lock();
        while let Some(entry) = inner.ends.first_entry() {
            if entry.key().0 > now {
                return;
            }
            let ((_, id), code) = entry.remove_entry();
            inner.end(&id, code);
        }
    }

    /// Simulates a power failure: only the disk keeps its data.
    pub(super) fn lose_power(&self) {
        let mut inner = self.lock();
        inner.ends.clear();
        inner.kernel = new_kernel();
        inner.namespaces.clear();
        inner.held.clear();
        inner.changes += 1;
        for container in inner.containers.values_mut() {
            container.shim = 0;
            container.pid = None;
            container.rebooted = true;
            if !matches!(container.phase, Phase::Exited(_)) {
                container.phase = Phase::Failed { reason: "its shim died".to_owned() };
            }
        }
    }

    /// Simulates a replacement of the machine: all data is lost.
    pub(super) fn wipe(&self) {
        self.lose_power();
        self.lock().containers.clear();
    }

    /// Creates an external network namespace and returns its path.
    pub(super) fn open_namespace(&self) -> PathBuf {
        let mut inner = self.lock();
        inner.last_namespace += 1;
        let (path, identity) =
            (namespace_path(inner.last_namespace), namespace_identity(inner.last_namespace));
        inner.namespaces.insert(path.clone(), identity);
        path
    }

    /// Removes an external namespace, as the kernel does when its last process ends.
    pub(super) fn close_namespace(&self, path: &Path) {
        let mut inner = self.lock();
        inner.namespaces.remove(path);
        let held: Vec<_> =
            inner.held.iter().filter(|(_, of)| *of == path).map(|(id, _)| id.clone()).collect();
        for id in held {
            inner.close_held(&id);
        }
        drop(inner);
        self.changed_manually.notify_one();
    }

    /// Keeps a namespace open for the daemon. Returns `false` if it does not exist.
    pub(super) fn hold(&self, id: &ContainerId, path: &Path) -> bool {
        let mut inner = self.lock();
        if !inner.namespaces.contains_key(path) {
            return false;
        }
        if inner.held.insert(id.clone(), path.to_owned()).is_none()
            && let Some(key) = sandbox_key(id)
        {
            inner.changes += 1;
            inner.kernel.open_sandbox(&key);
        }
        true
    }

    /// Releases the namespace of an attachment.
    pub(super) fn release(&self, id: &ContainerId) {
        self.lock().close_held(id);
    }

    /// Removes a random object of the data plane, as an administrator could do manually. Returns
    /// its description.
    pub(super) fn remove_random_object(&self) -> Option<String> {
        let mut inner = self.lock();
        let removable: Vec<(Netns, Object)> = inner
            .kernel
            .state
            .namespaces
            .iter()
            .flat_map(|(netns, objects)| objects.values().map(move |o| (netns.clone(), o.clone())))
            .filter(|(_, object)| match object {
                Object::Link(_, link) => link.kind != LinkKind::Loopback,
                Object::Sysctl(..) => false,
                _ => true,
            })
            .collect();
        if removable.is_empty() {
            return None;
        }
        let chosen = inner.random.random_range(0..removable.len());
        let (netns, object) = removable[chosen].clone();
        let op = Op::remove(netns, object);
        let text = op.to_string();
        inner.changes += 1;
        if let Netns::Sandbox(key) = &op.netns {
            inner.changed.in_nftables.insert(key.clone());
        }
        inner.changed.whole_host = true;
        let done = inner.kernel.execute_manually(&op);
        drop(inner);
        self.changed_manually.notify_one();
        done.is_ok().then_some(text)
    }

    /// Makes some of the kernel's next operations fail.
    pub(super) fn fail_some_operations(&self) {
        let mut inner = self.lock();
        for _ in 0..20 {
            let fails = inner.random.random_ratio(1, 4);
            inner.kernel.failures.push_back(fails);
        }
    }

    /// Makes all of the kernel's next operations fail.
    pub(super) fn fail_all_operations(&self) {
        self.lock().kernel.failures.extend([true; STUCK_OPERATIONS]);
    }

    /// Returns whether a container on this machine has an address.
    pub(super) fn has_addresses(&self) -> bool {
        let inner = self.lock();
        let sandboxes = inner
            .kernel
            .state
            .namespaces
            .iter()
            .filter(|(netns, _)| matches!(netns, Netns::Sandbox(_)));
        let mut objects = sandboxes.flat_map(|(_, objects)| objects.values());
        objects.any(|object| matches!(object, Object::Address(..)))
    }

    /// Ends all running containers, as if they had crashed.
    pub(super) fn end_all(&self) {
        let mut inner = self.lock();
        let running = |(id, container): (&ContainerId, &Container)| {
            (container.phase == Phase::Running).then(|| id.clone())
        };
        let all: Vec<_> = inner.containers.iter().filter_map(running).collect();
        all.iter().for_each(|id| inner.end(id, CRASHED));
    }

    pub(super) fn stop_random_faults(&self) {
        let mut inner = self.lock();
        inner.random_faults = false;
        inner.kernel.failures.clear();
    }
}

impl Inner {
    pub(super) fn pid(&mut self) -> i32 {
        self.last_pid += 1;
        self.last_pid
    }

    pub(super) fn random_fault(&mut self, one_in: u32) -> bool {
        self.random_faults && self.random.random_ratio(1, one_in)
    }

    /// Schedules the end of a container at a time in milliseconds.
    pub(super) fn end_at(&mut self, at: u64, id: &ContainerId, code: i32) {
        self.ends.insert((at, id.clone()), code);
    }

    pub(super) fn end(&mut self, id: &ContainerId, code: i32) {
        let Some(container) = self.containers.get_mut(id) else { return };
        if container.phase != Phase::Running {
            return;
        }
        let signal = (code == TERMINATED).then_some(SIGTERM);
        let finished = SystemTime::UNIX_EPOCH;
        let exit = Exit { code, signal, oom: false, finished, error: None };
        container.phase = Phase::Exited(exit.clone());
        container.pid = None;
        container.end.send_replace(Some(exit));
    }

    /// Ends a container with SIGTERM.
    pub(super) fn terminate(&mut self, id: &ContainerId) {
        self.end(id, TERMINATED);
    }

    /// Removes the network namespace of a container.
    pub(super) fn close(&mut self, id: &ContainerId) {
        self.changes += 1;
        self.changed.whole_host = true;
        self.kernel.close_sandbox(id.as_str());
        if let Some(container) = self.containers.get_mut(id) {
            container.shim = 0;
        }
    }

    fn close_held(&mut self, id: &ContainerId) {
        self.held.remove(id);
        if let Some(key) = sandbox_key(id) {
            self.changes += 1;
            self.changed.whole_host = true;
            self.kernel.close_sandbox(&key);
        }
    }

    pub(super) fn found(&self) -> Vec<Found> {
        let found = self.containers.iter().map(|(id, container)| Found {
            paused: false,
            rebooted: container.rebooted,
            id: id.clone(),
            config: container.config.clone(),
            status: container.status(),
            missing: Vec::new(),
        });
        found.collect()
    }
}

impl Container {
    pub(super) fn status(&self) -> Status {
        Status {
            phase: self.phase.clone(),
            pid: self.pid,
            shim_pid: self.shim,
            dns_port: None,
            created: None,
            started: None,
            log_lost: 0,
        }
    }
}

fn new_kernel() -> FakeKernel {
    let mut kernel = FakeKernel::new(PARAMETERS);
    kernel.facts.underlay_mtu = Some(MTU);
    kernel
}

/// Returns the sandbox key of an attachment in the kernel.
fn sandbox_key(id: &ContainerId) -> Option<String> {
    let id: weft_model::AttachmentId = id.as_str().parse().ok()?;
    Some(weft_worker::network::desired::key_of(weft_model::object::Holder::External(id)))
}

/// Returns the path of a machine's n-th namespace.
fn namespace_path(number: u64) -> PathBuf {
    format!("/netns/{number}").into()
}

/// Returns the identity of a machine's n-th namespace.
fn namespace_identity(number: u64) -> Identity {
    let text = format!(r#"{{"device":4,"inode":{number},"boot":"simulated"}}"#);
    serde_json::from_str(&text).expect("the identity is valid")
}
