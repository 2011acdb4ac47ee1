//! A report counts what other programs have changed, and nothing else.

use super::*;

fn repairs(reconciler: &mut KernelReconciler<FakeKernel>, params: &Params) -> Vec<Op> {
    reconciler.reconcile(&dataplane(params), Completeness::Complete, &Scope::Full).repaired
}

proptest! {
    #[test]
    fn new_state_is_no_repair(states in prop::collection::vec((params(), any::<bool>()), 2..5)) {
        let mut reconciler = KernelReconciler::new(kernel());
        for (params, restarts) in &states {
            if *restarts {
                apply_step(&mut reconciler, &mut Dataplane::default(), Step::Restart);
                reconciler.reconcile(&dataplane(params), Completeness::Partial, &Scope::Full);
            }
            prop_assert_eq!(repairs(&mut reconciler, params), []);
        }
    }

    #[test]
    fn removed_object_is_a_repair(params in params(), index: prop::sample::Index) {
        let mut reconciler = KernelReconciler::new(kernel());
        repairs(&mut reconciler, &params);
        prop_assume!(!removable(reconciler.kernel()).is_empty());
        apply_step(&mut reconciler, &mut Dataplane::default(), Step::Hand(index));
        let report = reconciler.reconcile(&dataplane(&params), Completeness::Complete, &Scope::Full);
        prop_assert_eq!(report.repaired.is_empty(), report.executed.is_empty(), "{:?}", report);
    }

    #[test]
    fn repair_counts_beside_a_new_state(a in params(), b in params(), index: prop::sample::Index) {
        let mut reconciler = KernelReconciler::new(kernel());
        repairs(&mut reconciler, &b);
        let mut common = removable(reconciler.kernel());
        repairs(&mut reconciler, &a);
        let present = removable(reconciler.kernel());
        common.retain(|op| op.netns == Netns::Host && present.contains(op));
        prop_assume!(!common.is_empty());
        let removal = index.get(&common);
        reconciler.kernel().execute_manually(removal).unwrap();
        let repaired = repairs(&mut reconciler, &b);
        let is_counted = repaired.iter().any(|op| op.object.key() == removal.object.key());
        prop_assert!(is_counted, "{removal}: {repaired:?}");
    }
}
