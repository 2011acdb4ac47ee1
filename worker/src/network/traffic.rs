//! Records who connects to what, and opens the addresses of allowed names.
//!
//! The kernel counts by address. [`record`] turns that into rows by name, with the assignments and
//! with the DNS answers that [`answers`] has seen.

mod answers;
mod record;

use std::{
    collections::BTreeSet,
    net::IpAddr,
    path::Path,
    sync::{Arc, Mutex},
    time::{Duration, SystemTime},
};

use weft_model::{Assignments, assignments::Item};
use weft_overlay::{
    Dataplane, Reconciler, ReconcilerError,
    kernel::{KernelError, traffic::TrafficSets},
};
use weft_proto::v1;

use self::{
    answers::Answers,
    record::{Attempts, Record},
};
use super::desired::AssignmentIndex;
use crate::mutex::lock;

const INTERVAL: Duration = Duration::from_secs(10);

#[derive(Debug)]
pub struct Traffic {
    counting: Mutex<Counting>,
    /// Locked by each forwarded query, and so never while counters are read.
    answers: Mutex<Answers>,
}

#[derive(Debug)]
struct Counting {
    sets: TrafficSets,
    record: Record,
    /// The assignments under which the unread packets were sent.
    assignments: Arc<Assignments>,
    /// The setting that keeps this node from counting.
    disabled_by: Option<&'static str>,
}

impl Traffic {
    pub(crate) fn open(
        kernel: &Reconciler,
        state_dir: &Path,
        run_dir: &Path,
        disabled_by: Option<&'static str>,
    ) -> Result<Self, ReconcilerError> {
        let counting = Counting {
            sets: kernel.traffic_sets()?,
            record: Record::open(state_dir),
            assignments: Arc::default(),
            disabled_by,
        };
        Ok(Self {
            counting: counting.into(),
            answers: Answers::open(kernel.traffic_sets()?, run_dir).into(),
        })
    }

    pub(crate) async fn run(self: Arc<Self>) {
        loop {
            tokio::time::sleep(INTERVAL).await;
            let this = Arc::clone(&self);
            let _ = weft_proto::task::spawn_blocking(move || {
                this.read_or_log(&mut lock(&this.counting))
            })
            .await;
        }
    }

    /// Takes new assignments, before the kernel has them.
    pub(crate) async fn follow(self: Arc<Self>, next: Arc<Assignments>) {
        let _ = weft_proto::task::spawn_blocking(move || {
            let mut counting = lock(&self.counting);
            if Arc::ptr_eq(&counting.assignments, &next) {
                return;
            }
            let gone =
                counting.assignments.items.others().iter().flat_map(|(key, item)| match item {
                    Item::Endpoint(it) if next.items.get(key).is_none() => &it.addresses[..],
                    _ => &[],
                });
            let gone = BTreeSet::from_iter(gone.copied());
            // After this, and after a crash, nothing tells whose these addresses were.
            if !gone.is_empty() {
                self.read_or_log(&mut counting);
                if counting.record.counts_any(&gone) {
                    counting.record.save();
                }
            }
            counting.record.belongs_to(&next, SystemTime::now());
            counting.assignments = next;
        })
        .await;
    }

    /// Opens what tasks have resolved already, before the kernel restricts them.
    pub(crate) fn prepare(&self, desired: &Dataplane) {
        lock(&self.answers).prepare(desired);
    }

    /// Closes what the rules no longer allow, after the kernel has the new ones.
    pub(crate) fn settle(&self, verify: bool) {
        lock(&self.answers).settle(verify);
    }

    pub(crate) fn flows(&self) -> Result<v1::ListFlowsResponse, KernelError> {
        let mut counting = lock(&self.counting);
        self.read(&mut counting)?;
        let mut answer = counting.record.to_wire(&AssignmentIndex::new(&counting.assignments));
        answer.notices.extend(
            counting
                .disabled_by
                .map(|key| format!("records nothing, because it has {key} = false")),
        );
        Ok(answer)
    }

    pub(crate) fn save(&self) {
        let mut counting = lock(&self.counting);
        self.read_or_log(&mut counting);
        counting.record.save();
    }

    fn read_or_log(&self, counting: &mut Counting) {
        if let Err(error) = self.read(counting) {
            tracing::debug!(%error, "failed to read the counters of connections");
        }
    }

    fn read(&self, counting: &mut Counting) -> Result<(), KernelError> {
        let Counting { sets, record, assignments, disabled_by } = counting;
        if disabled_by.is_some() || !record.belongs_to(assignments, SystemTime::now()) {
            return Ok(());
        }
        let grown = record.advance(sets.counters()?, sets.uncounted()?);
        let lookups = lock(&self.answers).take_lookups();
        if !(grown.is_empty() && lookups.is_empty()) {
            let index = AssignmentIndex::new(assignments);
            let (members, nodes) = (index.by_address(), node_addresses(&index));
            let party =
                |address| members.get(&address).and_then(|(id, it)| Some((*id, index.party(it)?)));
            for (counter, count) in grown {
                let ((from, address, port), is_denied) = (counter.connection, counter.is_denied);
                // `weft doctor` sends these from the task's namespace.
                if port.is_some_and(|(_, port)| {
                    weft_overlay::kernel::firewall::probe::is_destination(address, port)
                }) {
                    continue;
                }
                let Some((sender, source)) = party(from) else { continue };
                let (kind, unnamed) = match (counter.is_outbound, nodes.contains(&address)) {
                    (false, _) => (v1::FlowKind::Member, address.to_string()),
                    (true, true) => (v1::FlowKind::Node, "host".to_owned()),
                    (true, false) => (v1::FlowKind::Outside, address.to_string()),
                };
                let names = if counter.is_outbound {
                    lock(&self.answers).names(from, address)
                } else {
                    Vec::new()
                };
                let member = party(address).filter(|_| !counter.is_outbound).map(|(_, it)| it);
                let destination = member.unwrap_or((names.first().unwrap_or(&unnamed), ""));
                let attempts = Attempts {
                    sender,
                    source,
                    destination,
                    kind,
                    port,
                    is_denied,
                    address: Some(address),
                    count,
                };
                record.add(attempts);
                // The packets do not tell which of the names the program has meant.
                for name in names.iter().skip(1) {
                    record.add(Attempts { destination: (name, ""), count: 0, ..attempts });
                }
            }
            for ((from, name, is_denied), count) in lookups {
                let Some((sender, source)) = party(from) else { continue };
                let (destination, kind) = ((&*name, ""), v1::FlowKind::Lookup);
                record.add(Attempts {
                    sender,
                    source,
                    destination,
                    kind,
                    port: None,
                    is_denied,
                    address: None,
                    count,
                });
            }
        }
        record.tidy(assignments, |idle| sets.remove_counters(idle))
    }
}

/// Returns the addresses that the host's table takes for those of nodes.
pub(crate) fn node_addresses(index: &AssignmentIndex<'_>) -> BTreeSet<IpAddr> {
    let own = nix::ifaddrs::getifaddrs()
        .into_iter()
        .flatten()
        .filter_map(|it| crate::host::facts::ip(it.address?));
    let gateways = index.networks.values().flat_map(|it| &it.subnets).map(|(_, gateway)| *gateway);
    let others = index.cluster.iter().flat_map(|cluster| cluster.host_addresses.iter().copied());
    own.chain(gateways).chain(index.members()).chain(others).collect()
}

impl weft_dns::server::Egress for Traffic {
    fn admits(&self, sandbox: &str, name: &str) -> bool {
        lock(&self.answers).admits(sandbox, name)
    }

    fn answered(&self, sandbox: &str, name: &str, addresses: &[IpAddr]) -> bool {
        let opened = lock(&self.answers).add(sandbox, name, addresses);
        opened
            .inspect_err(
                |error| tracing::warn!(%error, name, "failed to allow the addresses of a name"),
            )
            .is_ok()
    }
}
