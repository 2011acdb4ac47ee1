//! Starts the node, and the tasks of a member: after a restart, an unlock or a join.

use std::sync::Arc;

use anyhow::Context as _;
use tokio::net::TcpListener;
use tonic::Status;
use weft_identity::{Identity, LiveIdentity, seal::key_of_text};
use weft_manager::manager::Manager;
use weft_model::spec::Role;
use weft_proto::{
    convert::{details::with_reason, reason::Reason, status::LOCKED},
    vital,
};
use weft_worker::host::facts::FactError;
use weft_worker::network::tunnel::Streams;

use crate::{
    Settings, addresses, autolock, callbacks, contacts,
    datakeys::KeysError,
    listen::PendingAddresses,
    membership::{Member, MembershipStore, StoredMember},
    moved,
    node::{Node, ServeClusterPort},
    public,
    refusal::{failed, invalid},
    removed, renewal, roles, roots,
};

/// Starts the node, and rejoins the cluster if it is a member.
pub async fn start(
    settings: Settings,
    waiting: PendingAddresses,
    serve: ServeClusterPort,
) -> anyhow::Result<Arc<Node>> {
    let membership = MembershipStore::new(&settings.state_dir);
    let found = membership
        .load(autolock::handed_over())
        .context("failed to read the cluster membership")?;
    let is_locked = matches!(found, Some(StoredMember::Locked(_)));
    let node = Node::new(settings, waiting, membership, is_locked, serve).await?;
    match found {
        Some(StoredMember::Open(member, identity)) => resume(&node, member, identity).await?,
        Some(StoredMember::Locked(member)) => {
            tracing::warn!(node = %member.node, "{LOCKED}");
            node.set_locked(Some(member.cluster));
        }
        None => {
            node.membership()
                .clear_leftovers()
                .context("failed to remove leftover cluster state")?;
            node.worker().leave_leftovers().await;
        }
    }
    Ok(node)
}

/// Unlocks the files of a manager and rejoins its cluster.
pub async fn unlock(node: &Arc<Node>, key: &str) -> Result<(), Status> {
    let _changing = node.changing.lock().await;
    if !node.is_locked() {
        return Err(with_reason(
            Status::failed_precondition("this node is not locked"),
            Reason::NotLocked,
        ));
    }
    let key = key_of_text(key).ok_or_else(|| {
        let hint = "unlock keys begin with WFTKEY-1-; show it on another manager with weft cluster unlock-key";
        with_reason(invalid("invalid unlock key", hint), Reason::InvalidUnlockKey)
    })?;
    let found = node.membership().load(Some(key)).map_err(|error| {
        if let Some(KeysError::Wrong(_)) = error.downcast_ref() {
            let hint = "if the key was rotated while this manager was down, use the previous key";
            return with_reason(invalid("wrong unlock key", hint), Reason::InvalidUnlockKey);
        }
        failed("failed to unlock this manager", error.as_ref())
    })?;
    let Some(StoredMember::Open(member, identity)) = found else {
        return Err(Status::internal("the membership file has changed"));
    };
    if let Err(error) = resume(node, member, identity).await {
        node.membership().lock();
        return Err(failed("failed to start this manager", error.as_ref()));
    }
    node.set_locked(None);
    tracing::info!("manager unlocked");
    Ok(())
}

async fn resume(node: &Arc<Node>, member: Member, identity: Identity) -> anyhow::Result<()> {
    let waiting = node.waiting().clone();
    let address = addresses::bound(member.listen, node.settings().listen);
    let listener = async move { waiting.bind("--listen-addr", address).await };
    let identity = LiveIdentity::new(identity);
    let manager = match member.role {
        Role::Manager => Some(node.open_manager(&member, &identity).await?),
        Role::Worker => None,
    };
    if let Some(manager) = &manager {
        renewal::renew_expired(node.membership(), manager, &identity);
    }
    Ok(enter(node, member, identity, listener, manager).await?)
}

/// Starts all tasks of a member. The cluster port opens when `listener` is bound.
pub(super) async fn enter(
    node: &Arc<Node>,
    member: Member,
    identity: LiveIdentity,
    listener: impl Future<Output = TcpListener> + Send + 'static,
    manager: Option<Manager>,
) -> Result<(), FactError> {
    let joined = node.connect(member, identity, listener, manager).await?;
    let mut tasks = joined.tasks.lock().await;
    tasks.spawn(vital::endless("renewal", renewal::run(Arc::downgrade(node), Arc::clone(&joined))));
    tasks.spawn(vital::finite("roles", roles::run(Arc::downgrade(node))));
    tasks.spawn(vital::endless("removal", removed::run(Arc::downgrade(node), Arc::clone(&joined))));
    tasks.spawn(vital::endless("addresses", moved::run(Arc::downgrade(node), Arc::clone(&joined))));
    tasks.spawn(vital::endless(
        "public address",
        public::run(Arc::downgrade(node), Arc::clone(&joined)),
    ));
    tasks.spawn(vital::endless(
        "callbacks",
        callbacks::run(Arc::downgrade(node), Arc::clone(&joined)),
    ));
    tasks.spawn(vital::endless(
        "contacts",
        contacts::run(Arc::downgrade(node), Arc::clone(&joined)),
    ));
    let streams = Streams::new(&node.settings().run_dir, node.worker().assigned());
    let status = node.worker().dataplane_status();
    let has_detours = move || !status.borrow().steering.detours.is_empty();
    tasks.spawn(vital::endless(
        "relay streams",
        streams.keep_open(joined.identity.clone(), has_detours),
    ));
    tasks.spawn(vital::endless(
        "root certificates",
        roots::run(Arc::downgrade(node), Arc::clone(&joined)),
    ));
    tasks.spawn(vital::endless(
        "autolock",
        autolock::run(Arc::downgrade(node), Arc::clone(&joined)),
    ));
    Ok(())
}
