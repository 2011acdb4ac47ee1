//! Keeps the certificate of a secret for a host that changes to ACME, until its first order succeeds.
//! The secret and the route that named it may be gone by then.

use std::collections::BTreeMap;

use weft_model::{
    Command, State, Time,
    acme::{IssuedCertificate, OrderStep},
    secret::SecretData,
    spec::RouteTls,
};

use crate::https::pem::Leaf;

/// The certificates that hosts had from secrets in the last state.
#[derive(Default)]
pub(super) struct Handover(BTreeMap<String, SecretData>);

impl Handover {
    /// Returns the commands that store the certificates which hosts would lose with this state.
    pub(super) fn follow(&mut self, state: &State, now: Time) -> Vec<Command> {
        let mut before = std::mem::take(&mut self.0);
        let mut commands = Vec::new();
        for (host, tls) in state.routed_hosts() {
            match tls {
                RouteTls::Secret(_) => {
                    let served = state.served_certificate(host, tls);
                    self.0.extend(served.map(|pem| (host.to_owned(), pem.clone())));
                }
                RouteTls::Acme => {
                    commands
                        .extend(before.remove(host).and_then(|pem| keep(state, host, pem, now)));
                }
                RouteTls::Off => {}
            }
        }
        commands
    }
}

fn keep(state: &State, host: &str, pem: SecretData, now: Time) -> Option<Command> {
    let issued = state.host_certificate(host).and_then(|record| record.issued.as_ref());
    if issued.is_some_and(|issued| issued.expires > now) {
        return None;
    }
    let Leaf { begins, expires, .. } = Leaf::of(&pem).ok().filter(|leaf| leaf.expires > now)?;
    tracing::info!(host, "keeping the certificate of a secret until the first order succeeds");
    // It is of no authority's directory, and so is replaced at once.
    let issued =
        IssuedCertificate { pem, directory: String::new(), begins, expires, renews: begins };
    Some(Command::NoteOrder { host: host.to_owned(), step: OrderStep::Issued(issued) })
}
