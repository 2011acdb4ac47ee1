//! Resource use of containers.

use std::time::SystemTime;

use nix::unistd::{SysconfVar, sysconf};
use tonic::Status;
use weft_proto::v1::ContainerStats;
use weft_worker_runtime::{Embedded, Found};

use crate::api::Sources;
use crate::api::find::{Candidate, find};

/// ID and name of a container, and the container itself unless it has never run.
type Chosen = (String, String, Option<Found>);

/// Finds the named containers, or else all that run.
pub(super) async fn choose(sources: &Sources, names: &[String]) -> Result<Vec<Chosen>, Status> {
    let all = sources.all().await?;
    let chosen = |found: &Found| {
        (found.id.to_string(), Candidate::of(found).name.to_owned(), Some(found.clone()))
    };
    if names.is_empty() {
        return Ok(all.iter().filter(|found| found.status.pid.is_some()).map(chosen).collect());
    }
    let candidates: Vec<_> = all.iter().map(Candidate::of).collect();
    let named = |name: &String| -> Result<Chosen, Status> {
        let Some(own) = sources.own(name)? else {
            return Ok(chosen(&all[find(name, &candidates).map_err(|error| error.status())?]));
        };
        let id = own.id.to_string();
        let found = all.iter().find(|found| found.id.as_str() == id).cloned();
        Ok((id, own.spec.name.clone(), found))
    };
    names.iter().map(named).collect()
}

pub(super) fn measure(runtime: &Embedded, chosen: Vec<Chosen>) -> Vec<ContainerStats> {
    let memory = nix::sys::sysinfo::sysinfo().map_or(u64::MAX, |info| info.ram_total());
    let online_cpus =
        sysconf(SysconfVar::_NPROCESSORS_ONLN).ok().flatten().map_or(1, |count| count as u32);
    let measure = |(id, name, found): Chosen| {
        let mut stats = ContainerStats::default();
        if let Some(counters) = found.and_then(|found| runtime.meter(&found.id)?.counters()) {
            stats = counters;
            if !(1..memory).contains(&stats.memory_limit) {
                stats.memory_limit = memory;
            }
        }
        ContainerStats { id, name, online_cpus, time: Some(SystemTime::now().into()), ..stats }
    };
    chosen.into_iter().map(measure).collect()
}
