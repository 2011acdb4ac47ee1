//! The plugins that a network names.

use super::{Field, Invalid, NetworkSpec, Scope};

/// Maximum length of a reference to a plugin, as of an image's name.
const NAME_MAX: usize = 255;

impl NetworkSpec {
    /// Returns whether plugins take part in the decision to create the network.
    pub fn needs_allocation(&self) -> bool {
        self.ipam_driver.is_some() || (self.plugin.is_some() && self.scope() == Scope::Cluster)
    }

    pub(super) fn check_plugins(&self) -> Result<(), Invalid> {
        self.plugin.iter().try_for_each(|name| check_plugin(Field::Driver, name))?;
        let Some(name) = &self.ipam_driver else { return Ok(()) };
        check_plugin(Field::IpamDriver, name)?;
        let reason = match name.as_str() {
            "null" => "the members of a network need addresses before its driver is called",
            _ if self.ingress => "an ingress network takes no addresses from a plugin",
            _ => return Ok(()),
        };
        Err(Invalid::new(Field::IpamDriver, name, reason).hint("omit --ipam-driver"))
    }
}

/// Accepts the name of a socket, and `[REGISTRY/]NAME[:TAG]`.
fn check_plugin(field: Field, name: &str) -> Result<(), Invalid> {
    let is_part = |part: &str| {
        part.starts_with(|first: char| first.is_ascii_alphanumeric())
            && part.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"_.-:@".contains(&byte))
    };
    if name.len() <= NAME_MAX && name.split('/').all(is_part) {
        return Ok(());
    }
    Err(Invalid::new(field, name, "must match the name of a plugin: NAME or NAME:TAG"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_of_plugins_are_references_and_never_paths() {
        for name in ["toy", "acme/net:2.1", "10.0.0.1:5000/acme/net:latest_release"] {
            assert_eq!(check_plugin(Field::Driver, name), Ok(()));
        }
        for name in ["", "../toy", "/toy", "a//b", "a/../b", "a b", &"a".repeat(256)] {
            assert!(check_plugin(Field::Driver, name).is_err(), "{name}");
        }
    }
}
