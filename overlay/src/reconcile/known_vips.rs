//! The VIPs that each sandbox is known to have. A network may have thousands, so a change compares
//! and writes only those that differ, without reading the others from the kernel.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::compile::vip;
use crate::dataplane::{NetnsRef, Sandbox, Vips};
use crate::kernel::state::{Key, Objects};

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

/// Removes the VIPs from the desired and the observed objects of a sandbox if they are the same.
/// Otherwise a full check would hold those of all sandboxes in memory at once.
pub(super) fn omit_if_equal(wanted: &mut Objects, seen: &mut Objects) {
    let is_vip = |key: &Key| matches!(key, Key::Element(set, _) if vip::SETS.contains(set));
    let [own, other] = [&*wanted, &*seen].map(|it| it.iter().filter(|(key, _)| is_vip(key)));
    if own.eq(other) {
        wanted.retain(|key, _| !is_vip(key));
        seen.retain(|key, _| !is_vip(key));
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
