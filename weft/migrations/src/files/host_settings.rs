//! Step 1. A host of 0.1.0 or 0.2.0 has routes to overlay networks, and forwards between its own links.
//! Up to 0.5.0, the setting `compatibility` kept both, and was "0.2" by default on such a host.

use serde::Deserialize;
use weft_model::assignments::{Item, Key};

use super::{Change, DEFAULTS, Error, Host, LEFT_BEHIND, containers, read};

const SETTINGS: &str = "\
# This host has had these settings since Weft 0.2.0. weft.toml and flags override them.
ip-forward-no-drop = true
overlay-routes = true
";

/// What 0.4.0 and 0.5.0 have found out at their first start.
#[derive(Deserialize)]
struct Origin {
    host: bool,
}

pub(super) fn plan(host: &Host<'_>) -> Result<Vec<Change>, Error> {
    let is_kept = match host.compatibility {
        Some(release) => matches!(release, "0.2" | "0.2.0"),
        None => comes_from_0_2(host)?,
    };
    let path = host.state_dir.join(DEFAULTS);
    let is_due = is_kept && !path.exists();
    if is_due {
        tracing::warn!(
            file = %path.display(),
            "this host keeps its routes to overlays, and forwards between its own links; remove the file to end both"
        );
    }
    Ok(Vec::from_iter(is_due.then(|| Change::Write { path, bytes: SETTINGS.into() })))
}

/// Releases before 0.4.0 have not stored their version, but 0.3.0 writes one more field for the cluster
/// and for each container. Without either the host counts as newer, which opens less.
fn comes_from_0_2(host: &Host<'_>) -> Result<bool, Error> {
    let origin = read(&host.state_dir.join(LEFT_BEHIND))?;
    if let Some(Origin { host }) = origin.and_then(|bytes| serde_json::from_slice(&bytes).ok()) {
        return Ok(host);
    }
    let containers = containers::stored(host.state_dir)?;
    let are_newer = containers.iter().map(|(_, file)| file.pointer("/config/apparmor").is_some());
    let is_cluster_newer = (host.assignments)().and_then(|saved| {
        let Item::Cluster(cluster) = saved.items.get(&Key::Cluster)? else { return None };
        Some(!cluster.manager_ids.is_empty())
    });
    Ok(are_newer.chain(is_cluster_newer).max() == Some(false))
}
