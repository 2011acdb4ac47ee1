//! Keeps one impairment in the kernel for each place of each fault that is in force. Blocks.

use std::{collections::BTreeMap, sync::Arc, time::Instant};

use weft_model::{assignments::FaultItem, fault::FaultId};
use weft_overlay::{
    NetnsRef,
    kernel::{
        KernelError,
        fault::{Counters, Flow, Impairment, Pacer, sweep},
    },
};
use weft_proto::v1::FaultCounters;

use super::{
    LocalFault,
    flows::Place,
    ledger::{Entry, Ledger},
};

/// Most empty tables that wait in one place for the other faults there to end.
const STOPPED_MAX: usize = 16;

#[derive(Debug)]
pub(super) struct Wanted {
    pub(super) id: FaultId,
    pub(super) item: Arc<FaultItem>,
    pub(super) flows: BTreeMap<Place, Vec<Flow>>,
}

#[derive(Debug)]
pub(super) struct Applier {
    ledger: Ledger,
    wanted: Vec<Wanted>,
    applied: BTreeMap<FaultId, Applied>,
    /// Impairments that have ended. Removing one would drop the packets that others in its place hold.
    stopped: BTreeMap<Place, BTreeMap<FaultId, Impairment>>,
}

#[derive(Debug, Default)]
struct Applied {
    places: BTreeMap<Place, Running>,
    /// The rate of a fault between nodes is that of the whole node.
    pacer: Pacer,
    /// Counters of the places that have gone.
    past: Counters,
}

#[derive(Debug)]
struct Running {
    impairment: Impairment,
    written: Option<(Vec<Flow>, Instant)>,
}

impl Applier {
    pub(super) fn new(ledger: Ledger) -> Self {
        Self { ledger, wanted: Vec::new(), applied: BTreeMap::new(), stopped: BTreeMap::new() }
    }

    /// Replaces the wanted faults. With `sandboxes`, removes other tables from them and from the host.
    pub(super) fn want(&mut self, wanted: Vec<Wanted>, sandboxes: Option<Vec<NetnsRef>>) {
        self.wanted = wanted;
        let Some(sandboxes) = sandboxes else { return };
        for netns in sandboxes.iter().map(Some).chain([None]) {
            let is_here = |it: &Wanted| it.flows.keys().any(|place| netns_of(place) == netns);
            let kept =
                self.wanted.iter().filter(|it| is_here(it) && end_of(&self.ledger, it).is_some());
            if let Err(error) = sweep(netns, &kept.map(|it| it.id.0).collect::<Vec<_>>()) {
                tracing::warn!(%error, "failed to remove the tables of ended faults");
            }
        }
    }

    pub(super) fn set_end(&mut self, id: FaultId, serial: u64, ends: Instant) {
        if let Some(wanted) = self.wanted.iter().find(|wanted| wanted.id == id) {
            self.ledger.set(id, Entry { created: wanted.item.created, serial, ends });
        }
    }

    /// Makes the kernel match, and returns the wanted faults with their counters.
    pub(super) fn apply(&mut self) -> Vec<(LocalFault, FaultCounters)> {
        self.stop_unwanted();
        let Self { ledger, wanted, applied, stopped } = self;
        let faults = Vec::from_iter(wanted.iter().map(|wanted| {
            let (id, item) = (wanted.id, Arc::clone(&wanted.item));
            let (applied, entry) = (applied.entry(id).or_default(), ledger.get(id, item.created));
            let mut error = String::new();
            if let Some(end) = end_of(ledger, wanted) {
                for place in wanted.flows.keys() {
                    // The new impairment takes over the table of an earlier one, with its counter.
                    if let Some(mut earlier) =
                        stopped.get_mut(place).and_then(|all| all.remove(&id))
                    {
                        let dropped = earlier.counters().unwrap_or_default().dropped;
                        applied.past.dropped = applied.past.dropped.saturating_sub(dropped);
                        earlier.leave();
                    }
                    if let Err(refusal) = applied.write(wanted, place, end) {
                        error = refusal.to_string();
                    }
                }
            }
            let (serial, ends) = (entry.map_or(0, |it| it.serial), entry.map(|it| it.ends));
            (LocalFault { id, item, serial, ends, error }, applied.counters())
        }));
        stopped.retain(|place, all| {
            all.len() <= STOPPED_MAX && applied.values().any(|it| it.places.contains_key(place))
        });
        ledger.retain(|id, created| {
            wanted.iter().any(|it| (it.id, it.item.created) == (id, created))
        });
        faults
    }

    fn stop_unwanted(&mut self) {
        for (id, applied) in &mut self.applied {
            let wanted =
                self.wanted.iter().find(|it| it.id == *id && end_of(&self.ledger, it).is_some());
            for (place, mut running) in std::mem::take(&mut applied.places) {
                if wanted.is_some_and(|wanted| wanted.flows.contains_key(&place)) {
                    applied.places.insert(place, running);
                    continue;
                }
                applied.past = applied.past + running.impairment.counters().unwrap_or_default();
                // An impairment that cannot be stopped is dropped, which deletes its table.
                if running.impairment.stop().is_ok() {
                    self.stopped.entry(place).or_default().insert(*id, running.impairment);
                }
            }
        }
        self.applied.retain(|id, _| self.wanted.iter().any(|wanted| wanted.id == *id));
    }
}

/// A daemon that stops leaves partitions and loss in force.
impl Drop for Applier {
    fn drop(&mut self) {
        let places =
            std::mem::take(&mut self.applied).into_values().flat_map(|it| it.places.into_values());
        places.for_each(|running| running.impairment.leave());
    }
}

impl Applied {
    fn write(&mut self, wanted: &Wanted, place: &Place, end: Instant) -> Result<(), KernelError> {
        let (spec, flows) = (&wanted.item.spec, &wanted.flows[place]);
        if !self.places.contains_key(place) {
            let pacer = if spec.is_between_nodes() { self.pacer.clone() } else { Pacer::default() };
            let impairment =
                match Impairment::open(netns_of(place), wanted.id.0, spec.effect, pacer) {
                    // The container has just ended.
                    Err(_) if netns_of(place).is_some_and(|netns| !netns.0.exists()) => {
                        return Ok(());
                    }
                    opened => opened?,
                };
            self.places.insert(place.clone(), Running { impairment, written: None });
        }
        let Some(running) = self.places.get_mut(place) else { return Ok(()) };
        let is_same = running.written.as_ref().is_some_and(|it| (&it.0, it.1) == (flows, end));
        if !is_same || !running.impairment.is_intact() {
            running.written = None;
            running.impairment.select(flows, Some(end))?;
            running.written = Some((flows.clone(), end));
        }
        Ok(())
    }

    fn counters(&mut self) -> FaultCounters {
        let present = self.places.values_mut().filter_map(|it| it.impairment.counters().ok());
        let Counters { delayed, dropped, overflowed } = present.fold(self.past, |sum, it| sum + it);
        FaultCounters { delayed, dropped, overflowed }
    }
}

/// Returns the end of a fault that is in force.
fn end_of(ledger: &Ledger, wanted: &Wanted) -> Option<Instant> {
    Some(ledger.get(wanted.id, wanted.item.created)?.ends).filter(|ends| *ends > Instant::now())
}

fn netns_of(place: &Place) -> Option<&NetnsRef> {
    place.as_ref().map(|(_, netns)| netns)
}
