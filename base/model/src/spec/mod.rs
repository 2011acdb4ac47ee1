//! Specs: configuration given by users, validated on input and never changed by the system.

mod amend;
pub(crate) mod bound;
mod cgroup;
pub(crate) mod constraint;
mod container;
mod cron;
mod field;
pub(crate) mod guard;
mod health;
mod host_paths;
mod image;
mod log;
mod members;
mod mount;
mod name;
mod named_port;
mod namespace;
mod near;
mod network;
mod node;
mod option;
mod pin;
mod plugin;
mod policy;
mod pool;
mod port;
mod protocol;
mod publish;
mod restart;
mod route;
pub mod rules;
mod run;
mod schedule;
pub(crate) mod secret;
mod security;
mod service;
mod unused_log;
mod update;

pub use cgroup::{CgroupOptions, Limits, cpu_list};
pub use constraint::{Affinity, Constraint};
pub use container::{AfterExit, ContainerSpec, HOSTNAME_MAX, STOP_GRACE};
pub use field::Field;
pub use health::{Health, HealthTest};
pub use host_paths::{data_paths, host_paths, path_of};
pub use image::{OCI_LAYOUT, ROOTFS};
pub use log::{LogConfig, LogDriver, Rotation};
pub use mount::{
    Access, Missing, Mount, PathSharing, Propagation, SCOPE_LABEL, SHARED_LABEL, ULIMITS, Ulimit,
    VolumeScope, cdi_name, check_volume_driver, check_volume_name, unnamed_volume_warning,
};
pub use name::{check_device, check_label_count, check_name, check_new_device, escape};
pub use named_port::NamedPort;
pub use namespace::Namespace;
pub use near::Near;
pub use network::{Driver, NetworkSpec, Scope};
pub use node::{Availability, NodeSpec, Role};
pub use option::{IpvlanMode, MacvlanMode};
pub(crate) use pin::oci_name;
pub use pin::{ImagePin, RegistryAuth};
pub use policy::{POLICY_PORTS_MAX, Policy};
pub use pool::PoolSpec;
pub use port::{PublishMode, SERVICE_PORTS_MAX, ServicePort};
pub use protocol::{InvalidWord, Protocol};
pub use publish::check_port_count;
pub use restart::Restart;
pub use route::{HTTP_PORT, HTTPS_PORT, PREFIXES_MAX, Route, RouteTls};
pub use run::{EndpointSpec, Link, NetworkMode, PublishSpec, RunSpec};
pub use schedule::Schedule;
pub use security::{APPARMOR_OF_DOCKER, APPARMOR_UNCONFINED};
pub use service::{
    DefaultNetwork, EndpointMode, Mode, NetworkUse, Placement, RESTART_DELAY, Reservations,
    RestartCondition, RestartPolicy, ServiceSpec,
};
pub use unused_log::UnusedLog;
pub use update::{FailureAction, UpdateConfig, UpdateOrder};

use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[error("invalid {field} {value}: {reason}")]
pub struct Invalid {
    pub field: Field,
    /// The value in quotes, escaped and cut to [`Invalid::SHOWN`] characters.
    pub value: String,
    /// The fault, and the values that are allowed.
    pub reason: String,
    pub hint: Option<String>,
}

impl Invalid {
    /// Maximum length of an invalid value in an error message.
    pub const SHOWN: usize = 64;

    pub fn new(field: Field, value: impl ToString, reason: impl Into<String>) -> Self {
        Self {
            field,
            value: escape(&value.to_string(), Self::SHOWN),
            reason: reason.into(),
            hint: None,
        }
    }

    #[must_use]
    pub fn hint(mut self, hint: impl Into<String>) -> Self {
        self.hint = Some(hint.into());
        self
    }
}
