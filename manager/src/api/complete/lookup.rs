//! Finds the image that a name refers to. Workers have the registry client and the images, so the
//! manager asks them, starting with that of the host which the caller is connected to.

use std::{collections::BTreeMap, sync::Arc};

use parking_lot::Mutex;
use tokio::sync::OnceCell;
use tonic::{Code, Status};
use weft_model::{Named, Node, NodeId, spec::Role};
use weft_proto::{
    convert::{details::with_reason, reason::Reason, status::hinted},
    v1,
};

use crate::{
    Manager,
    api::image_directory::{Client, ask_nodes, client},
    gate::Origin,
};

/// The lookups of one call.
pub(in crate::api) struct Images {
    pub(super) manager: Manager,
    /// Whether the call is a retry, whose answer must not depend on a registry.
    pub(super) is_repeated: bool,
    asked: NodeId,
    /// By name, so that all services with one image get the same digest.
    answers: Mutex<BTreeMap<String, Arc<OnceCell<Result<v1::ImagePin, Status>>>>>,
}

pub(in crate::api) struct Question {
    pub image: String,
    pub credentials: Option<v1::RegistryCredentials>,
    /// The pin that the service has for this name.
    pub kept: Option<v1::ImagePin>,
    /// Whether a user has deployed the service. The build of a user moves no tag on the nodes.
    pub is_users: bool,
    /// The flag with which the caller's command would deploy without a lookup, if it has one.
    pub way_around: Option<&'static str>,
}

pub(in crate::api) struct Found {
    pub pin: v1::ImagePin,
    pub notice: Option<String>,
}

type Copies = Vec<(Arc<Node>, v1::ImagePin)>;

impl Images {
    pub(in crate::api) fn new(
        manager: Manager,
        origin: Option<&Origin>,
        name: Option<&Named>,
    ) -> Self {
        let asked = origin.and_then(|origin| origin.asked).unwrap_or(manager.node());
        Self { is_repeated: manager.has_answered(name), asked, manager, answers: Mutex::default() }
    }

    /// Returns the registry's image, or the one that was built or loaded in the cluster under that name.
    /// No image that was once pulled under the tag takes the place of either.
    pub(in crate::api) async fn find(&self, question: &Question) -> Result<Found, Status> {
        let image = &question.image;
        let is_manager = |node: &Node| node.spec.role == Role::Manager;
        let (remote, on_managers) =
            tokio::join!(self.in_registry(question), self.copies(image, is_manager));
        let is_own =
            |(_, pin): &&(Arc<Node>, v1::ImagePin)| pin.digest.is_empty() || image.contains('@');
        let mut own = Vec::from_iter(on_managers.iter().filter(is_own).cloned());
        let failure = match remote {
            Ok(pin) => {
                return self.without_namesake(pin, own).map(|pin| Found { pin, notice: None });
            }
            Err(status) if status.code() == Code::InvalidArgument => return Err(status),
            Err(status) => status,
        };
        if let Some(pin) =
            question.kept.clone().filter(|pin| question.is_users && pin.digest.is_empty())
        {
            return Ok(Found { pin, notice: None });
        }
        // A worker may only say what a name means that the registry does not know.
        if own.is_empty() && failure.code() == Code::NotFound && !image.contains('@') {
            let on_workers = self.copies(image, |node| !is_manager(node)).await;
            let is_from_registry = question.kept.as_ref().is_some_and(|pin| !pin.digest.is_empty());
            own.extend(
                on_workers
                    .into_iter()
                    .filter(|(_, pin)| pin.digest.is_empty() && !is_from_registry),
            );
        }
        if let Some((_, pin)) = self.agreed(image, own)? {
            return Ok(Found { pin, notice: None });
        }
        let reason = failure.message().trim_start_matches(image).trim_start_matches([':', ' ']);
        let why = format!("image {image}: {reason}");
        match question.kept.clone() {
            Some(pin) => {
                let notice = format!("{why}; its services keep the image that they have");
                Ok(Found { notice: (!pin.digest.is_empty()).then_some(notice), pin })
            }
            None => {
                Err(unavailable(failure.code(), why, &ways_on(&failure, question, &on_managers)))
            }
        }
    }

    /// Returns the image that the nodes have under a name, wherever it is from.
    pub(super) async fn on_nodes(
        &self,
        Question { image, .. }: &Question,
    ) -> Result<v1::ImagePin, Status> {
        let found = self.agreed(image, self.copies(image, |_| true).await)?;
        let missing = || {
            let hint = format!("weft pull {image}, or weft image send {image}");
            unavailable(Code::NotFound, format!("no node has the image {image}"), &hint)
        };
        found.map(|(_, pin)| pin).ok_or_else(missing)
    }

    /// Returns the paths that an image declares as volumes.
    pub(in crate::api) async fn volumes(
        &self,
        question: &Question,
        pin: Option<v1::ImagePin>,
    ) -> Result<Vec<String>, Status> {
        let Question { image, credentials, .. } = question;
        if self.manager.grant().is_some() && pin.as_ref().is_none_or(|pin| pin.platforms.is_empty())
        {
            return Err(Status::permission_denied(
                "a user names an image by its pin, and not by a node's tag",
            ));
        }
        let mut request =
            v1::ImageVolumesRequest { image: image.clone(), pin, credentials: credentials.clone() };
        let failure = match self.asked_node()?.list_volumes(request.clone()).await {
            Ok(answer) => return Ok(answer.into_inner().paths),
            Err(status) => status,
        };
        // Other nodes get no credentials, and look only at their own images.
        request.credentials = None;
        request.pin.iter_mut().for_each(|pin| pin.digest.clear());
        let list = |mut client: Client| {
            let request = request.clone();
            async move { client.list_volumes(request).await }
        };
        let found = ask_nodes(&self.manager, |node| node.id != self.asked, list).await.pop();
        found.map(|(_, answer)| answer.paths).ok_or_else(|| {
            let why = format!("image {image} cannot be read: {}", failure.message());
            unavailable(
                failure.code(),
                why,
                "try again when its registry or a node that has it answers",
            )
        })
    }

    fn asked_node(&self) -> Result<Client, Status> {
        let state = self.manager.view();
        let node = state
            .node(self.asked)
            .filter(|node| node.in_touch())
            .or(state.node(self.manager.node()));
        let client = node.and_then(|node| client(&self.manager, node));
        client.ok_or_else(|| Status::unavailable("this manager is still joining"))
    }

    async fn in_registry(&self, question: &Question) -> Result<v1::ImagePin, Status> {
        let answer = Arc::clone(self.answers.lock().entry(question.image.clone()).or_default());
        let ask = || async {
            let (image, credentials) = (question.image.clone(), question.credentials.clone());
            let request = v1::ResolveImageRequest { image, credentials, ..Default::default() };
            Ok(self.asked_node()?.resolve_remote(request).await?.into_inner())
        };
        answer.get_or_init(ask).await.clone()
    }

    /// Returns what the selected nodes have under a name. A user gets nothing by the tag of a node.
    async fn copies(&self, image: &str, selected: impl Fn(&Node) -> bool) -> Copies {
        let lookup = |mut client: Client| {
            let request = v1::ResolveImageRequest { image: image.to_owned(), ..Default::default() };
            async move { client.resolve_local(request).await }
        };
        ask_nodes(&self.manager, |node| self.manager.grant().is_none() && selected(node), lookup)
            .await
    }

    /// Returns the copy of the asked node, or else that of the managers or of the workers if they agree.
    fn agreed(
        &self,
        image: &str,
        mut copies: Copies,
    ) -> Result<Option<(Arc<Node>, v1::ImagePin)>, Status> {
        let rank = |node: &Node| (node.id != self.asked, node.spec.role != Role::Manager);
        let best = copies.iter().map(|(node, _)| rank(node)).min();
        copies.retain(|(node, _)| Some(rank(node)) == best);
        let Some((node, pin)) = copies.pop() else { return Ok(None) };
        if let Some((other, _)) = copies.iter().find(|(_, other)| other.platforms != pin.platforms)
        {
            let [one, other] = [&node, other].map(|node| &node.description.hostname);
            let message = format!("nodes {one} and {other} have different images named {image}");
            let hint = "load the right one on this node, or use --no-resolve-image";
            return Err(hinted(Code::FailedPrecondition, message, Some(hint)));
        }
        Ok(Some((node, pin)))
    }

    /// Refuses a name that means one image in its registry, and another that was built or loaded here.
    fn without_namesake(&self, remote: v1::ImagePin, own: Copies) -> Result<v1::ImagePin, Status> {
        let image = &remote.image;
        let is_same = |pin: &v1::ImagePin| {
            pin.platforms.values().all(|id| remote.platforms.values().any(|it| it == id))
        };
        let Some((node, _)) = self.agreed(image, own)?.filter(|(_, pin)| !is_same(pin)) else {
            return Ok(remote);
        };
        let node = &node.description.hostname;
        let message = format!(
            "{image} names an image that was built or loaded on {node}, and another in its registry"
        );
        let hint = format!(
            "for yours, give it a name that the registry lacks: weft --node {node} tag {image} NAME; for the registry's: weft --node {node} pull {image}"
        );
        Err(hinted(Code::FailedPrecondition, message, Some(&hint)))
    }
}

fn ways_on(
    failure: &Status,
    Question { image, way_around, .. }: &Question,
    pulled: &Copies,
) -> String {
    let first = match (failure.code(), pulled.first()) {
        (Code::NotFound, _) => {
            "check the name; for a private image: weft login; for your own: weft image send"
                .to_owned()
        }
        (_, Some((_, pin))) => {
            format!("to use the one that was pulled earlier, name it {image}@{}", pin.digest)
        }
        (Code::ResourceExhausted, None) => "log in, or try again later: weft login".to_owned(),
        (_, None) => "try again, or load the image on a manager".to_owned(),
    };
    first
        + &way_around
            .map(|flag| format!("; to deploy without a lookup: {flag}"))
            .unwrap_or_default()
}

/// No client should take the failure of a registry for that of a manager, and retry.
fn unavailable(code: Code, message: String, hint: &str) -> Status {
    let code = if code == Code::NotFound { code } else { Code::FailedPrecondition };
    with_reason(hinted(code, message, Some(hint)), Reason::ImageUnavailable)
}
