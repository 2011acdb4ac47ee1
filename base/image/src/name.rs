//! Image names, parsed by Docker's rules.

use std::{fmt, str::FromStr};

use serde::{Deserialize, Serialize};

use crate::digest::{Digest, DigestError};

/// Registry of names without a host.
pub const DOCKER_HUB: &str = "docker.io";
const DEFAULT_TAG: &str = "latest";
/// Docker Hub's namespace for names with a single component.
const OFFICIAL: &str = "library/";
const MAX_REPOSITORY: usize = 255;
const MAX_TAG: usize = 128;

/// A complete image name: `docker.io/library/nginx:1.27`.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct ImageName {
    /// Host and optional port, `docker.io` for Docker Hub.
    pub host: String,
    /// Path within the registry, `library/nginx`.
    pub repository: String,
    /// `latest` if the text had neither tag nor digest.
    pub tag: Option<String>,
    /// Takes precedence over the tag.
    pub digest: Option<Digest>,
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum NameError {
    #[error("invalid reference format: the image name is empty")]
    Empty,
    #[error("invalid reference format: {0:?} is a URL; leave out \"{1}\"")]
    Url(String, &'static str),
    #[error("invalid reference format: repository name ({0}) must be lowercase")]
    Uppercase(String),
    #[error(
        "invalid reference format: repository name {0:?}: each part between slashes consists of \
         lowercase letters and digits, separated by \".\", \"_\", \"__\" or dashes"
    )]
    Repository(String),
    #[error("invalid reference format: repository name has {0} characters, the limit is 255")]
    TooLong(usize),
    #[error("invalid reference format: {0:?} is not a host name with an optional port")]
    Host(String),
    #[error(
        "invalid reference format: tag {0:?}: a tag consists of up to 128 letters, digits, \"_\", \
         \".\" and \"-\" and begins with neither \".\" nor \"-\""
    )]
    Tag(String),
    #[error("invalid reference format: {0}")]
    Digest(#[from] DigestError),
    #[error("invalid repository name ({0}): 64 hexadecimal digits are an image ID, not a name")]
    Id(String),
}

impl ImageName {
    pub fn parse(text: &str) -> Result<ImageName, NameError> {
        if text.is_empty() {
            return Err(NameError::Empty);
        }
        if let Some(scheme) =
            ["https://", "http://", "docker://"].iter().find(|s| text.starts_with(**s))
        {
            return Err(NameError::Url(text.to_owned(), scheme));
        }
        let (rest, digest) = match text.split_once('@') {
            Some((rest, digest)) => (rest, Some(digest.parse()?)),
            None => (text, None),
        };
        let last = rest.rfind('/').map_or(0, |slash| slash + 1);
        let (rest, tag) = match rest[last..].find(':') {
            Some(colon) => (&rest[..last + colon], Some(&rest[last + colon + 1..])),
            None => (rest, None),
        };
        if is_id(rest) {
            return Err(NameError::Id(rest.to_owned()));
        }
        let (host, repository) = match rest.split_once('/') {
            Some((host, repository)) if is_host(host) => (host, repository),
            _ => (DOCKER_HUB, rest),
        };
        let host = if host == "index.docker.io" { DOCKER_HUB } else { host };
        let official = host == DOCKER_HUB && !repository.contains('/');
        let repository = format!("{}{repository}", if official { OFFICIAL } else { "" });
        check_host(host)?;
        check_repository(&repository)?;
        if let Some(tag) = tag.filter(|tag| !is_tag(tag)) {
            return Err(NameError::Tag(tag.to_owned()));
        }
        let tag = tag.or(digest.is_none().then_some(DEFAULT_TAG)).map(str::to_owned);
        Ok(ImageName { host: host.to_owned(), repository, tag, digest })
    }

    /// Parses a name that has neither a tag nor a digest.
    pub fn parse_untagged(text: &str) -> Option<ImageName> {
        let last = text.rsplit('/').next()?;
        ImageName::parse(text).ok().filter(|_| !last.contains([':', '@']))
    }

    /// Returns the short form shown to users: `nginx:1.27`.
    pub fn familiar(&self) -> String {
        format!("{}{}", self.familiar_repository(), self.suffix())
    }

    /// Returns the short form without tag and digest: `nginx`.
    pub fn familiar_repository(&self) -> String {
        if self.host != DOCKER_HUB {
            return format!("{}/{}", self.host, self.repository);
        }
        let short = self.repository.strip_prefix(OFFICIAL).filter(|name| !name.contains('/'));
        short.unwrap_or(&self.repository).to_owned()
    }

    /// Returns the reference to request from a registry: the digest, else the tag.
    pub fn reference(&self) -> String {
        match (&self.digest, &self.tag) {
            (Some(digest), _) => digest.to_string(),
            (None, Some(tag)) => tag.clone(),
            (None, None) => DEFAULT_TAG.to_owned(),
        }
    }

    /// Returns the name of the same repository with a digest instead of a tag.
    pub fn with_digest(&self, digest: Digest) -> ImageName {
        ImageName { tag: None, digest: Some(digest), ..self.clone() }
    }

    fn suffix(&self) -> String {
        let tag = self.tag.as_ref().map(|tag| format!(":{tag}")).unwrap_or_default();
        let digest = self.digest.map(|digest| format!("@{digest}")).unwrap_or_default();
        tag + &digest
    }
}

/// Whether the part before the first slash is a host and not the first part of a repository.
fn is_host(part: &str) -> bool {
    part.contains(['.', ':']) || part == "localhost" || part.bytes().any(|c| c.is_ascii_uppercase())
}

fn is_id(text: &str) -> bool {
    text.len() == 64 && text.bytes().all(|c| matches!(c, b'0'..=b'9' | b'a'..=b'f'))
}

fn check_host(host: &str) -> Result<(), NameError> {
    let error = || NameError::Host(host.to_owned());
    let (name, port) = match host.strip_prefix('[') {
        Some(rest) => {
            let (address, port) = rest.split_once(']').ok_or_else(error)?;
            address.parse::<std::net::Ipv6Addr>().map_err(|_| error())?;
            (None, port.strip_prefix(':').or(port.is_empty().then_some("0")).ok_or_else(error)?)
        }
        None => {
            let (name, port) = host.split_once(':').unwrap_or((host, "0"));
            (Some(name), port)
        }
    };
    let label = |label: &str| {
        let edge = |c: Option<&u8>| c.is_some_and(u8::is_ascii_alphanumeric);
        edge(label.as_bytes().first())
            && edge(label.as_bytes().last())
            && label.bytes().all(|c| c.is_ascii_alphanumeric() || c == b'-')
    };
    let digits = port.bytes().all(|c| c.is_ascii_digit());
    let good = name.is_none_or(|name| name.split('.').all(label)) && digits;
    if good && port.parse::<u16>().is_ok() { Ok(()) } else { Err(error()) }
}

fn check_repository(repository: &str) -> Result<(), NameError> {
    if repository.len() > MAX_REPOSITORY {
        return Err(NameError::TooLong(repository.len()));
    }
    if repository.split('/').all(is_component) {
        return Ok(());
    }
    let lower = repository.to_ascii_lowercase();
    if lower != repository && lower.split('/').all(is_component) {
        return Err(NameError::Uppercase(repository.to_owned()));
    }
    Err(NameError::Repository(repository.to_owned()))
}

/// Whether a component consists of letters and digits, with valid separators between them.
fn is_component(part: &str) -> bool {
    let word = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit();
    let separator =
        |text: &str| matches!(text, "." | "_" | "__") || text.bytes().all(|c| c == b'-');
    part.starts_with(word)
        && part.ends_with(word)
        && part.split(word).filter(|between| !between.is_empty()).all(separator)
}

fn is_tag(tag: &str) -> bool {
    let word = |c: u8| c.is_ascii_alphanumeric() || c == b'_';
    tag.len() <= MAX_TAG
        && tag.bytes().next().is_some_and(word)
        && tag.bytes().all(|c| word(c) || c == b'.' || c == b'-')
}

impl FromStr for ImageName {
    type Err = NameError;

    fn from_str(text: &str) -> Result<ImageName, NameError> {
        ImageName::parse(text)
    }
}

impl fmt::Display for ImageName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}{}", self.host, self.repository, self.suffix())
    }
}

impl TryFrom<String> for ImageName {
    type Error = NameError;

    fn try_from(text: String) -> Result<ImageName, NameError> {
        ImageName::parse(&text)
    }
}

impl From<ImageName> for String {
    fn from(name: ImageName) -> String {
        name.to_string()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HEX: &str = "e3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855";

    #[test]
    fn names_are_expanded_and_shortened() {
        let digest = format!("@sha256:{HEX}");
        for (text, full, familiar) in [
            ("nginx", "docker.io/library/nginx:latest", "nginx:latest"),
            ("nginx:1.27", "docker.io/library/nginx:1.27", "nginx:1.27"),
            ("index.docker.io/a", "docker.io/library/a:latest", "a:latest"),
            ("docker.io/a/b", "docker.io/a/b:latest", "a/b:latest"),
            ("library/a", "docker.io/library/a:latest", "a:latest"),
            ("localhost/a", "localhost/a:latest", "localhost/a:latest"),
            ("Host/a", "Host/a:latest", "Host/a:latest"),
            ("host:5000/a/b__c:v1", "host:5000/a/b__c:v1", "host:5000/a/b__c:v1"),
            ("[::1]:5000/a", "[::1]:5000/a:latest", "[::1]:5000/a:latest"),
            ("a---b/c.d_e", "docker.io/a---b/c.d_e:latest", "a---b/c.d_e:latest"),
            (&format!("a{digest}"), &format!("docker.io/library/a{digest}"), &format!("a{digest}")),
            (
                &format!("a:1{digest}"),
                &format!("docker.io/library/a:1{digest}"),
                &format!("a:1{digest}"),
            ),
        ] {
            let name = ImageName::parse(text).unwrap_or_else(|e| panic!("{text}: {e}"));
            assert_eq!(name.to_string(), full);
            assert_eq!(name.familiar(), familiar);
            assert_eq!(ImageName::parse(full).unwrap(), name);
            assert_eq!(ImageName::parse(familiar).unwrap(), name);
        }
    }

    #[test]
    fn digest_takes_precedence_over_the_tag() {
        let name = ImageName::parse(&format!("a:1@sha256:{HEX}")).unwrap();
        assert_eq!(name.reference(), format!("sha256:{HEX}"));
        assert_eq!(ImageName::parse("a:1").unwrap().reference(), "1");
    }

    #[test]
    fn invalid_names_are_rejected_with_a_reason() {
        for (text, expected) in [
            ("", "is empty"),
            ("Busybox", "repository name (library/Busybox) must be lowercase"),
            ("https://ghcr.io/a", "leave out \"https://\""),
            ("a/", "between slashes"),
            ("a..b", "between slashes"),
            ("a b", "between slashes"),
            ("-a", "between slashes"),
            ("a:", "tag \"\""),
            ("a:.b", "tag \".b\""),
            ("a@sha256:12", "invalid digest"),
            ("host:port/a", "not a host name"),
            ("-host.de/a", "not a host name"),
            ("host:99999/a", "not a host name"),
            (HEX, "are an image ID"),
            (&"a".repeat(300), "the limit is 255"),
        ] {
            let error = ImageName::parse(text).unwrap_err().to_string();
            assert!(error.contains(expected), "{text}: {error}");
        }
    }
}
