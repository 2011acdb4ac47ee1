//! A route that passes from one service to another.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::{spec::rules::Rule, time::Time};

/// While it lasts, both services have the route in their specs, and this tells which one serves it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RouteMove {
    /// Name of the service that gives the route up.
    pub from: String,
    /// Name of the service that gets it.
    pub to: String,
    /// Whether `from` is removed once it has given up all its routes.
    pub removes: bool,
    /// Since when the requests go to `to`.
    pub switched: Option<Time>,
    /// Set if `to` has failed. The route stays with `from` until `to` has another spec, or is deployed again.
    #[serde(default)]
    pub rejected: Option<Rejection>,
    /// The accept rules that named `from` when the move began, by the service that had them. They
    /// hold while that service accepts `to`, because a renamed service serves until its route has moved.
    #[serde(default)]
    pub access: BTreeMap<String, Vec<Rule>>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rejection {
    pub spec_version: u64,
    pub cause: String,
}

impl RouteMove {
    /// Returns the name of the service that gets the requests.
    pub fn serving(&self) -> &str {
        if self.switched.is_some() { &self.to } else { &self.from }
    }

    /// Returns why the present spec of the service that is to get the route does not get it.
    pub fn rejection_of(&self, heir: &super::Service) -> Option<&str> {
        let rejection = self.rejected.as_ref().filter(|_| self.to == heir.spec.name)?;
        (rejection.spec_version == heir.spec_version).then_some(&rejection.cause)
    }

    /// Returns the message for a route that `heir` does not get.
    pub fn failure(&self, route: &str, heir: &super::Service) -> Option<String> {
        let Self { from, to, .. } = self;
        Some(format!(
            "route {route} stays with {from}, because {to} has failed: {}",
            self.rejection_of(heir)?
        ))
    }

    pub fn concerns(&self, service: &str) -> bool {
        self.from == service || self.to == service
    }
}
