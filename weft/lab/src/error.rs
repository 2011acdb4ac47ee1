//! The error of this crate, in the form in which the command line prints it.

use std::fmt;

use weft_overlay::kernel::KernelError;

pub type Result<T = ()> = std::result::Result<T, Error>;

#[derive(Clone, Debug, thiserror::Error)]
#[error("{what}: {why}")]
pub struct Error {
    pub what: String,
    pub why: String,
    pub hint: Option<String>,
}

impl Error {
    pub fn new(what: impl fmt::Display, why: impl fmt::Display) -> Self {
        Self { what: what.to_string(), why: why.to_string(), hint: None }
    }

    #[must_use]
    pub fn hint(self, hint: impl Into<String>) -> Self {
        Self { hint: Some(hint.into()), ..self }
    }
}

impl From<KernelError> for Error {
    fn from(error: KernelError) -> Self {
        Self::new("the lab's network", error)
    }
}

/// Adds the subject to an error of the system.
pub(crate) trait About<T> {
    fn about(self, what: impl fmt::Display) -> Result<T>;
}

impl<T, E: std::error::Error> About<T> for std::result::Result<T, E> {
    fn about(self, what: impl fmt::Display) -> Result<T> {
        self.map_err(|error| Error::new(what, error))
    }
}
