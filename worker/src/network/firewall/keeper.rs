//! The loop behind [`super::Firewalls`].

use std::{collections::BTreeSet, net::IpAddr, time::Duration};

use tokio::sync::watch;
use weft_overlay::kernel::firewall::legacy;

use super::{
    FirewallStatus, Wanted,
    firewalld::{Error, Firewalld},
};
use crate::host::facts;

/// Interval of retries, and of looks at legacy iptables, which reports no changes.
const POLL: Duration = Duration::from_secs(3);

#[derive(Default)]
struct Keeper {
    firewalld: Option<Firewalld>,
    /// Whether firewalld has had what is wanted since its last signal.
    is_settled: bool,
    /// Bridges that we may have bound to a zone.
    bound: BTreeSet<String>,
    status: FirewallStatus,
}

pub(super) async fn run(
    mut wanted: watch::Receiver<Wanted>,
    status: watch::Sender<FirewallStatus>,
) {
    let mut keeper = Keeper::default();
    loop {
        let now = wanted.borrow_and_update().clone();
        let firewalld = keeper.update_firewalld(&now).await.err();
        let firewalld = firewalld.map(|error| format!("firewalld: {error}"));
        let errors: Vec<_> = firewalld.into_iter().chain(update_legacy(&now).await).collect();
        for error in errors.iter().filter(|error| !keeper.status.errors.contains(error)) {
            tracing::warn!(error, "failed to change another firewall");
        }
        (keeper.status.revision, keeper.status.errors) = (now.revision, errors);
        status.send_replace(keeper.status.clone());
        tokio::select! {
            changed = wanted.changed() => if changed.is_err() { return },
            () = keeper.signal() => {}
            () = tokio::time::sleep(POLL) => {}
        }
    }
}

async fn update_legacy(wanted: &Wanted) -> Option<String> {
    let forwards = wanted.forwards;
    if !forwards && !wanted.is_complete {
        return None;
    }
    let kept =
        weft_proto::task::spawn_blocking(move || legacy::keep_exception(forwards)).await.ok()?;
    kept.err().map(|error| error.to_string())
}

impl Keeper {
    async fn signal(&mut self) {
        let Some(firewalld) = &mut self.firewalld else { return std::future::pending().await };
        if firewalld.changed().await.is_err() {
            self.firewalld = None;
        }
        self.is_settled = false;
    }

    async fn update_firewalld(&mut self, wanted: &Wanted) -> Result<(), Error> {
        if self.is_settled && self.status.revision == wanted.revision {
            return Ok(());
        }
        self.is_settled = false;
        self.bound.extend(wanted.bridges.iter().cloned());
        let connection = match self.firewalld.take() {
            Some(firewalld) => Some(firewalld),
            // Many hosts have no bus.
            None => Firewalld::connect().await.ok(),
        };
        let Some(mut firewalld) = connection else {
            self.bound.clone_from(&wanted.bridges);
            return Ok(());
        };
        let result = self.apply(&mut firewalld, wanted).await;
        self.is_settled = result.is_ok();
        if !matches!(result, Err(Error::Connection(_))) {
            self.firewalld = Some(firewalld);
        }
        result
    }

    async fn apply(&mut self, firewalld: &mut Firewalld, wanted: &Wanted) -> Result<(), Error> {
        let before =
            (std::mem::take(&mut self.status.zones), std::mem::take(&mut self.status.opened));
        if !firewalld.is_running().await? {
            self.bound.clone_from(&wanted.bridges);
            return Ok(());
        }
        firewalld.bind(&wanted.bridges, &(&self.bound - &wanted.bridges)).await?;
        self.bound.clone_from(&wanted.bridges);
        let (zones, ports) = (firewalld.zones_of(&devices(wanted)).await?, &wanted.cluster.ports);
        self.status.zones.clone_from(&zones);
        firewalld.open(&zones, ports, wanted.cluster.is_whole).await?;
        if !zones.is_empty() && !ports.is_empty() {
            self.status.opened.clone_from(ports);
            if (&before.0, &before.1) != (&zones, ports) {
                let ports: Vec<_> = ports.iter().map(ToString::to_string).collect();
                tracing::info!(?ports, ?zones, "opened the ports of the cluster in firewalld");
            }
        }
        // The permanent configuration comes last: it may be read-only, and nothing needs it yet.
        if !wanted.bridges.is_empty() {
            firewalld.register().await?;
        }
        Ok(())
    }
}

/// Returns the devices with the node's addresses. While those are unknown, any device may be the
/// one.
fn devices(wanted: &Wanted) -> Vec<(String, IpAddr)> {
    let mut all = facts::addresses().unwrap_or_default();
    let is_own = |address: &IpAddr| wanted.cluster.addresses.contains(address);
    let any_own = all.iter().any(|(_, address)| is_own(address));
    all.retain(|(_, address)| is_own(address) || !any_own);
    all
}
