//! The initial state of a new cluster.

use weft_model::{
    Cluster, ClusterId, Time,
    object::{ClusterSpec, Meta, Tokens},
};

use crate::ca::{Authority, new_secret};

/// Creates a cluster with `authority` as its root and new join tokens, for
/// [`super::Manager::bootstrap`]. The authority must have been created for `id`.
pub fn new_cluster(id: ClusterId, authority: &Authority, spec: ClusterSpec, now: Time) -> Cluster {
    Cluster {
        id,
        meta: Meta::new(now),
        spec,
        tokens: Tokens { worker: new_secret(), manager: new_secret(), extra: Vec::new() },
        root_certificate: authority.root_pem().to_owned(),
        root_key: authority.key_pem(),
        next_number: 1,
        last_vni: None,
        root_rotation: None,
        former_roots: Vec::new(),
        founded: weft_model::schema::LEVEL,
        former_backups: Default::default(),
        backup_key_is_saved: false,
    }
}
