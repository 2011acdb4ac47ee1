//! Conversion of the runtime's errors to statuses.

use tonic::{Code, Status};
use weft_image::{archive, pull, push, registry, store};
use weft_proto::convert::status::{hinted, missing_image};
use weft_worker_runtime::{Error, chain};

use crate::images::Error as ImageError;

/// Converts an error with all its causes, including that of the kernel.
pub(super) fn status(error: Error) -> Status {
    hinted(code(&error), chain(&error), hint(&error))
}

fn hint(error: &Error) -> Option<&str> {
    if let Error::Invalid(invalid) = error {
        return invalid.hint.as_deref();
    }
    if let Error::Paused { .. } = error {
        return Some("weft unpause CONTAINER");
    }
    let image = matches!(error, Error::Rootfs { .. } | Error::RootfsNotDirectory { .. });
    image.then_some("rootfs:DIR needs a directory on this node with a root file system")
}

fn code(error: &Error) -> Code {
    match error {
        Error::Invalid(_)
        | Error::BadId { .. }
        | Error::NoCommand { .. }
        | Error::Device { .. }
        | Error::BadUlimit { .. }
        | Error::BindSourceMissing { .. }
        | Error::PrivilegedExec { .. }
        | Error::CwdNotAbsolute { .. }
        | Error::NulInText { .. }
        | Error::BadEnv { .. }
        | Error::BadSysctl { .. }
        | Error::BadCapability { .. }
        | Error::MemoryTooSmall { .. }
        | Error::Rootfs { .. }
        | Error::RootfsNotDirectory { .. }
        | Error::RootfsIsOurs { .. } => Code::InvalidArgument,
        Error::NotFound { .. } | Error::NoSuchFile { .. } => Code::NotFound,
        Error::Exists { .. } => Code::AlreadyExists,
        Error::NotRunning { .. }
        | Error::AlreadyStarted { .. }
        | Error::NoDns { .. }
        | Error::NoLog
        | Error::Paused { .. }
        | Error::NotPaused { .. }
        | Error::NotUpdated { .. }
        | Error::NotCopied { .. }
        | Error::PortInUse { .. }
        | Error::PortsNotOwn { .. }
        | Error::LayerMissing { .. }
        | Error::ShimGone { .. } => Code::FailedPrecondition,
        Error::NotStarted { .. }
        | Error::NotExecuted { .. }
        | Error::ShimNotStarted { .. }
        | Error::ShimRefused { .. }
        | Error::CgroupBusy { .. }
        | Error::Volume { .. }
        | Error::Io { .. }
        | Error::Os { .. } => Code::Internal,
    }
}

pub(super) fn image_status(error: ImageError) -> Status {
    let hint = match &error {
        ImageError::Needed { .. } => {
            Some("weft image prune -a removes the images that nothing needs")
        }
        ImageError::MaybeNeeded(_) => Some("weft doctor"),
        _ => None,
    };
    let status = hinted(image_code(&error), chain(&error), hint);
    match &error {
        ImageError::NotFound(name) => missing_image(status, name),
        ImageError::Store(error) => match &**error {
            store::Error::NotFound(name) => missing_image(status, name),
            _ => status,
        },
        _ => status,
    }
}

fn image_code(error: &ImageError) -> Code {
    match error {
        ImageError::NotFound(_) => Code::NotFound,
        ImageError::Name(_)
        | ImageError::Platform(_)
        | ImageError::NoCommand(_)
        | ImageError::Instruction(_)
        | ImageError::RelativeLayout(_) => Code::InvalidArgument,
        ImageError::Store(error) => store_code(error),
        ImageError::Archive(error) => match &**error {
            archive::Error::Store(error) => store_code(error),
            archive::Error::Write(_) => Code::Internal,
            _ => Code::InvalidArgument,
        },
        ImageError::Pull(error) => match &**error {
            pull::Error::Registry(error) => registry_code(error),
            pull::Error::Store(error) => store_code(error),
            _ => Code::FailedPrecondition,
        },
        ImageError::Push(error) => match &**error {
            push::Error::NoTag => Code::InvalidArgument,
            push::Error::Registry(error) => registry_code(error),
            push::Error::Store(error) => store_code(error),
            _ => Code::Internal,
        },
        ImageError::Registry(error) => registry_code(error),
        ImageError::Credentials { .. } | ImageError::Needed { .. } | ImageError::MaybeNeeded(_) => {
            Code::FailedPrecondition
        }
        _ => Code::Internal,
    }
}

fn store_code(error: &store::Error) -> Code {
    match error {
        store::Error::NotFound(_) => Code::NotFound,
        store::Error::Ambiguous(_) => Code::InvalidArgument,
        store::Error::InUse(_) | store::Error::SeveralNames { .. } => Code::FailedPrecondition,
        _ => Code::Internal,
    }
}

/// Not `Unavailable` or `PermissionDenied`: these say that this node cannot be reached, or refuses
/// the caller.
fn registry_code(error: &registry::Error) -> Code {
    match error {
        registry::Error::NotFound { .. } => Code::NotFound,
        registry::Error::RateLimited { .. } => Code::ResourceExhausted,
        _ => Code::FailedPrecondition,
    }
}
