//! Services that the drivers of containers and attachments share.

use std::sync::Arc;

use tokio::sync::watch;
use weft_worker_runtime::{Runtime, volumes::Volumes};

use crate::reconciler::{Assigned, DataplaneReconciler};
use crate::{
    health::HealthRegistry, images::Images, network_drivers::NetworkDrivers, plugins::Plugins,
    plugins::volumes::VolumeDrivers, report::ReportQueue, resolv_conf::HostResolver,
};

pub struct Context {
    pub runtime: Arc<dyn Runtime>,
    /// Configures the containers' networks.
    pub reconciler: DataplaneReconciler,
    /// Serves the containers' DNS queries.
    pub names: Arc<weft_dns::Server>,
    /// Resolver configuration of the host.
    pub host: Arc<HostResolver>,
    /// Images of the containers.
    pub images: Arc<Images>,
    pub volumes: Volumes,
    pub volume_drivers: VolumeDrivers,
    pub plugins: Plugins,
    pub drivers: Arc<NetworkDrivers>,
    /// Receives reports about the tasks.
    pub reports: Arc<ReportQueue>,
    /// Health of the tasks' containers.
    pub health: Arc<HealthRegistry>,
    /// Assignments of this node.
    pub assigned: watch::Receiver<Assigned>,
}
