//! The record that we, and nobody else, have enabled forwarding.

use std::fmt;

use super::{Backend, Family, Key, ObjectKind, Verb};

impl ObjectKind<'_> for &Family {
    const NAME: &'static str = "sysctl";
    const BACKEND: Backend = Backend::Sysctl;

    fn key(self) -> Key {
        Key::Forwarding(*self)
    }

    fn print(self, verb: &Verb, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let family = if *self == Family::V6 { "IPv6" } else { "IPv4" };
        write!(f, "{} that {family} forwarding is off", verb.either("record", "restore"))
    }
}
