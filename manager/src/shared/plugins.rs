//! Addresses from address management drivers. They are requested before the decision that assigns
//! them, and outside of its lock.

use std::{collections::BTreeMap, net::IpAddr};

use tonic::Status;
use weft_model::{NetworkId, Rejected, State};
use weft_proto::{
    allocator::Allocator,
    convert::{
        details::with_message,
        status::{is_outcome_unknown, refused},
    },
};

use super::Core;

/// Addresses that plugins have granted for one decision.
pub(crate) type Granted = BTreeMap<NetworkId, Vec<IpAddr>>;

impl Core {
    pub(crate) fn plugins(&self) -> Result<&dyn Allocator, Status> {
        self.plugins.as_deref().ok_or_else(|| Status::unimplemented("this manager has no plugins"))
    }

    /// Converts the error of a plugin. The caller may be on another node, which has the plugin.
    pub(crate) fn plugin_failed(&self, error: &Rejected) -> Status {
        let state = self.store.view();
        let name = state.node(self.node).map_or("", |node| node.description.hostname.as_str());
        with_message(&refused(error), format!("{error} (on the leader, {name})"))
    }

    /// Requests addresses on those of `networks` that have an address management driver, and lets
    /// `decide` assign them. Addresses that it leaves unused are released.
    pub(crate) async fn with_addresses<F: Future<Output = Result<(), Status>>>(
        &self,
        networks: &[NetworkId],
        given: &[IpAddr],
        decide: impl FnOnce(Granted) -> F,
    ) -> Result<(), Status> {
        let (before, mut granted) = (self.store.view(), Granted::new());
        let result = match self.request(&before, networks, given, &mut granted).await {
            Ok(()) => decide(granted.clone()).await,
            Err(status) => Err(status),
        };
        if result.as_ref().is_err_and(is_outcome_unknown) {
            return result;
        }
        let after = self.store.view();
        for (network, mut addresses) in granted {
            addresses.retain(|address| !after.is_taken(network, address));
            let mut unused = before.releases_of(network, &addresses);
            unused.retain(|release| !after.releases().any(|pending| pending == release));
            self.plugins()?.undo(&unused).await;
        }
        result
    }

    async fn request(
        &self,
        state: &State,
        networks: &[NetworkId],
        given: &[IpAddr],
        granted: &mut Granted,
    ) -> Result<(), Status> {
        for id in networks {
            if let Some(network) = state.network(*id).filter(|_| state.has_ipam_driver(*id)) {
                let addresses = self.plugins()?.addresses(state, network, given, None).await;
                granted.insert(*id, addresses.map_err(|error| self.plugin_failed(&error))?);
            }
        }
        Ok(())
    }
}
