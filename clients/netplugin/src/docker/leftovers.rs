//! Attachments whose endpoints Docker has deleted while the driver or the daemon was away, or has
//! forgotten in a crash. Docker does not repeat that call.

use std::{collections::BTreeSet, path::Path, time::Duration};

use tokio::time::{Instant, sleep};
use weft_client::{Connection, Error};
use weft_docker_types::json::address;
use weft_operations::attachments::label;
use weft_proto::{
    docker_owner::DockerOwner,
    v1::{AttachRequest, Attachment, AttachmentState},
};

use crate::{daemon::Daemon, message};

/// Time for which an interface may wait for its container to start.
const IDLE: Duration = Duration::from_secs(60);
/// Time that the daemon needs to replace an interface which has ended with its container.
const REPLACED_WITHIN: Duration = Duration::from_secs(3);
const POLL: Duration = Duration::from_millis(200);

/// Returns whether an attachment is Docker's, and no container has its interface.
fn is_idle(attachment: &Attachment) -> bool {
    let is_on_host = attachment.network.as_ref().is_some_and(|on| {
        // Unlike /sys, this shows the network namespace of the reader.
        !on.interface.is_empty()
            && Path::new("/proc/sys/net/ipv4/conf").join(&on.interface).exists()
    });
    DockerOwner::parse(&attachment.owner).is_some()
        && (is_on_host || attachment.state() == AttachmentState::Detaching)
}

/// Returns whether an attachment of Docker has the name or an address that a request asks for.
fn is_in_the_way(attachment: &Attachment, request: &AttachRequest) -> bool {
    let Some(on) = &attachment.network else { return false };
    let is_asked = |net: &String| request.addresses.iter().any(|asked| asked == address(net));
    DockerOwner::parse(&attachment.owner).is_some()
        && (on.network_name.eq_ignore_ascii_case(&request.network)
            || on.network_id.starts_with(&request.network))
        && (attachment.name.eq_ignore_ascii_case(&label(&request.name))
            || on.addresses.iter().any(is_asked))
}

/// Removes the idle attachments that are in the way of a request.
pub async fn make_way(daemon: &Daemon, request: &AttachRequest) -> Result<(), Error> {
    let deadline = Instant::now() + REPLACED_WITHIN;
    loop {
        let mut rivals = daemon.all().await?;
        rivals.retain(|attachment| is_in_the_way(attachment, request));
        let (idle, used): (Vec<_>, Vec<_>) = rivals.into_iter().partition(is_idle);
        remove(daemon, &idle).await?;
        if used.is_empty() || Instant::now() > deadline {
            return Ok(());
        }
        sleep(POLL).await;
    }
}

/// Removes the attachments that stay idle, until the process is ended.
pub async fn collect(connection: Connection) {
    let mut idle = BTreeSet::new();
    loop {
        idle = remove_still_idle(&connection, &idle).await.unwrap_or_else(|error| {
            eprintln!("warning: failed to look for leftover attachments: {}", message(&error));
            BTreeSet::new()
        });
        sleep(IDLE).await;
    }
}

/// Returns the IDs of the attachments that have become idle since the last call.
async fn remove_still_idle(
    connection: &Connection,
    before: &BTreeSet<String>,
) -> Result<BTreeSet<String>, Error> {
    let daemon = Daemon::connect(connection).await?;
    let idle = daemon.all().await?.into_iter().filter(is_idle);
    let (old, new): (Vec<_>, Vec<_>) = idle.partition(|attachment| before.contains(&attachment.id));
    remove(&daemon, &old).await?;
    Ok(new.into_iter().map(|attachment| attachment.id).collect())
}

async fn remove(daemon: &Daemon, leftovers: &[Attachment]) -> Result<(), Error> {
    for leftover in leftovers {
        eprintln!("removing attachment {}: no container has its interface", leftover.name);
        daemon.detach(|owner| owner == leftover.owner).await?;
    }
    Ok(())
}
