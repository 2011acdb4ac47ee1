//! Conversion of faults.

use std::{collections::BTreeSet, num::NonZeroU16, time::Duration};

use weft_model::{
    NodeId, State,
    fault::{Cut, DURATION_DEFAULT, Effect, Fault, FaultSpec, Loss, Party, Rate, check_duration},
    spec::{Field, Invalid, Protocol},
};

use super::value;
use crate::v1;

/// Prefix of a node among the sources and targets.
pub const NODE: &str = "node=";

/// Converts a fault as it is stored, without what only the nodes know.
pub fn fault(state: &State, fault: &Fault) -> v1::Fault {
    let hostname = |id| state.node(id).map(|node| node.description.hostname.clone());
    v1::Fault {
        id: fault.id.to_string(),
        meta: Some(value::meta(&fault.meta)),
        spec: Some(spec(&fault.spec, hostname)),
        time_left: (fault.serial > 0).then(|| value::duration(fault.ends.since(state.now()))),
        effect: fault.spec.effect.to_string(),
        ..v1::Fault::default()
    }
}

pub fn spec(spec: &FaultSpec, hostname: impl Fn(NodeId) -> Option<String>) -> v1::FaultSpec {
    let name = |party: &Party| match party {
        Party::Service { name, slot: None } => name.clone(),
        Party::Service { name, slot: Some(slot) } => format!("{name}.{slot}"),
        Party::Node(id) => format!("{NODE}{}", hostname(*id).unwrap_or_else(|| id.short())),
    };
    let side =
        |parties: &BTreeSet<Party>| Vec::from_iter(BTreeSet::from_iter(parties.iter().map(name)));
    let Effect { cut, delay, jitter, loss, rate } = spec.effect;
    let given = |span: Duration| (!span.is_zero()).then(|| value::duration(span));
    let direction = if spec.both { v1::FaultDirection::Both } else { v1::FaultDirection::OneWay };
    v1::FaultSpec {
        sources: side(&spec.from),
        targets: side(&spec.to),
        direction: direction.into(),
        ports: spec.ports.iter().map(|(protocol, port)| format!("{port}/{protocol}")).collect(),
        partition: cut.is_some(),
        reject: cut == Some(Cut::Reject),
        delay: given(delay),
        jitter: given(jitter),
        loss_percent: loss.percent(),
        rate_bits_per_second: rate.map_or(0, Rate::bits),
    }
}

/// Parses a spec without its sources and targets, which the caller looks up.
pub fn spec_of(wire: &v1::FaultSpec) -> Result<FaultSpec, Invalid> {
    let (percent, bits) = (wire.loss_percent, wire.rate_bits_per_second);
    let rate = (bits > 0).then(|| Rate::of_bits(bits)).transpose();
    let effect = Effect {
        cut: if wire.reject { Some(Cut::Reject) } else { wire.partition.then_some(Cut::Drop) },
        delay: value::span(Field::FaultDelay, wire.delay.as_ref())?.unwrap_or_default(),
        jitter: value::span(Field::FaultJitter, wire.jitter.as_ref())?.unwrap_or_default(),
        loss: Loss::of_percent(percent)
            .map_err(|why| Invalid::new(Field::FaultLoss, percent, why))?,
        rate: rate.map_err(|why| Invalid::new(Field::FaultRate, bits, why))?,
    };
    let both = match v1::FaultDirection::try_from(wire.direction) {
        Ok(v1::FaultDirection::Unspecified) => effect.cut.is_some(),
        Ok(v1::FaultDirection::OneWay) => false,
        Ok(v1::FaultDirection::Both) => true,
        Err(_) => return Err(Invalid::new(Field::FaultDirection, wire.direction, "is unknown")),
    };
    let ports = wire.ports.iter().map(|text| port_of(Field::FaultPort, text));
    Ok(FaultSpec { both, ports: ports.collect::<Result<_, _>>()?, effect, ..FaultSpec::default() })
}

/// Parses "5432" or "53/udp".
pub fn port_of(field: Field, text: &str) -> Result<(Protocol, u16), Invalid> {
    let (number, protocol) = text.split_once('/').unwrap_or((text, "tcp"));
    match (protocol.parse(), number.parse::<NonZeroU16>()) {
        (Ok(protocol), Ok(number)) => Ok((protocol, number.get())),
        _ => Err(Invalid::new(field, text, "must be like 5432/tcp")),
    }
}

/// Parses the time for which a fault is added or renewed.
pub fn duration_of(wire: Option<&prost_types::Duration>) -> Result<Duration, Invalid> {
    let duration = value::span(Field::FaultDuration, wire)?.unwrap_or(DURATION_DEFAULT);
    check_duration(duration).map(|()| duration)
}

/// Returns the time left of an end; none if it is malformed.
pub fn time_left(end: &v1::FaultEnd) -> Duration {
    let left = value::span(Field::FaultDuration, end.time_left.as_ref()).ok().flatten();
    left.filter(|left| check_duration(*left).is_ok() || left.as_secs() == 0).unwrap_or_default()
}

/// Returns the sources or targets as the command line takes them: "web,api" or "node=n2,n3".
pub fn side(parties: &[String]) -> String {
    let nodes: Vec<_> = parties.iter().filter_map(|it| it.strip_prefix(NODE)).collect();
    let nodes = (!nodes.is_empty()).then(|| format!("{NODE}{}", nodes.join(",")));
    let services = parties.iter().filter(|it| !it.starts_with(NODE)).cloned();
    services.chain(nodes).collect::<Vec<_>>().join(",")
}

/// Describes a fault as "f1 (partition between web and db)".
pub fn summary(fault: &v1::Fault) -> String {
    let spec = fault.spec.clone().unwrap_or_default();
    let (from, to) = (side(&spec.sources), side(&spec.targets));
    let link = match spec.direction() {
        v1::FaultDirection::Both => format!("between {from} and {to}"),
        v1::FaultDirection::OneWay | v1::FaultDirection::Unspecified => {
            format!("from {from} to {to}")
        }
    };
    let ports = if spec.ports.is_empty() {
        String::new()
    } else {
        format!(" on {}", spec.ports.join(", "))
    };
    format!("{} ({} {link}{ports})", fault.id, fault.effect)
}
