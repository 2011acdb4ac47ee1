//! The owner that Weft's driver for Docker gives an attachment.

use std::fmt;

const PREFIX: &str = "docker/";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DockerOwner<'a> {
    pub endpoint: &'a str,
    /// The same for all endpoints of a container, if the driver has given one.
    pub sandbox: Option<&'a str>,
}

impl<'a> DockerOwner<'a> {
    /// Returns `None` for the owners of other programs.
    pub fn parse(owner: &'a str) -> Option<Self> {
        let rest = owner.strip_prefix(PREFIX)?;
        Some(match rest.split_once('/') {
            Some((endpoint, sandbox)) => Self { endpoint, sandbox: Some(sandbox) },
            None => Self { endpoint: rest, sandbox: None },
        })
    }
}

impl fmt::Display for DockerOwner<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{PREFIX}{}", self.endpoint)?;
        self.sandbox.map_or(Ok(()), |sandbox| write!(f, "/{sandbox}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn owners_of_all_versions_are_read() {
        for (text, sandbox) in [("docker/e1", None), ("docker/e1/s1", Some("s1"))] {
            let owner = DockerOwner { endpoint: "e1", sandbox };
            assert_eq!(DockerOwner::parse(text), Some(owner));
            assert_eq!(owner.to_string(), text);
        }
        assert_eq!(DockerOwner::parse("cni/e1"), None);
    }
}
