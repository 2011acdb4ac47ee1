//! What all connections of the process use.

use std::sync::Arc;

use arc_swap::ArcSwap;
use tokio::sync::SetOnce;

use crate::{admission::Admission, options::Limits, table::Table, upstream};

pub struct Shared {
    pub table: ArcSwap<Table>,
    pub admission: Arc<Admission>,
    pub limits: Limits,
    pub https_port: u16,
    /// Set when the process accepts no more connections.
    pub ending: SetOnce<()>,
}

impl Shared {
    pub fn new(limits: Limits, https_port: u16) -> Self {
        Self {
            table: ArcSwap::default(),
            admission: Arc::new(Admission::new(limits.connections)),
            limits,
            https_port,
            ending: SetOnce::new(),
        }
    }

    pub fn end(&self) {
        let _ = self.ending.set(());
    }

    pub async fn close_idle_connections(self: Arc<Self>) {
        loop {
            tokio::time::sleep(upstream::KEEP_IDLE).await;
            self.table.load().tasks().for_each(upstream::Task::close_idle);
        }
    }
}
