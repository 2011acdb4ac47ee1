//! Records who connects to what.
//!
//! The kernel counts by address. [`record`] turns that into rows by name, with the assignments and
//! with the DNS answers that the [`Resolver`] has seen.

mod overflows;
mod record;

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
    path::Path,
    sync::Arc,
    time::{Duration, SystemTime},
};

use parking_lot::Mutex;
use weft_model::{Assignments, assignments::Item};
use weft_overlay::{
    Reconciler, ReconcilerError,
    kernel::{KernelError, traffic::TrafficSets},
};
use weft_proto::v1;

pub use self::overflows::Overflows;
use self::{
    overflows::Table,
    record::{Attempts, Record},
};
use super::{
    desired::AssignmentIndex,
    resolver::{Resolver, Usage},
};

const INTERVAL: Duration = Duration::from_secs(10);

#[derive(Debug)]
pub struct Traffic {
    counting: Mutex<Counting>,
    resolver: Arc<Resolver>,
    run_dir: std::path::PathBuf,
    overflows: Mutex<Overflows>,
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
        resolver: Arc<Resolver>,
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
            resolver,
            run_dir: run_dir.to_owned(),
            overflows: Mutex::default(),
        })
    }

    pub(crate) async fn run(self: Arc<Self>) {
        loop {
            let edge = weft_edge::Client::new(&self.run_dir).status().await;
            let this = Arc::clone(&self);
            // These fail only by a panic, which is logged.
            let _ = weft_proto::task::spawn_blocking(move || {
                this.count_overflows(edge.map_or(0, |status| status.refused))
            })
            .await;
            tokio::time::sleep(INTERVAL).await;
            let this = Arc::clone(&self);
            let _ = weft_proto::task::spawn_blocking(move || {
                this.read_or_log(&mut this.counting.lock())
            })
            .await;
        }
    }

    pub fn overflows(&self) -> Overflows {
        self.overflows.lock().clone()
    }

    fn count_overflows(&self, of_edge: u64) {
        let of_sets = {
            let sets = &mut self.counting.lock().sets;
            [
                (Table::UdpExchanges, sets.unrecorded_exchanges().ok()),
                (Table::Flows, sets.uncounted().ok()),
            ]
        };
        let of_helpers = [
            (Table::DnsQueries, Some(self.resolver.totals().overflows)),
            (Table::EdgeConnections, Some(of_edge)),
        ];
        for (table, count) in of_sets.into_iter().chain(of_helpers).chain(overflows::of_kernel()) {
            count.inspect(|count| self.overflows.lock().note(table, *count));
        }
    }

    /// Takes new assignments, before the kernel has them.
    pub(crate) async fn follow(self: Arc<Self>, next: Arc<Assignments>) {
        let _ = weft_proto::task::spawn_blocking(move || {
            let mut counting = self.counting.lock();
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

    pub(crate) fn flows(&self) -> Result<v1::ListFlowsResponse, KernelError> {
        let mut counting = self.counting.lock();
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
        let mut counting = self.counting.lock();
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
        let outbound = grown
            .iter()
            .filter(|(counter, _)| counter.is_outbound)
            .map(|(counter, _)| counter.connection);
        let Usage { lookups, names } =
            self.resolver.usage(outbound.map(|(from, to, _)| (from, to)).collect());
        let names = BTreeMap::from_iter(names);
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
                let names = names
                    .get(&(from, address))
                    .filter(|_| counter.is_outbound)
                    .map_or(&[][..], Vec::as_slice);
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
    let others = index.cluster.zip(index.node).map(|(cluster, node)| cluster.hosts(node.id));
    own.chain(gateways).chain(index.members()).chain(others.unwrap_or_default()).collect()
}
