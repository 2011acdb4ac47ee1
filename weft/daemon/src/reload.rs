//! Settings that SIGHUP applies without a restart.

use std::sync::Arc;

use tokio::signal::unix::Signal;

use super::{Settings, node::Node};
use crate::args::DaemonArgs;

pub(super) async fn run(mut hangup: Signal, args: DaemonArgs, node: Arc<Node>) {
    while hangup.recv().await.is_some() {
        match reload(args.clone(), &node) {
            Ok(()) => tracing::info!(
                "reloaded the labels and container defaults; other settings need a restart"
            ),
            Err(error) => {
                let error = format!("{error:#}");
                tracing::error!(error, "failed to reload the settings, keeping the current ones");
            }
        }
    }
}

fn reload(mut args: DaemonArgs, node: &Node) -> anyhow::Result<()> {
    // Other directories in the file must not be created yet.
    args.state_dir = Some(node.settings().state_dir.clone());
    args.run_dir = Some(node.settings().run_dir.clone());
    let settings = Settings::new(args)?;
    if let Some(runtime) = node.worker().runtime().embedded() {
        runtime.set_defaults(settings.containers.clone());
    }
    let name = node.hostname(&weft_worker::host::facts::read()?);
    node.reloaded.store(Arc::new(settings));
    weft_worker::runtime::events::publish("daemon", "reload", &name, &[("name", &name)]);
    Ok(())
}
