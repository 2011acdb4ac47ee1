//! What all connections of the process use.

use std::sync::Arc;

use arc_swap::ArcSwap;
use tokio::sync::SetOnce;

use crate::{
    admission::Admission, journal::Journal, options::Limits, reach::Reach, table::Table, upstream,
};

pub struct Shared {
    pub table: ArcSwap<Table>,
    pub admission: Arc<Admission>,
    pub limits: Limits,
    pub journal: Journal,
    pub reach: Reach,
    pub https_port: u16,
    /// Set when the process accepts no more connections.
    pub ending: SetOnce<()>,
}

impl Shared {
    pub fn new(limits: Limits, https_port: u16) -> Self {
        Self {
            table: ArcSwap::default(),
            journal: Journal::default(),
            reach: Reach::default(),
            admission: Arc::new(Admission::new(limits.connections)),
            limits,
            https_port,
            ending: SetOnce::new(),
        }
    }

    pub fn end(&self) {
        let _ = self.ending.set(());
    }

    /// Drops idle connections and old counts.
    pub async fn expire(self: Arc<Self>) {
        loop {
            tokio::time::sleep(upstream::KEEP_IDLE).await;
            let table = self.table.load();
            table.tasks().for_each(upstream::Task::close_idle);
            table.targets().for_each(|target| target.counter.advance());
        }
    }
}
