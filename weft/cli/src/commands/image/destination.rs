//! Brings an image to a daemon and to a second node, with only the layers that no node has.

use std::{io::Read as _, sync::atomic::Ordering, time::Duration};

use tokio::{sync::mpsc, task::spawn_blocking};
use tokio_stream::wrappers::ReceiverStream;
use tonic::Status;
use weft_client::{Client, call, retry};
use weft_docker_types::text::{escape::one_line, size::human};
use weft_image::{
    archive::{Packed, Section},
    digest::Digest,
    platform::Platform,
};
use weft_proto::v1;

use super::progress::Printer;
use crate::{
    commands::{Context, notices::warn},
    error::{CliError, Result},
};

const PART_BYTES: u64 = 256 << 10;
const REDRAW: Duration = Duration::from_millis(100);
/// Most nodes that are asked in vain for the second copy.
const FAILURES: usize = 3;

pub struct Destination<'a> {
    client: &'a Client,
    /// Managers first. Without a cluster, the daemon itself.
    nodes: Vec<v1::Node>,
    quiet: bool,
    /// Whether the images were built for a deployment.
    pub built: bool,
}

impl<'a> Destination<'a> {
    pub async fn of(client: &'a Client, what: &str, quiet: bool) -> Result<Self> {
        let info = call!(client, what, cluster.info(v1::InfoRequest {}))?;
        let mut nodes = if info.cluster_active {
            call!(client, what, nodes.list(v1::ListNodesRequest::default()))?.nodes
        } else {
            vec![v1::Node {
                hostname: info.hostname,
                architecture: info.architecture,
                ..Default::default()
            }]
        };
        // The same node gets every version, and so has most of its layers.
        nodes.sort_by_key(|node| (node.manager.is_none(), node.number));
        Ok(Self { client, nodes, quiet, built: false })
    }

    /// Returns the platform that most nodes have; of several, preferably that of this machine.
    pub fn platform(&self) -> Platform {
        let (own, all) = (Platform::host(), Vec::from_iter(self.nodes.iter().map(platform_of)));
        let rank =
            |it: &&Platform| (all.iter().filter(|other| other == it).count(), own.is_met_by(it));
        all.iter().max_by_key(rank).unwrap_or(&own).clone()
    }

    /// Refuses an image that no node can run, and names the nodes that cannot.
    pub fn check(&self, what: &str, platforms: &[Platform], context: &mut Context<'_>) -> Result {
        let unfit =
            |node: &&v1::Node| platforms.iter().all(|it| platform_of(node).needs_emulator(it));
        let unfit: Vec<_> = self.nodes.iter().filter(unfit).collect();
        let Some(first) = unfit.first() else { return Ok(()) };
        let has = Vec::from_iter(platforms.iter().map(ToString::to_string)).join(", ");
        let (needed, node) = (platform_of(first), &first.hostname);
        let why = format!("the image is for {has}, but node {node} is {needed}");
        if unfit.len() == self.nodes.len() {
            return Err(
                CliError::refused(what, one_line(&why)).or_hint(format!("build it for {needed}"))
            );
        }
        warn(
            &format!("{what}: {why}; {} of {} nodes cannot run it", unfit.len(), self.nodes.len()),
            context,
        )
    }

    /// Returns a summary for the user.
    pub async fn send(
        &self,
        what: &str,
        image: &Packed,
        context: &mut Context<'_>,
    ) -> Result<String> {
        let refused = |status: Status| CliError::from(self.client.refused(what, &status));
        let mut answer = offer(self.client, image, self.built).await.map_err(refused)?;
        let (mut printer, mut bytes, count) =
            (Printer::new(context.terminal.err), 0, answer.missing.len());
        for id in &answer.missing {
            let id = id.parse::<Digest>().ok();
            let Some((id, layer)) = id.and_then(|id| image.layers.get_key_value(&id)) else {
                continue;
            };
            let mut show = |state: &str, current, total| {
                let (layer, state) = (format!("{:.12}", id.hex()), state.to_owned());
                let progress = v1::LayerProgress { layer, state, current, total };
                if self.quiet { Ok(()) } else { printer.update(progress, context.err) }
            };
            bytes +=
                self.put(what, id, layer, |current| show("Sending", current, layer.size)).await?;
            show("Sent", 0, 0)?;
        }
        printer.finish(context.err)?;
        if count > 0 {
            answer = offer(self.client, image, self.built).await.map_err(refused)?;
        }
        if !answer.missing.is_empty() {
            let why = "the node has removed layers before the image was complete";
            return Err(CliError::refused(what, why)
                .or_hint("check its disk with weft system df, and try again"));
        }
        let holders = self.copy(image, &answer.node_id, context).await?.join(", ");
        Ok(format!(
            "sent {count} of {} layers, {}; stored on {}",
            image.layers.len(),
            human(bytes),
            one_line(&holders)
        ))
    }

    /// Returns the number of bytes sent.
    async fn put(
        &self,
        what: &str,
        id: &Digest,
        layer: &Section,
        mut show: impl FnMut(u64) -> Result,
    ) -> Result<u64> {
        let unreadable = |error| CliError::io(what, error);
        let (mut reader, position) = layer.compressed().map_err(unreadable)?;
        let (to_daemon, parts) = mpsc::channel(2);
        let diff_id = id.to_string();
        let reading = spawn_blocking(move || -> std::io::Result<u64> {
            let mut sent = 0;
            loop {
                let mut data = Vec::new();
                let count = reader.by_ref().take(PART_BYTES).read_to_end(&mut data)?;
                let part = v1::PutLayerRequest { diff_id: diff_id.clone(), data };
                if count == 0 || to_daemon.blocking_send(part).is_err() {
                    return Ok(sent);
                }
                sent += count as u64;
            }
        });
        let mut stub = self.client.images();
        let mut call = std::pin::pin!(stub.put_layer(ReceiverStream::new(parts)));
        let answer = loop {
            show(position.load(Ordering::Relaxed))?;
            if let Ok(answer) = tokio::time::timeout(REDRAW, &mut call).await {
                break answer.map(drop);
            }
        };
        // An error here is the cause of the daemon's.
        let sent = reading
            .await
            .unwrap_or_else(|panic| Err(std::io::Error::from(panic)))
            .map_err(unreadable)?;
        answer.map_err(|status| self.client.refused(what, &status))?;
        Ok(sent)
    }

    /// Makes a second node copy the image, since no registry has it. So do the managers on which its
    /// name would still mean an older image. Returns the names of all that have it.
    async fn copy(
        &self,
        image: &Packed,
        first: &str,
        context: &mut Context<'_>,
    ) -> Result<Vec<&str>> {
        let (first, others): (Vec<&v1::Node>, Vec<&v1::Node>) =
            self.nodes.iter().partition(|node| node.id == first);
        let (mut holders, mut failures) = (Vec::from_iter(first.iter().map(|it| &*it.hostname)), 0);
        for node in &others {
            if node.state() != v1::NodeState::Ready || node.stopped {
                continue;
            }
            let client = self.client.on_node(&node.id);
            let is_second = holders.len() < 2 && failures < FAILURES;
            if !(is_second || (node.manager.is_some() && has_name(&client, image).await)) {
                continue;
            }
            let why = match client.images().offer(request(image, self.built)).await {
                Ok(answer) if answer.get_ref().missing.is_empty() => {
                    holders.push(&node.hostname);
                    continue;
                }
                Ok(_) => "it cannot get the layers from other nodes".to_owned(),
                Err(status) => status.message().to_owned(),
            };
            failures += 1;
            warn(&format!("node {} has no copy of the image: {why}", node.hostname), context)?;
        }
        if holders.len() < 2 && !others.is_empty() {
            warn("only one node has the image; send it again when another is ready", context)?;
        }
        Ok(holders)
    }
}

fn platform_of(node: &v1::Node) -> Platform {
    Platform { os: "linux".into(), architecture: node.architecture.clone(), variant: None }
        .normalized()
}

fn request(image: &Packed, built: bool) -> v1::OfferImageRequest {
    let names = image.names.iter().filter(|name| name.digest.is_none()).map(ToString::to_string);
    v1::OfferImageRequest { config: image.config.clone(), names: names.collect(), built }
}

async fn offer(
    client: &Client,
    image: &Packed,
    built: bool,
) -> Result<v1::OfferImageResponse, Status> {
    retry!(client, images.offer(request(image, built))).await
}

async fn has_name(client: &Client, image: &Packed) -> bool {
    let Ok(list) = client.images().list(v1::ListImagesRequest {}).await else { return false };
    let mut tags = list.get_ref().images.iter().flat_map(|image| &image.tags);
    tags.any(|tag| image.names.iter().any(|name| name.to_string() == *tag))
}
