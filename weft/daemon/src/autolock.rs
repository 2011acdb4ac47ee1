//! Encrypts a manager's files according to the cluster's autolock setting.

use std::{
    fs::File,
    io::{self, Read as _, Write as _},
    os::fd::{IntoRawFd as _, RawFd},
    sync::{Arc, Weak},
    time::Duration,
};

use nix::sys::memfd::{MFdFlags, memfd_create};
use weft_identity::seal::{key_of_text, key_text};
use weft_model::{object::SecretKey, spec::Role};

use super::{
    datakeys::DataKeys,
    node::{Joined, Node},
};

/// Pause before retrying after a disk error.
const RETRY: Duration = Duration::from_secs(5);
/// Name of the memfd that passes the unlock key to the restarted daemon.
const HANDED_OVER: &str = "weft-unlock-key";

/// Applies changes of the cluster's unlock key and of the node's role, while the node is a member.
pub async fn run(node: Weak<Node>, joined: Arc<Joined>) {
    let Some(mut managers) = node.upgrade().map(|node| node.watch_managers()) else { return };
    loop {
        let manager = managers.borrow_and_update().clone();
        let mut changes = manager.as_ref().map(|manager| manager.store().watch_cluster());
        drop(manager);
        if let Some(changes) = &mut changes {
            changes.mark_unchanged();
        }
        let Some(strong) = node.upgrade() else { return };
        let done = apply(&strong, &joined).await;
        drop(strong);
        if let Err(error) = done {
            tracing::error!(%error, "failed to encrypt this manager's files with the new key");
            tokio::time::sleep(RETRY).await;
            continue;
        }
        let changed = async {
            // `managers` changes when the manager stops.
            if let Some(changes) = &mut changes
                && changes.changed().await.is_ok()
            {
                return;
            }
            std::future::pending().await
        };
        tokio::select! {
            () = changed => {}
            changed = managers.changed() => if changed.is_err() { return },
        }
    }
}

/// Encrypts the files of this node with the current keys. Returns when all files are encrypted.
///
/// # Errors
/// If a file cannot be written. All files stay readable, and the next call continues.
pub async fn apply(node: &Node, joined: &Joined) -> io::Result<()> {
    let membership = node.membership();
    let encrypt_rest = async {
        let _encrypting = node.encrypting.lock().await;
        node.worker().encrypt(membership.data_keys().unlock().is_some())
    };
    let is_done =
        || next(node, joined).is_none() && membership.data_keys().without_former().is_none();
    // Without a running manager, the role may be changing.
    if node.manager().is_some() && is_done() {
        return encrypt_rest.await;
    }
    let _changing = node.changing.lock().await;
    if let Some(next) = next(node, joined) {
        membership.set_data_keys(next)?;
    }
    if let Some(settled) = membership.data_keys().without_former() {
        membership.encrypt_identity()?;
        if let Some(manager) = node.manager() {
            manager.store().encrypt().await?;
        }
        membership.set_data_keys(settled)?;
        tracing::info!("rotated the data key of this node's files");
    }
    encrypt_rest.await
}

/// Returns the new data keys of this node, or `None` if they are up to date.
fn next(node: &Node, joined: &Joined) -> Option<DataKeys> {
    let keys = node.membership().data_keys();
    match (node.manager(), joined.member().role) {
        (Some(manager), _) => {
            let state = manager.view();
            let cluster = state.cluster()?;
            // A store without data keys must not stay unencrypted with secrets in it.
            if !keys.encrypts() && state.has_secrets() {
                return Some(keys.rotated(cluster.spec.autolock, cluster.meta.version));
            }
            keys.for_cluster(cluster)
        }
        (None, Role::Worker) => keys.for_worker(),
        (None, Role::Manager) => None,
    }
}

/// Keeps the unlock key in memory for the restarted daemon.
pub fn hand_over(key: &SecretKey) -> io::Result<()> {
    let mut memory = File::from(memfd_create(HANDED_OVER, MFdFlags::empty())?);
    memory.write_all(key_text(key).as_bytes())?;
    // Keep the file open until the restarted daemon has read it.
    let _ = memory.into_raw_fd();
    Ok(())
}

/// Returns the key kept by [`hand_over`]. Works only once.
pub fn handed_over() -> Option<SecretKey> {
    let name = format!("/memfd:{HANDED_OVER}");
    for entry in std::fs::read_dir("/proc/self/fd").ok()?.filter_map(Result::ok) {
        let target = std::fs::read_link(entry.path()).unwrap_or_default();
        if !target.to_string_lossy().starts_with(&name) {
            continue;
        }
        let mut text = String::new();
        let read = File::open(entry.path()).and_then(|mut file| file.read_to_string(&mut text));
        let number: RawFd = entry.file_name().to_str()?.parse().ok()?;
        // Child processes must not inherit it.
        let _ = nix::unistd::close(number);
        return read.ok().and_then(|_| key_of_text(&text));
    }
    None
}

#[cfg(test)]
mod tests {
    use weft_identity::seal::draw;

    use super::*;

    #[test]
    fn key_is_handed_over_once() {
        assert_eq!(handed_over(), None);
        let key = draw();
        hand_over(&key).unwrap();
        assert_eq!(handed_over(), Some(key));
        assert_eq!(handed_over(), None);
    }
}
