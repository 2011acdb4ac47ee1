//! Follows root certificate rotations: gets a certificate of the new root, and trusts only the new
//! root once all nodes have one.

use std::{
    sync::{Arc, Weak},
    time::Duration,
};

use anyhow::Context as _;
use tokio::time::Instant;
use weft_identity::root_id;
use weft_model::{
    assignments::{Item, Key},
    root::RootsItem,
};
use weft_worker::cluster::{Assigned, Source};

use super::{
    node::{Joined, Node},
    renewal,
};

const RETRY: Duration = Duration::from_secs(2);
/// Maximum time that node streams may continue on connections authenticated with a former root.
const STREAMS_END: Duration = Duration::from_secs(24 * 3600);

/// Applies root certificate changes from the managers, while the node is a member.
pub async fn run(node: Weak<Node>, joined: Arc<Joined>) {
    let Some(mut assigned) = node.upgrade().map(|node| node.worker().assigned()) else { return };
    let mut streams_end: Option<Instant> = None;
    let mut settled = None;
    loop {
        let roots = roots_in(&assigned.borrow_and_update());
        let roots = roots.filter(|roots| settled.as_ref() != Some(roots));
        let mut look = None;
        if let (Some(roots), Some(node)) = (roots, node.upgrade()) {
            match follow(&node, &joined, &roots).await {
                Ok(Step::None) => settled = Some(roots),
                Ok(Step::Renewed) => node.refresh_description(&joined).await,
                Ok(Step::Trusted) => {
                    tracing::info!("switched to the new root certificate of the cluster");
                    streams_end = Some(Instant::now() + STREAMS_END);
                    node.refresh_description(&joined).await;
                }
                Err(error) => {
                    let error = format!("{error:#}");
                    tracing::warn!(error, "failed to switch to the new root certificate");
                    look = Some(Instant::now() + RETRY);
                }
            }
        }
        tokio::select! {
            changed = assigned.changed() => if changed.is_err() {
                return;
            },
            () = until(look) => {}
            () = until(streams_end) => {
                joined.end_former_connections();
                streams_end = None;
            }
        }
    }
}

async fn until(time: Option<Instant>) {
    match time {
        Some(time) => tokio::time::sleep_until(time).await,
        None => std::future::pending().await,
    }
}

/// Assignments stored on disk may predate the last rotation, so only those from managers count.
fn roots_in((source, assignments): &Assigned) -> Option<RootsItem> {
    match assignments.items.get(&Key::Cluster) {
        Some(Item::Cluster(cluster)) if *source == Source::Managers => cluster.roots.clone(),
        _ => None,
    }
}

enum Step {
    None,
    /// The node has a certificate of the next root.
    Renewed,
    /// The node trusts the new root.
    Trusted,
}

async fn follow(node: &Arc<Node>, joined: &Arc<Joined>, roots: &RootsItem) -> anyhow::Result<Step> {
    let live = &joined.identity;
    live.set_former_roots(&roots.former).context("invalid former root certificate")?;
    let next = if roots.next.is_empty() { &roots.certificate } else { &roots.next };
    let (next, trusted) = (root_id(next)?, root_id(&roots.certificate)?);
    let before = live.current();
    if before.certificate_root() != next {
        renewal::renew(node, joined).await?;
        let after = live.current();
        anyhow::ensure!(
            after.certificate_root() == next,
            "the managers still sign with the old root certificate"
        );
        let same = after.trusted_root() == before.trusted_root();
        return Ok(if same { Step::Renewed } else { Step::Trusted });
    }
    if before.trusted_root() == trusted {
        return Ok(Step::None);
    }
    let identity = before.trusting(&roots.certificate)?;
    renewal::save(node.membership(), live, identity)?;
    Ok(Step::Trusted)
}
