//! The guards that every change passes, whoever makes it.
//!
//! Each compares the states before and after the change. What is harmful or ambiguous passes only with
//! the caller's [`Consent`], and a refusal names the way on.

mod access;
mod images;
mod in_use;
mod logs;
mod routes;
mod rules;
mod secrets;
mod writers;

use std::collections::BTreeSet;

use weft_model::{Rejected, State};

pub use crate::origin::Origin;

/// The permissions that the caller of a change has given, and the origin of its specs.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Consent {
    pub permissions: BTreeSet<Permission>,
    pub origin: Origin,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Permission {
    OpenAccess,
    OverwriteSecrets,
    /// Each node may look an image up by itself.
    UnpinnedImages,
    /// A host may get another certificate, although others have routes on it.
    ReplaceCertificates,
    /// New replicas and one-off commands may write the data of a service that has had one writer.
    ShareVolumes,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Refusal {
    /// The object to correct, such as `service shop_db`.
    pub subject: String,
    pub rejected: Rejected,
    /// The permission with which the change would pass this guard.
    pub lacks: Option<Permission>,
}

/// A change, as a guard sees it.
struct Change<'a> {
    before: &'a State,
    after: &'a State,
    consent: &'a Consent,
}

type Guard = fn(&Change<'_>) -> Result<(), Box<Refusal>>;

/// Guards that no permission lifts come first, so that a terminal does not ask for consent in vain.
const GUARDS: [Guard; 8] = [
    in_use::check,
    writers::check,
    routes::check,
    rules::check,
    logs::check,
    images::check,
    secrets::check,
    access::check,
];

pub fn check(before: &State, after: &State, consent: &Consent) -> Result<(), Box<Refusal>> {
    GUARDS.iter().try_for_each(|guard| guard(&Change { before, after, consent }))
}

impl Consent {
    /// The consent of the controllers, which only return to earlier specs.
    pub const AUTOMATIC: Self = Self { permissions: BTreeSet::new(), origin: Origin::History };

    pub fn allows(&self, permission: Permission) -> bool {
        self.permissions.contains(&permission)
    }
}

impl Refusal {
    pub fn of_service(name: &str, rejected: Rejected) -> Box<Self> {
        Box::new(Self { subject: format!("service {name}"), rejected, lacks: None })
    }

    fn lacking(mut self: Box<Self>, permission: Permission) -> Box<Self> {
        self.lacks = Some(permission);
        self
    }
}
