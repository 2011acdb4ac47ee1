//! Explains why sandboxes are not configured.

use std::collections::{BTreeMap, BTreeSet};

use weft_model::spec::Driver;
use weft_overlay::{Dataplane, Kind, Netns, NetworkKey, Report, kernel::KernelError};

pub(super) struct SandboxErrors {
    pub reasons: BTreeMap<String, String>,
    /// Sandboxes on a network whose host device is missing.
    pub without_device: BTreeSet<String>,
}

impl SandboxErrors {
    /// Collects the errors of a report. `name_of` returns the name of a network by its ID.
    pub(super) fn new(
        desired: &Dataplane,
        report: &Report,
        name_of: impl Fn(&str) -> Option<String>,
    ) -> Self {
        // The reason comes before the operation, because tables cut off long errors.
        let turned: BTreeMap<String, String> = report
            .failed
            .iter()
            .map(|failure| {
                (failure.to_string(), format!("{}; operation: {}", failure.error, failure.op))
            })
            .collect();
        let mut reasons = report.troubled();
        for reason in reasons.values_mut() {
            if let Some(turned) = turned.get(reason.as_str()) {
                reason.clone_from(turned);
            }
        }
        let mut without_device = BTreeSet::new();
        for failure in &report.failed {
            let (Netns::Sandbox(key), KernelError::NoLink { name: missing }) =
                (&failure.op.netns, &failure.error)
            else {
                continue;
            };
            let on = |network: &NetworkKey| {
                let network = desired.networks.get(network)?;
                let (driver, parent) = match &network.kind {
                    Kind::Macvlan(macvlan) => (Driver::Macvlan, &macvlan.parent),
                    Kind::Ipvlan(ipvlan) => (Driver::Ipvlan, &ipvlan.parent),
                    Kind::Overlay(_) | Kind::Bridge(_) | Kind::Ovs(_) => return None,
                };
                (parent.as_ref() == Some(missing)).then(|| {
                    let name = name_of(&network.id).unwrap_or_else(|| network.id.clone());
                    format!("{} network {name}: no device {missing}", driver.word())
                })
            };
            let networks = desired.sandboxes.get(key).map(|sandbox| sandbox.attachments.keys());
            if let Some(why) = networks.and_then(|mut networks| networks.find_map(on)) {
                reasons.insert(key.clone(), why);
                without_device.insert(key.clone());
            }
        }
        Self { reasons, without_device }
    }
}
