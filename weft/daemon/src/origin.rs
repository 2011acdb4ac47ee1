//! Whether this host and its cluster come from 0.2.0, which gives `compatibility` its default.

use std::{fs, path::Path};

use serde::{Deserialize, Serialize};
use weft_model::ClusterId;
use weft_worker::{
    agent::{cache::Cache, run_key::RunKey},
    network::desired::AssignmentIndex,
};

pub(crate) const FILE: &str = "origin.json";

/// What has come straight from 0.2.0, or from an earlier release.
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Origin {
    pub(crate) host: bool,
    pub(crate) cluster: Option<ClusterId>,
}

impl Origin {
    /// Must be called before the worker starts, which writes over the evidence.
    pub(crate) fn find(state_dir: &Path, run_dir: &Path) -> Self {
        Self::read(state_dir).unwrap_or_else(|| {
            let found = Self::examine(state_dir, run_dir);
            found.save(state_dir);
            found
        })
    }

    pub(crate) fn read(state_dir: &Path) -> Option<Self> {
        serde_json::from_slice(&fs::read(state_dir.join(FILE)).ok()?).ok()
    }

    /// A full disk must not keep the daemon from starting.
    pub(crate) fn save(&self, state_dir: &Path) {
        let text = serde_json::to_vec(self).map_err(Into::into);
        if let Err(error) =
            text.and_then(|it| weft_proto::file::replace(&state_dir.join(FILE), &it))
        {
            tracing::warn!(%error, "failed to record the release that this host comes from");
        }
    }

    /// Earlier releases did not store their version, but 0.3.0 writes one more field for the cluster and
    /// for each container. Without either the host counts as new, because 0.2.0 has fewer guards.
    fn examine(state_dir: &Path, run_dir: &Path) -> Self {
        let cipher = RunKey::open(run_dir, false).unwrap_or_default().cipher();
        let assignments = Cache::new(state_dir, cipher).load().unwrap_or_default();
        let cluster = AssignmentIndex::new(&assignments).cluster;
        let containers = fs::read_dir(state_dir.join("containers")).into_iter().flatten().flatten();
        let are_newer = containers.filter_map(|entry| {
            let text = fs::read(entry.path().join("config.json")).ok()?;
            let stored: serde_json::Value = serde_json::from_slice(&text).ok()?;
            Some(stored.pointer("/config/apparmor").is_some())
        });
        let host =
            are_newer.chain(cluster.map(|it| !it.manager_ids.is_empty())).max() == Some(false);
        Self { host, cluster: cluster.filter(|_| host).map(|it| it.id) }
    }
}
