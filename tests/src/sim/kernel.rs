//! Simulated kernel of a machine, for the worker's reconciler and the data plane.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use rand::RngExt as _;
use weft_overlay::{
    Completeness, Dataplane, Kernel, KernelReconciler, NetnsRef, Op, Report, Scope,
    kernel::{KernelError, Look, Observation},
};
use weft_worker::network::reconciler::{Gone, HostKernel};

use super::machine::Machine;

/// Maximum time to read the kernel's state, in milliseconds.
const OBSERVE_MAX: u64 = 15;

pub(super) struct SharedKernel(pub(super) Machine);

impl Kernel for SharedKernel {
    fn observe(&mut self, look: &Look) -> Observation {
        self.0.lock().kernel.observe(look)
    }

    fn execute(&mut self, ops: &[Op]) -> Vec<Result<(), KernelError>> {
        let mut inner = self.0.lock();
        inner.changes += 1;
        inner.kernel.execute(ops)
    }

    fn release(&mut self, wanted: &BTreeMap<String, NetnsRef>) {
        self.0.lock().kernel.release(wanted);
    }

    fn held(&self) -> Vec<String> {
        self.0.lock().kernel.held()
    }
}

/// Data plane of one daemon on this kernel.
pub(super) struct SimHostKernel {
    machine: Machine,
    reconciler: KernelReconciler<SharedKernel>,
}

impl SimHostKernel {
    pub(super) fn new(machine: Machine) -> Self {
        Self { reconciler: KernelReconciler::new(SharedKernel(machine.clone())), machine }
    }
}

impl HostKernel for SimHostKernel {
    async fn reconcile(
        &mut self,
        desired: Arc<Dataplane>,
        completeness: Completeness,
        scope: Scope,
    ) -> Result<Report, Gone> {
        let millis = self.machine.lock().random.random_range(0..OBSERVE_MAX);
        tokio::time::sleep(Duration::from_millis(millis)).await;
        let changed = std::mem::take(&mut self.machine.lock().changed);
        self.reconciler.notify(changed);
        let report = self.reconciler.reconcile(&desired, completeness, &scope);
        if report.is_settled() && !report.read_host {
            let mut full = KernelReconciler::new(self.machine.lock().kernel.clone());
            let left = full.reconcile(&desired, completeness, &Scope::Full).executed;
            self.machine
                .lock()
                .missed
                .extend(left.iter().map(|op| format!("missed by a partial round: {op}")));
        }
        Ok(report)
    }

    async fn changed(&mut self) {
        self.machine.changed_manually.notified().await;
    }
}
