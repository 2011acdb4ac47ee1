//! Changes of VIPs are applied without reading the others.

use std::sync::Arc;

use super::*;
use crate::kernel::state::Set;

fn vips() -> impl Strategy<Value = Vips> {
    let address = |host: u8| IpAddr::from([10, 0, 0, host]);
    let backends = prop::collection::vec((2..6u8).prop_map(address), 0..3);
    prop::collection::btree_map((200..205u8).prop_map(address), backends, 0..5)
}

fn with_vips(params: &Params, vips: Vips) -> Dataplane {
    let (mut desired, vips) = (dataplane(params), Arc::new(vips));
    let drained = vips.iter().filter(|(_, backends)| backends.len() == 1);
    desired.draining = drained.map(|(vip, _)| (*vip, [[10, 0, 0, 9].into()].into())).collect();
    desired.sandboxes.values_mut().for_each(|sandbox| sandbox.vips = Arc::clone(&vips));
    desired
}

fn apply(
    reconciler: &mut KernelReconciler<FakeKernel>,
    desired: &Dataplane,
    scope: Scope,
) -> Vec<Op> {
    reconciler.reconcile(desired, Completeness::Complete, &scope).executed
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 60, ..ProptestConfig::default() })]

    #[test]
    fn differences_take_the_same_operations_as_full_comparisons(
        steps in prop::collection::vec((params(), vips(), vips()), 1..4),
    ) {
        let (mut partly, mut fully) = (KernelReconciler::new(kernel()), KernelReconciler::new(kernel()));
        let in_tables = |mut ops: Vec<Op>| -> Vec<Op> {
            ops.sort_by_key(ToString::to_string);
            let is_kept = |op: &Op| matches!(op.object, Object::Table(..) | Object::Element(_) | Object::Flows(_));
            ops.into_iter().filter(is_kept).collect()
        };
        for (params, first, second) in steps {
            for desired in [first, second].map(|vips| with_vips(&params, vips)) {
                prop_assert_eq!(
                    in_tables(apply(&mut partly, &desired, Scope::Changed([].into()))),
                    in_tables(apply(&mut fully, &desired, Scope::Full))
                );
            }
        }
    }

    #[test]
    fn elements_are_read_again_only_after_a_change_of_their_table(params in params()) {
        let desired = with_vips(&params, [(ip("10.0.0.200".into()), Vec::new())].into());
        let mut reconciler = KernelReconciler::new(kernel());
        apply(&mut reconciler, &desired, Scope::Full);
        let is_vip = |op: &Op| matches!(&op.object, Object::Element(it) if it.set == Set::Vips4);
        let removals = Vec::from_iter(removable(reconciler.kernel()).into_iter().filter(is_vip));
        prop_assert_eq!(removals.len(), desired.sandboxes.len());
        removals.iter().for_each(|op| reconciler.kernel().execute_manually(op).unwrap());
        let all = BTreeSet::from_iter(desired.sandboxes.keys().cloned());
        reconciler.notify(crate::kernel::watch::Changed { otherwise: all.clone(), ..Default::default() });
        prop_assert!(!apply(&mut reconciler, &desired, Scope::Changed([].into())).iter().any(is_vip));
        let repairs = apply(&mut reconciler, &desired, Scope::Changed(all));
        prop_assert_eq!(repairs.into_iter().filter(is_vip).count(), removals.len());
    }
}
