//! Attach and detach calls of administrators, and the state shared with the drivers.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use parking_lot::Mutex;
use rand::RngExt as _;
use tokio::{sync::watch, time::timeout};
use tonic::Code;
use weft_identity::LiveIdentity;
use weft_model::{AttachmentId, assignments::Segment};
use weft_overlay::kernel::router::UPLINK;
use weft_proto::v1::AttachForeignRequest;

use super::store::{INTENTS_MAX, Intents};
use super::{
    AttachError, AttachmentBackend, AttachmentRequest, AttachmentStore, DeviceKind, Intent,
    Progress,
    claims::{Claims, Containers},
};
use crate::cluster::{Assigned, LeaderRequest, Source};
use crate::host::netns::{Identity, RouteOwner};
use crate::{containers::context::Context, network::desired::AssignmentIndex};

/// How long the managers and the kernel may take until an attachment is ready.
const READY_DEADLINE: Duration = Duration::from_secs(20);
/// How long an attach call waits for the name or address of an attachment that has ended.
const RELEASE_DEADLINE: Duration = Duration::from_secs(10);
/// How long a detach call waits. The removal continues in the background.
const GONE_DEADLINE: Duration = Duration::from_secs(20);

pub struct AttachmentManager {
    pub(super) store: AttachmentStore,
    pub(super) backend: Arc<dyn AttachmentBackend>,
    pub(super) context: Arc<Context>,
    /// Held while a holder starts, since the attachments of a namespace share one.
    pub(super) opening: tokio::sync::Mutex<()>,
    pub(super) errors: watch::Sender<BTreeMap<AttachmentId, String>>,
    pub(super) served: super::served::ServedDevices,
    /// Attachments with a pending call, which decides alone what becomes of them.
    calls: Mutex<BTreeSet<AttachmentId>>,
    pub(super) claims: Mutex<Claims>,
    pub(super) local: Option<Arc<dyn Containers>>,
}

struct Call<'a> {
    manager: &'a AttachmentManager,
    id: AttachmentId,
}

impl Drop for Call<'_> {
    fn drop(&mut self) {
        self.manager.calls().remove(&self.id);
    }
}

fn is_ready(indexed: &AssignmentIndex<'_>, id: AttachmentId) -> Result<bool, AttachError> {
    if let Some((_, network)) = indexed.member(id)
        && let Some(Segment::Plugin(driver)) = &network.segment
    {
        let why = "only tasks and containers can join the network of a plugin";
        let message = format!("network {} has the driver {}: {why}", network.name, driver.name);
        return Err(AttachError::Managers(tonic::Status::failed_precondition(message)));
    }
    Ok(indexed.externals.get(&id).is_some_and(|external| external.ready))
}

impl AttachmentManager {
    pub fn new(
        store: AttachmentStore,
        backend: Arc<dyn AttachmentBackend>,
        context: &Arc<Context>,
        local: Option<Arc<dyn Containers>>,
    ) -> Arc<Self> {
        if let Some(routers) = backend.routers() {
            store.place_routers(|id| routers.path(id));
        }
        let context = Arc::clone(context);
        let (opening, errors, served, calls, claims) = Default::default();
        Arc::new(Self { store, backend, context, opening, errors, served, calls, claims, local })
    }

    /// Whether an attachment belongs to this node.
    pub(super) fn is_wanted(&self, id: AttachmentId) -> bool {
        self.store.get(id).is_some() || self.local.as_ref().is_some_and(|local| local.holds(id))
    }

    /// Sets the certificate for the managers; `None` outside of a cluster.
    pub fn set_identity(&self, identity: Option<LiveIdentity>) {
        self.backend.set_identity(identity);
    }

    /// Returns the attachments that were requested on this node, including those in progress.
    pub fn intents(&self) -> Vec<Intent> {
        self.store.read().borrow().values().filter(|it| !it.is_tunnel()).cloned().collect()
    }

    /// Whether an attachment provides the default routes of its member.
    pub fn has_default_route(&self, intent: &Intent, indexed: &AssignmentIndex<'_>) -> bool {
        intent.has_default_route(&self.store.read().borrow(), indexed)
    }

    pub fn holds_any(&self) -> bool {
        !self.store.read().borrow().is_empty()
    }

    pub async fn empty(&self) {
        // `self` keeps the store alive.
        let _ = self.store.read().wait_for(Intents::is_empty).await;
    }

    pub fn assigned(&self) -> watch::Receiver<Assigned> {
        self.context.assigned.clone()
    }

    pub(super) fn calls(&self) -> parking_lot::MutexGuard<'_, BTreeSet<AttachmentId>> {
        self.calls.lock()
    }

    /// Attaches a namespace to a network and returns when its name resolves. A retry with the same
    /// request ID waits for the first call.
    ///
    /// # Errors
    /// If the attachment fails; what was done is then undone.
    pub async fn attach(&self, request: AttachmentRequest) -> Result<Intent, AttachError> {
        let (intent, first) = self.record(&request)?;
        let _call = first.then(|| Call { manager: self, id: intent.id });
        let up = async {
            if first {
                let AttachmentRequest { network, aliases, service, addresses, .. } = request;
                let (id, name) = (intent.id.to_string(), intent.name.clone());
                let ask = AttachForeignRequest {
                    id,
                    network,
                    name,
                    aliases,
                    service,
                    addresses,
                    hostname: String::new(),
                };
                let ask = LeaderRequest::Attach(ask);
                let mut answer = self.backend.ask(&ask).await;
                if answer.as_ref().is_err_and(|status| status.code() == Code::AlreadyExists) {
                    // After a reboot, the name or address may be that of the member's former self.
                    let _ = timeout(RELEASE_DEADLINE, self.dead_ones_released()).await;
                    answer = self.backend.ask(&ask).await;
                }
                // If only the answer was lost, a retry may have reported success already.
                if self.store.get(intent.id).is_none_or(|it| it.phase != Progress::Attached) {
                    answer.map_err(AttachError::Managers)?;
                }
            }
            self.wait_ready(&intent).await
        };
        match up.await {
            Ok(()) => Ok(self.store.get(intent.id).unwrap_or(intent)),
            Err(error) => {
                if first {
                    self.store.advance(intent.id, Progress::Asking, None);
                    self.store.advance(intent.id, Progress::Attached, Some(Progress::Leaving));
                }
                Err(error)
            }
        }
    }

    /// Waits until the managers have released the attachments of this node that have ended by now.
    async fn dead_ones_released(&self) {
        let mut assigned = self.context.assigned.clone();
        let current = assigned.wait_for(|(source, _)| *source == Source::Managers).await;
        let Ok(assignments) = current.map(|current| Arc::clone(&current.1)) else { return };
        let is_dead = |id: &AttachmentId| match self.store.get(*id) {
            Some(intent) if intent.phase == Progress::Leaving => true,
            Some(intent) => {
                intent.device.is_none() && !self.backend.is_there(&intent.netns, &intent.identity)
            }
            None => !self.is_wanted(*id),
        };
        let externals = AssignmentIndex::new(&assignments).externals;
        let members = externals.iter().filter(|(_, external)| external.wanted_device().is_none());
        let dead = Vec::from_iter(members.map(|(id, _)| *id).filter(is_dead));
        let are_gone = |now: &Assigned| {
            let indexed = AssignmentIndex::new(&now.1);
            dead.iter().all(|id| !indexed.externals.contains_key(id))
        };
        // `self` keeps the sender alive.
        let _ = assigned.wait_for(are_gone).await;
    }

    /// Saves the request. Returns whether this is the first call for it.
    fn record(&self, request: &AttachmentRequest) -> Result<(Intent, bool), AttachError> {
        let again = |intents: &Intents| {
            let same = |intent: &&Intent| intent.request == request.request;
            intents.values().find(same).filter(|_| !request.request.is_empty()).cloned()
        };
        let known = again(&self.store.read().borrow());
        if let Some(intent) = known {
            return Ok((intent, false));
        }
        let mut intent = self.intent(request)?;
        let (id, assignments) = (intent.id, Arc::clone(&self.context.assigned.borrow().1));
        self.calls().insert(id);
        let recorded = self.store.change(|intents| {
            if let Some(intent) = again(intents) {
                return Ok((intent, false));
            }
            intent.join(intents, &AssignmentIndex::new(&assignments))?;
            self.check_interface(&intent)?;
            if intents.len() >= INTENTS_MAX {
                return Err(AttachError::Full);
            }
            intents.insert(id, intent.clone());
            Ok((intent, true))
        });
        if !matches!(recorded, Ok((_, true))) {
            self.calls().remove(&id);
        }
        recorded
    }

    fn intent(&self, request: &AttachmentRequest) -> Result<Intent, AttachError> {
        let id = AttachmentId::from_bytes(rand::rng().random());
        let mut intent = Intent {
            id,
            request: request.request.clone(),
            name: request.name.clone(),
            netns: request.netns.clone(),
            identity: Identity::default(),
            ifname: request.ifname.clone(),
            way_out: RouteOwner::Ours,
            phase: Progress::Asking,
            network: request.network.clone(),
            position: 0,
            sandbox: None,
            device: request.device.clone(),
            owner: request.owner.clone(),
        };
        let Some(device) = &mut intent.device else {
            (intent.identity, intent.way_out) = self.backend.inspect(&request.netns, None)?;
            return Ok(intent);
        };
        let missing = || AttachError::Router { reason: "this node has no routers".to_owned() };
        intent.netns = self.backend.routers().ok_or_else(missing)?.path(id);
        intent.ifname = UPLINK.to_owned();
        if device.name.is_empty() {
            device.name = format!("we{}", id.short());
        }
        if device.kind == DeviceKind::Host {
            intent.way_out = RouteOwner::Theirs;
        }
        Ok(intent)
    }

    fn check_interface(&self, intent: &Intent) -> Result<(), AttachError> {
        match &intent.device {
            Some(device) if nix::net::if_::if_nametoindex(device.name.as_str()).is_ok() => {
                Err(AttachError::DeviceExists { name: device.name.clone() })
            }
            Some(_) => Ok(()),
            None => Ok(self.backend.inspect(&intent.netns, Some(&intent.ifname)).map(drop)?),
        }
    }

    /// Waits until the name of the attachment resolves.
    async fn wait_ready(&self, intent: &Intent) -> Result<(), AttachError> {
        let (id, mut errors) = (intent.id, self.errors.subscribe());
        let (mut assigned, mut store) = (self.context.assigned.clone(), self.store.read());
        let up = async {
            loop {
                let error = errors.borrow_and_update().get(&id).cloned();
                if let Some(reason) = error.filter(|_| intent.device.is_some()) {
                    return Err(AttachError::Router { reason });
                }
                let intent = store.borrow_and_update().get(&id).cloned();
                if intent.is_none_or(|intent| intent.phase == Progress::Leaving) {
                    return Err(AttachError::Going { name: id.short() });
                }
                let now = assigned.borrow_and_update().1.clone();
                if is_ready(&AssignmentIndex::new(&now), id)? {
                    // The reconciler publishes the names of these assignments a moment later.
                    let mut status = self.context.reconciler.status();
                    let _ = status.wait_for(|status| status.seen >= now.revision).await;
                    // The first call may have given up meanwhile.
                    if self.store.get(id).is_some_and(|it| it.phase != Progress::Leaving) {
                        return Ok(());
                    }
                }
                tokio::select! {
                    changed = assigned.changed() => if changed.is_err() { return Ok(()) },
                    Ok(()) = store.changed() => {}
                    Ok(()) = errors.changed() => {}
                }
            }
        };
        timeout(READY_DEADLINE, up).await.unwrap_or_else(|_| {
            let status = self.context.reconciler.status();
            let reason = status.borrow().troubled.get(&intent.holder()).cloned();
            let reason = reason.unwrap_or_else(|| "timed out waiting for the managers".to_owned());
            Err(AttachError::NotReady { reason })
        })
    }

    /// Removes an attachment, or by name all of a member, and returns when the addresses are free.
    ///
    /// # Errors
    /// If there is no such attachment, or the removal takes too long; it then continues in the
    /// background.
    pub async fn detach(&self, text: &str) -> Result<Intent, AttachError> {
        let found = find(&self.store.read().borrow(), text)?;
        let (intent, ids) = (found[0].clone(), || found.iter().map(|intent| intent.id));
        self.store.change::<(), AttachError>(|intents| {
            for id in ids() {
                intents.entry(id).and_modify(|intent| intent.phase = Progress::Leaving);
            }
            Ok(())
        })?;
        let (mut store, mut assigned) = (self.store.read(), self.context.assigned.clone());
        let gone = async {
            // `self` keeps both senders alive.
            let _ = store.wait_for(|intents| ids().all(|id| !intents.contains_key(&id))).await;
            let unknown = |now: &Assigned| {
                let indexed = AssignmentIndex::new(&now.1);
                ids().all(|id| !indexed.externals.contains_key(&id))
            };
            let _ = assigned.wait_for(unknown).await;
        };
        let reason = "timed out waiting for the managers; the removal continues".to_owned();
        let late = |_| AttachError::NotGone { name: intent.name.clone(), reason };
        timeout(GONE_DEADLINE, gone).await.map_err(late)?;
        Ok(intent)
    }
}

/// Finds at least one attachment by ID, by name or by the beginning of an ID.
fn find(intents: &Intents, text: &str) -> Result<Vec<Intent>, AttachError> {
    let lower = text.to_ascii_lowercase();
    let requested = || intents.values().filter(|intent| !intent.is_tunnel());
    let by_id = requested().filter(|intent| intent.id.to_string() == lower);
    let by_name = requested().filter(|intent| intent.name.eq_ignore_ascii_case(text));
    let begins = |intent: &&Intent| !lower.is_empty() && intent.id.to_string().starts_with(&lower);
    let by_prefix = requested().filter(begins);
    let ways: [Vec<&Intent>; 3] = [by_id.collect(), by_name.collect(), by_prefix.collect()];
    let found = ways.into_iter().find(|found| !found.is_empty()).unwrap_or_default();
    let text = weft_model::spec::escape(text, 64).trim_matches('"').to_owned();
    match found[..] {
        [] => Err(AttachError::Unknown { text }),
        [one] => Ok(vec![one.clone()]),
        [first, ..]
            if first.name.eq_ignore_ascii_case(&lower)
                && found.iter().all(|other| other.is_same_member(first)) =>
        {
            Ok(found.iter().copied().cloned().collect())
        }
        ref many => {
            let names =
                many.iter().map(|intent| format!("{} ({})", intent.name, intent.id.short()));
            Err(AttachError::Ambiguous { text, names: names.collect() })
        }
    }
}
