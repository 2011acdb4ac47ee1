//! Replacement of the root certificate.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use super::State;
use crate::{
    Cluster, Node,
    command::Applied,
    object::{ClientCertificate, Tokens},
    rejected::Rejected,
    root::{FORMER_ROOTS_MAX, RootRotation, RootsItem},
};

impl State {
    /// Starts to replace the root certificate. A rotation in progress is abandoned.
    pub(super) fn rotate_root(
        &mut self,
        rotation: &RootRotation,
        certificate_expiry: Option<Duration>,
    ) -> Result<Applied, Rejected> {
        let cluster = self.require_cluster()?;
        if cluster.root_certificate != rotation.former.certificate {
            return Err(Rejected::Forbidden {
                what: "the root certificate cannot be rotated".to_owned(),
                why: "it has just been replaced".to_owned(),
                hint: "show the new one: weft cluster ca".to_owned(),
            });
        }
        let mut next = rotation.clone();
        if let Some(earlier) = &cluster.root_rotation {
            next.abandoned.clone_from(&earlier.abandoned);
            next.abandoned.push(earlier.certificate.clone());
            next.abandoned.retain(|root| *root != next.certificate);
            let excess = next.abandoned.len().saturating_sub(FORMER_ROOTS_MAX);
            next.abandoned.drain(..excess);
        }
        self.change_clients(|client| client.former_root = true);
        let id = next.id.clone();
        self.change_cluster(|cluster| {
            cluster.root_rotation = Some(Arc::new(next));
            if let Some(expiry) = certificate_expiry {
                cluster.spec.certificate_expiry = expiry;
            }
        })?;
        Ok(Applied { id })
    }

    /// Makes the next root certificate the current one, when the old one is no longer needed.
    pub(super) fn finish_root_rotation(&mut self, id: &str) -> Result<Applied, Rejected> {
        let rotation = self.require_cluster()?.root_rotation.clone().filter(|next| next.id == id);
        let refused = |why: &str| Rejected::Forbidden {
            what: "the rotation of the root certificate cannot be completed".to_owned(),
            why: why.to_owned(),
            hint: String::new(),
        };
        let rotation = rotation.ok_or_else(|| refused("another rotation has replaced it"))?;
        if !self.may_finish_root_rotation() {
            return Err(refused("it is still needed"));
        }
        let now = self.now;
        self.change_clients(|client| {
            if client.former_root {
                client.revoked.get_or_insert(now);
            }
        });
        self.change_cluster(|cluster| {
            cluster.root_rotation = None;
            cluster.root_certificate.clone_from(&rotation.certificate);
            cluster.root_key.clone_from(&rotation.key);
            cluster.backup_key_is_saved = false;
            cluster.former_roots.push(rotation.former.clone());
            let excess = cluster.former_roots.len().saturating_sub(FORMER_ROOTS_MAX);
            cluster.former_roots.drain(..excess);
            // Whoever has the old key may also have the tokens.
            cluster.tokens = Tokens {
                worker: rotation.worker_token,
                manager: rotation.manager_token,
                extra: Vec::new(),
            };
        })
    }

    /// Returns whether a rotation of the root certificate is in progress and can be completed.
    pub fn may_finish_root_rotation(&self) -> bool {
        let rotation = self.cluster().and_then(|cluster| cluster.root_rotation.as_ref());
        rotation.is_some_and(|rotation| {
            self.nodes_without_certificate_of(&rotation.id).next().is_none()
                && !(rotation.keep_clients && self.clients_of_former_root().next().is_some())
        })
    }

    /// Returns the nodes whose certificate was not issued by the root with this ID.
    pub fn nodes_without_certificate_of(&self, root: &str) -> impl Iterator<Item = &Arc<Node>> {
        self.nodes().filter(move |node| !node.left && node.description.certificate_root != root)
    }

    /// Returns the client certificates that the rotation of the root certificate invalidates,
    /// except for clients that already have a newer one.
    pub fn clients_of_former_root(&self) -> impl Iterator<Item = &Arc<ClientCertificate>> {
        let renewed = self.clients().filter(|client| !client.former_root);
        let renewed: BTreeSet<&str> = renewed.map(|client| client.name.as_str()).collect();
        self.clients().filter(move |client| {
            let in_force = client.revoked.is_none() && client.expires > self.now;
            client.former_root && in_force && !renewed.contains(client.name.as_str())
        })
    }

    fn change_clients(&mut self, change: impl Fn(&mut ClientCertificate)) {
        let clients: Vec<_> = self.clients().cloned().collect();
        for client in clients {
            let mut next = ClientCertificate::clone(&client);
            change(&mut next);
            if next != *client {
                self.clients.insert_mut(next.serial.clone(), Arc::new(next));
            }
        }
    }
}

impl Cluster {
    /// Returns the root certificates that nodes need to know; `None` if the cluster still has its
    /// first one.
    pub(crate) fn roots(&self) -> Option<RootsItem> {
        let rotation = self.root_rotation.as_ref();
        (rotation.is_some() || !self.former_roots.is_empty()).then(|| RootsItem {
            certificate: self.root_certificate.clone(),
            next: rotation.map(|next| next.certificate.clone()).unwrap_or_default(),
            former: self.former_roots.iter().map(|former| former.certificate.clone()).collect(),
        })
    }
}
