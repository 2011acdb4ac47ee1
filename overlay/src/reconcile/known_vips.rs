//! The VIPs that each sandbox is known to have. A network may have thousands, so a change compares
//! and writes only those that differ, without reading the others from the kernel.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::dataplane::{NetnsRef, Sandbox, Vips};

#[derive(Debug, Default)]
pub(super) struct KnownVips(BTreeMap<String, (NetnsRef, Arc<Vips>)>);

/// The VIPs whose backends differ, as they are and as they should be.
#[derive(Default)]
pub(super) struct Difference {
    pub(super) present: Vips,
    pub(super) wanted: Vips,
}

impl KnownVips {
    /// Records that a sandbox has exactly its desired VIPs.
    pub(super) fn set(&mut self, key: &str, sandbox: &Sandbox) {
        self.0.insert(key.to_owned(), (sandbox.netns.clone(), Arc::clone(&sandbox.vips)));
    }

    pub(super) fn retain(&mut self, keep: impl Fn(&String) -> bool) {
        self.0.retain(|key, _| keep(key));
    }

    /// Returns the difference to the `desired` sandbox, if the present VIPs are known.
    pub(super) fn difference(&self, key: &str, desired: Option<&Sandbox>) -> Option<Difference> {
        let (netns, present) = self.0.get(key).filter(|(_, present)| !present.is_empty())?;
        let Some(desired) = desired else {
            // The elements go with their table; only connections to backends have to be ended.
            let served = present.iter().filter(|(_, backends)| !backends.is_empty());
            let present = served.map(|(vip, backends)| (*vip, backends.clone())).collect();
            return Some(Difference { present, wanted: Vips::new() });
        };
        (desired.netns == *netns).then(|| match Arc::ptr_eq(present, &desired.vips) {
            true => Difference::default(),
            false => Difference {
                present: unlike(present, &desired.vips),
                wanted: unlike(&desired.vips, present),
            },
        })
    }
}

/// Returns the VIPs of `these` that `others` lacks or has with other backends.
fn unlike(these: &Vips, others: &Vips) -> Vips {
    let mut others = others.iter().peekable();
    let differing = these.iter().filter(|this| {
        while others.next_if(|other| other.0 < this.0).is_some() {}
        others.peek() != Some(this)
    });
    differing.map(|(vip, backends)| (*vip, backends.clone())).collect()
}
