//! Valid client certificates that the state does not have.
//!
//! They are recorded at their next use, so that they are listed and can be revoked. A recovery that has
//! written [`ClientCertificate::UNLISTED`] refuses them.

use std::time::Duration;

use weft_model::{
    Command,
    object::{ClientCertificate, ClientRole},
};

use super::{Credential, Holder, judge};
use crate::manager::Manager;

/// Maximum time for which a follower waits for the record of a certificate that was just issued.
const LAG: Duration = Duration::from_secs(2);

/// Lets the state catch up with the certificate of a client, before its call is authorized.
pub(super) async fn record(manager: &Manager, credential: &Credential) {
    let Credential::Certificate { holder, name, issued, expires, serial, .. } = credential else {
        return;
    };
    let client_role = match holder {
        Holder::Client => ClientRole::Admin,
        Holder::Reader => ClientRole::Read,
        Holder::Manager | Holder::Worker => return,
        Holder::User => {
            let (mut changes, is_known) =
                (manager.store().watch(), || manager.view().users().any(|it| it.id == *name));
            // The state of a follower is older than a certificate whose user it does not know yet.
            let is_behind =
                || !is_known() && !manager.is_leader() && manager.view().now() < *issued;
            let caught_up = async { while is_behind() && changes.changed().await.is_ok() {} };
            return drop(tokio::time::timeout(LAG, caught_up).await);
        }
    };
    let mut changes = manager.store().watch();
    let is_listed = || manager.view().client(serial).is_some();
    if is_listed() {
        return;
    }
    let is_accepted =
        judge(credential, Some(&manager.cluster().to_string()), Some(&manager.view())).is_ok();
    match (is_accepted, manager.is_leader(), *expires) {
        (true, true, Some(expires)) => {
            let certificate = ClientCertificate {
                serial: serial.clone(),
                name: name.clone(),
                issued: *issued,
                expires,
                revoked: None,
                client_role,
                former_root: manager.view().cluster().is_some_and(|it| it.root_rotation.is_some()),
            };
            // The next call tries again.
            let _ = manager.core.write(vec![Command::NoteClient { certificate }]).await;
        }
        (false, false, _) => {
            let listed = async { while !is_listed() && changes.changed().await.is_ok() {} };
            let _ = tokio::time::timeout(LAG, listed).await;
        }
        _ => {}
    }
}
