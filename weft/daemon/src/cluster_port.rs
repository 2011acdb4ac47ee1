//! Handle of the open cluster port, which closes it or some of its connections.

use std::{
    net::SocketAddr,
    sync::{Arc, OnceLock},
    time::Duration,
};

use tokio::{
    sync::{Mutex, mpsc, oneshot},
    task::JoinHandle,
};
use weft_identity::{ConnectionInfo, Pipe, Registry};

/// Maximum time for open calls to end when a listener closes.
const CLOSING: Duration = Duration::from_millis(500);

pub struct ClusterListener {
    pub(super) stop: Mutex<Option<oneshot::Sender<()>>>,
    pub(super) running: Mutex<Option<JoinHandle<()>>>,
    /// Open connections, set when the port is bound.
    pub(super) registry: Arc<OnceLock<Registry>>,
    /// Connections that this node has opened for callers, with the managers that they lead through.
    pub(super) callbacks: mpsc::Sender<(Pipe, SocketAddr)>,
}

impl ClusterListener {
    pub fn close_connections(&self, which: impl Fn(&ConnectionInfo) -> bool) {
        if let Some(connections) = self.registry.get() {
            connections.cut(which);
        }
    }

    pub async fn stop(&self) {
        if let Some(stop) = self.stop.lock().await.take() {
            // The receiver is gone if the server has failed.
            let _ = stop.send(());
        }
        let Some(mut running) = self.running.lock().await.take() else { return };
        if tokio::time::timeout(CLOSING, &mut running).await.is_err() {
            if let Some(connections) = self.registry.get() {
                connections.cut(|_| true);
            }
            running.abort();
        }
    }
}
