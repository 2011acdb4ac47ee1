//! Errors of images, and their statuses for callers.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use weft_image::{archive, auth::AuthError, config::NoCommand, name::NameError, pull, push};
use weft_image::{platform::PlatformError, registry, store};

/// Why an operation on images failed.
#[derive(Clone, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// Docker's text, which its clients look for.
    #[error("No such image: {0}")]
    NotFound(String),
    #[error(transparent)]
    Name(#[from] NameError),
    #[error(transparent)]
    Platform(#[from] PlatformError),
    #[error(transparent)]
    NoCommand(#[from] NoCommand),
    #[error("oci:{}: the path must be absolute", .0.display())]
    RelativeLayout(PathBuf),
    #[error(transparent)]
    Store(Arc<store::Error>),
    #[error(transparent)]
    Archive(Arc<archive::Error>),
    #[error(transparent)]
    Pull(Arc<pull::Error>),
    #[error(transparent)]
    Push(Arc<push::Error>),
    #[error(transparent)]
    Registry(Arc<registry::Error>),
    #[error("{refusal}. The credentials of this node cannot be read: {cause}")]
    Credentials { refusal: Arc<pull::Error>, cause: Arc<AuthError> },
    #[error(
        "image {0} is in no registry and on no reachable node; deploy with --build, or load it again: weft load"
    )]
    NoSource(String),
    #[error("image {image} is needed by {} or its rollback, and no other copy can take its place",
        .service.as_ref().map_or("a service".to_owned(), |name| format!("service {name}")))]
    Needed { image: String, service: Option<String> },
    #[error("image {0} is in no known registry, and no manager says whether a service needs it")]
    MaybeNeeded(String),
    #[error("an ID cannot be looked up in a registry")]
    IdInRegistry,
    #[error(transparent)]
    Instruction(#[from] weft_image::config::InstructionError),
    #[error("cannot read the container's files")]
    Files(#[source] Arc<io::Error>),
    /// Another node or a manager failed.
    #[error("{}", .0.message())]
    Cluster(Arc<tonic::Status>),
    #[error("failed to start a thread for images")]
    Threads(#[source] Arc<io::Error>),
    #[error("the image store failed unexpectedly")]
    Panicked,
}

impl Error {
    /// Returns whether the registry has no image of the name for the caller, as opposed to not answering.
    pub(crate) fn is_not_in_registry(&self) -> bool {
        use registry::Error::{Denied, Login, NotFound};
        match self {
            Self::Pull(error) => matches!(
                **error,
                pull::Error::Registry(Denied { .. } | Login { .. } | NotFound { .. })
            ),
            Self::Credentials { .. } | Self::IdInRegistry => true,
            _ => false,
        }
    }
}

impl Error {
    /// Whether a layer did not fit on the disk.
    pub(super) fn is_disk_full(&self) -> bool {
        match self {
            Self::Store(error) => error.is_disk_full(),
            Self::Archive(error) => {
                matches!(&**error, archive::Error::Store(error) if error.is_disk_full())
            }
            Self::Pull(error) => {
                matches!(&**error, pull::Error::Store(error) if error.is_disk_full())
            }
            _ => false,
        }
    }
}

macro_rules! shared {
    ($($variant:ident($error:ty)),*) => {
        $(impl From<$error> for Error {
            fn from(error: $error) -> Self {
                Self::$variant(Arc::new(error))
            }
        })*
    };
}

shared!(
    Store(store::Error),
    Archive(archive::Error),
    Pull(pull::Error),
    Push(push::Error),
    Registry(registry::Error),
    Cluster(tonic::Status),
    Threads(io::Error)
);
