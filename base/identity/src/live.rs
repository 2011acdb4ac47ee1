//! The current identity, which can be replaced while connections are open.

use std::collections::BTreeMap;
use std::fmt;
use std::net::SocketAddr;
use std::sync::{Arc, OnceLock};

use arc_swap::ArcSwap;
use rustls::SignatureScheme;
use rustls::client::ResolvesClientCert;
use rustls::pki_types::CertificateDer;
use rustls::server::{ClientHello, ResolvesServerCert};
use rustls::sign::CertifiedKey;
use rustls::time_provider::{DefaultTimeProvider, TimeProvider};
use thiserror::Error;
use tokio::sync::watch;
use weft_model::NodeId;

use super::peer::Peer;
use super::roots::{FormerRoots, Signer, has_signed, signer_among};
use super::{
    identity::Identity,
    trust::{IssuedError, Trust},
};

/// Nodes and their private addresses, by public address.
pub type PrivatePaths = BTreeMap<SocketAddr, (NodeId, SocketAddr)>;

/// Identity for the next handshake. Clones share it.
#[derive(Clone)]
pub struct LiveIdentity(Arc<Inner>);

struct Inner {
    current: ArcSwap<Identity>,
    former_roots: ArcSwap<FormerRoots>,
    private_paths: ArcSwap<PrivatePaths>,
    moved: ArcSwap<PrivatePaths>,
    extra_port: OnceLock<u16>,
    changed: watch::Sender<()>,
    clock: Arc<dyn TimeProvider>,
}

#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[error(
    "identity of node {found_node} in cluster {found_cluster} cannot replace that of {node} in {cluster}"
)]
pub struct OtherNode {
    pub node: String,
    pub cluster: String,
    /// Node ID in the rejected identity.
    pub found_node: String,
    /// Cluster ID in the rejected identity.
    pub found_cluster: String,
}

impl LiveIdentity {
    /// Creates a live identity that checks certificates by the system clock.
    pub fn new(identity: Identity) -> Self {
        Self::with_clock(identity, Arc::new(DefaultTimeProvider))
    }

    /// Creates a live identity that checks certificates by `clock`, in all configurations made from
    /// it.
    pub fn with_clock(identity: Identity, clock: Arc<dyn TimeProvider>) -> Self {
        Self(Arc::new(Inner {
            current: ArcSwap::from_pointee(identity),
            former_roots: ArcSwap::default(),
            private_paths: ArcSwap::default(),
            moved: ArcSwap::default(),
            extra_port: OnceLock::new(),
            changed: watch::Sender::new(()),
            clock,
        }))
    }

    pub fn current(&self) -> Identity {
        Identity::clone(&self.0.current.load())
    }

    pub fn subject(&self) -> Peer {
        self.0.current.load().subject().clone()
    }

    /// Uses `identity` for all further handshakes, on both sides. Open connections keep the old
    /// one.
    ///
    /// The role may change (promotion, demotion); node and cluster must stay the same.
    pub fn replace(&self, identity: Identity) -> Result<(), OtherNode> {
        let (old, new) = (self.subject(), identity.subject());
        if (&old.node_id, &old.cluster_id) != (&new.node_id, &new.cluster_id) {
            return Err(OtherNode {
                node: old.node_id,
                cluster: old.cluster_id,
                found_node: new.node_id.clone(),
                found_cluster: new.cluster_id.clone(),
            });
        }
        self.0.current.store(Arc::new(identity));
        self.0.changed.send_replace(());
        Ok(())
    }

    /// Returns a receiver that is notified after each [`LiveIdentity::replace`], to reconnect or to
    /// save.
    pub fn changes(&self) -> watch::Receiver<()> {
        self.0.changed.subscribe()
    }

    /// Sets the replaced roots, in PEM. Certificates issued by them are no longer valid.
    ///
    /// # Errors
    /// When one is not a root certificate; nothing changes then.
    pub fn set_former_roots(&self, roots_pem: &[String]) -> Result<(), IssuedError> {
        self.0.former_roots.store(Arc::new(FormerRoots::new(roots_pem)?));
        Ok(())
    }

    /// Returns the private addresses that connections with this identity try first.
    pub fn private_paths(&self) -> Arc<PrivatePaths> {
        self.0.private_paths.load_full()
    }

    /// Changes the private addresses for all further connections. `change` may be called again.
    pub fn update_private_paths(&self, change: impl Fn(&mut PrivatePaths)) {
        update(&self.0.private_paths, change);
    }

    /// Returns the managers that were found at other addresses than the cluster has recorded. They
    /// take the place of [`Self::private_paths`].
    pub fn moved(&self) -> Arc<PrivatePaths> {
        self.0.moved.load_full()
    }

    pub fn update_moved(&self, change: impl Fn(&mut PrivatePaths)) {
        update(&self.0.moved, change);
    }

    /// Returns the port that connections to managers try before the announced one.
    pub fn extra_port(&self) -> Option<u16> {
        self.0.extra_port.get().copied()
    }

    /// Sets [`Self::extra_port`], unless it is set.
    pub fn use_extra_port(&self, port: Option<u16>) {
        if let Some(port) = port {
            self.0.extra_port.get_or_init(|| port);
        }
    }

    /// Returns whether the root with this ID has been replaced.
    pub fn is_former_root(&self, root: &str) -> bool {
        self.0.former_roots.load().has(root)
    }

    /// Returns the root that signed a peer's certificate.
    pub(super) fn signer_of(
        &self,
        leaf: &CertificateDer<'_>,
        rest: &[CertificateDer<'_>],
    ) -> Signer {
        let former_roots = self.0.former_roots.load();
        if let Some(root) = former_roots.signer(leaf) {
            return Signer { root: root.to_owned(), former: true };
        }
        let present = self.0.current.load();
        // While the root is being replaced, the chain leads from the next one to the current one.
        let root = match has_signed(present.trust(), leaf) {
            true => present.trusted_root().to_owned(),
            false => signer_among(leaf, rest),
        };
        Signer { root, former: false }
    }

    pub(super) fn former_roots(&self) -> FormerRoots {
        FormerRoots::clone(&self.0.former_roots.load())
    }

    pub(super) fn clock(&self) -> Arc<dyn TimeProvider> {
        self.0.clock.clone()
    }

    pub(super) fn trust(&self) -> Trust {
        self.0.current.load().trust().clone()
    }
}

fn update(paths: &ArcSwap<PrivatePaths>, change: impl Fn(&mut PrivatePaths)) {
    paths.rcu(|present| {
        let mut next = PrivatePaths::clone(present);
        change(&mut next);
        next
    });
}

impl fmt::Debug for LiveIdentity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("LiveIdentity").field(&self.subject()).finish()
    }
}

impl ResolvesServerCert for LiveIdentity {
    fn resolve(&self, _hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        Some(self.0.current.load().certified())
    }
}

impl ResolvesClientCert for LiveIdentity {
    fn resolve(
        &self,
        _root_hints: &[&[u8]],
        _schemes: &[SignatureScheme],
    ) -> Option<Arc<CertifiedKey>> {
        Some(self.0.current.load().certified())
    }

    fn has_certs(&self) -> bool {
        true
    }
}
