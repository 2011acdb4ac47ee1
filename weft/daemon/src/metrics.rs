//! `--metrics-addr`: serves metrics for Prometheus at `/metrics`, in the OpenMetrics format.
//!
//! Metrics are collected on request, for one request at a time.

mod cluster;

use std::sync::Weak;

use http::{StatusCode, request::Parts};
use tokio::sync::Mutex;
use weft_web::http::{Page, Site, content, plain};
use weft_worker::diagnostics::metrics::{self, Family, Series};

use crate::node::Node;

const PATH: &str = "/metrics";
/// Content type (OpenMetrics 1.0.0, "Text format").
const CONTENT: &str = "application/openmetrics-text; version=1.0.0; charset=utf-8";

pub struct Scraper {
    node: Weak<Node>,
    one: Mutex<()>,
}

impl Scraper {
    pub fn new(node: Weak<Node>) -> Self {
        Self { node, one: Mutex::new(()) }
    }
}

impl Site for Scraper {
    async fn get(&self, request: &Parts) -> Page {
        if request.uri.path() != PATH {
            return plain(StatusCode::NOT_FOUND, "metrics are at /metrics\n");
        }
        let Some(node) = self.node.upgrade() else {
            return plain(StatusCode::SERVICE_UNAVAILABLE, "the daemon is stopping\n");
        };
        let _one = self.one.lock().await;
        match metrics::text(collect(&node).await) {
            Ok(text) => content(CONTENT, text),
            Err(error) => plain(StatusCode::INTERNAL_SERVER_ERROR, &format!("{error}\n")),
        }
    }
}

/// Collects all metrics: of the program, the worker and, on a manager, the cluster.
async fn collect(node: &Node) -> Vec<Family> {
    let mut all = vec![build()];
    let reading = metrics::read(node.worker(), &node.settings().run_dir).await;
    all.extend(metrics::families(&reading));
    all.extend(metrics::of_routes::families(&node.settings().run_dir).await);
    all.extend(cluster::membership(node));
    if let Some(manager) = node.manager() {
        all.extend(cluster::families(&manager));
        if manager.is_leader() {
            all.extend(cluster::problems(&manager));
        }
    }
    all
}

fn build() -> Family {
    let labels = vec![
        ("version", env!("CARGO_PKG_VERSION").to_owned()),
        ("os", std::env::consts::OS.to_owned()),
        ("arch", std::env::consts::ARCH.to_owned()),
    ];
    Family {
        name: "build",
        help: "Version and platform of the daemon",
        unit: None,
        series: Series::Info(labels),
    }
}
