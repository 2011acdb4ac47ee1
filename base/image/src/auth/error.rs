//! Errors of credential files and helpers.

use std::{io, path::PathBuf};

#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum AuthError {
    #[error("cannot read {}: {source}", path.display())]
    Read { path: PathBuf, source: io::Error },
    #[error("cannot write {}: {source}", path.display())]
    Write { path: PathBuf, source: io::Error },
    #[error("{} is not a valid Docker configuration: {reason}", path.display())]
    Invalid { path: PathBuf, reason: String },
    #[error("invalid credentials for {host} in {}: log in again", path.display())]
    Entry { host: String, path: PathBuf },
    #[error(
        "cannot run the credential helper {program}: {source}. Install it, or remove it from \
         credsStore and credHelpers in Docker's config.json"
    )]
    HelperMissing { program: String, source: io::Error },
    #[error("the credential helper {program} failed: {reason}")]
    Helper { program: String, reason: String },
}
