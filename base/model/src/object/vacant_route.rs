//! A route that has outlived its service.

use serde::{Deserialize, Serialize};

use crate::{id::ServiceId, spec::Route};

/// A route whose service was removed. The route keeps its name, restrictions and certificate, and
/// answers 503 until a service gets it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct VacantRoute {
    pub route: Route,
    /// ID of the removed service.
    pub service: ServiceId,
    /// A new service of this name and stack gets the route.
    pub service_name: String,
    pub stack: Option<String>,
}
