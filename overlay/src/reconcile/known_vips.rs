//! The VIPs that each sandbox is known to have. A network may have thousands, so a change compares
//! and writes only those that differ, without reading the others from the kernel.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

use crate::compile::{Wanted, vip};
use crate::dataplane::{NetnsRef, Sandbox, Vips};
use crate::kernel::state::{Integrity, KernelState, Key, Netns, Object, Objects, Op, Table, put};
use crate::plan::{Completeness, plan};

#[derive(Debug, Default)]
pub(super) struct KnownVips {
    sandboxes: BTreeMap<String, (NetnsRef, Arc<Vips>)>,
    /// The last comparison, which is the same for all sandboxes of a network.
    last: Option<([Arc<Vips>; 2], VipChange)>,
}

/// The VIPs whose backends differ, as they are and as they should be.
#[derive(Clone, Debug, Default)]
pub(super) struct VipChange {
    pub(super) present: Arc<Vips>,
    pub(super) wanted: Arc<Vips>,
    /// The present and the wanted pairs of a VIP and a draining backend.
    pub(super) draining: [Vec<(IpAddr, IpAddr)>; 2],
    /// Whether the elements have gone with their table, so that only connections are left to end.
    pub(super) without_table: bool,
}

impl VipChange {
    pub(super) fn plan(&self, key: &str, completeness: Completeness) -> Vec<Op> {
        let [present, state] =
            [(&self.present, &self.draining[0]), (&self.wanted, &self.draining[1])].map(
                |(vips, draining)| {
                    let mut objects = Objects::new();
                    vip::compile(&mut objects, key, vips);
                    let table = (!self.without_table)
                        .then_some(Object::Table(Table::Sandbox, Integrity::Intact));
                    draining
                        .iter()
                        .copied()
                        .map(vip::draining_element)
                        .chain(table)
                        .for_each(|it| put(&mut objects, it));
                    KernelState { namespaces: [(Netns::Sandbox(key.to_owned()), objects)].into() }
                },
            );
        plan(&Wanted { state, ..Wanted::default() }, present, completeness)
    }
}

impl KnownVips {
    /// Records that a sandbox has exactly its desired VIPs.
    pub(super) fn set(&mut self, key: &str, sandbox: &Sandbox) {
        self.sandboxes.insert(key.to_owned(), (sandbox.netns.clone(), Arc::clone(&sandbox.vips)));
    }

    pub(super) fn retain(&mut self, keep: impl Fn(&String) -> bool) {
        self.sandboxes.retain(|key, _| keep(key));
    }

    pub(super) fn has_record(&self, key: &str) -> bool {
        self.sandboxes.contains_key(key)
    }

    pub(super) fn has_vips(&self, key: &str) -> bool {
        self.sandboxes.get(key).is_some_and(|(_, vips)| !vips.is_empty())
    }

    /// Returns the difference to the `desired` sandbox, if the present VIPs are known.
    pub(super) fn difference(&mut self, key: &str, desired: Option<&Sandbox>) -> Option<VipChange> {
        let (netns, present) =
            self.sandboxes.get(key).filter(|(_, present)| !present.is_empty())?;
        let Some(desired) = desired else {
            return Some(VipChange { present: Arc::clone(present), ..VipChange::default() });
        };
        let wanted = (desired.netns == *netns).then_some(&desired.vips)?;
        self.last
            .take_if(|([old, new], _)| !Arc::ptr_eq(old, present) || !Arc::ptr_eq(new, wanted));
        let (_, change) = self.last.get_or_insert_with(|| {
            let change = VipChange {
                present: unlike(present, wanted).into(),
                wanted: unlike(wanted, present).into(),
                ..VipChange::default()
            };
            ([present, wanted].map(Arc::clone), change)
        });
        Some(change.clone())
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
