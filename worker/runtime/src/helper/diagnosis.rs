//! Causes of failures of the runtime library, whose errors name only the stage that has failed.

use std::fmt::{Debug, Write as _};
use std::fs::File;
use std::io::{self, BufRead, BufReader, Write};
use std::path::Path;

use nix::fcntl::OFlag;
use nix::sched::{CloneFlags, unshare};
use tracing::field::Field;
use tracing::span::{Attributes, Id, Record};
use tracing::{Event, Level, Metadata, Subscriber};

use crate::{ContainerConfig, Error, devices, layout::Layout, mounts, spec};

/// Repeats the steps that depend on the user's options, and returns the error of the first that
/// fails. The calling process must have its own mount namespace.
pub(super) fn repeat(config: &ContainerConfig, layout: &Layout) -> Result<(), Error> {
    // Otherwise this process has made the mounts itself.
    if !mounts::library_cannot_mount() {
        let suspects = spec::suspects(config, layout, &devices::of(config)?);
        mounts::make_all(&layout.root(), &suspects)?;
    }
    // The new namespace keeps the settings away from the host.
    if unshare(CloneFlags::CLONE_NEWIPC).is_ok() {
        set_sysctls(config, |name| !name.starts_with("net."))?;
    }
    Ok(())
}

/// Writes some of the container's kernel settings, in the namespaces of this process.
pub(super) fn set_sysctls(
    config: &ContainerConfig,
    is_wanted: impl Fn(&str) -> bool,
) -> Result<(), Error> {
    for (name, value) in config.spec.sysctls.iter().filter(|(name, _)| is_wanted(name)) {
        let path = Path::new("/proc/sys").join(name.replace('.', "/"));
        std::fs::write(&path, value).map_err(Error::io("cannot set", path))?;
    }
    Ok(())
}

/// The errors that the library logs, in this process and in its children.
pub(super) struct Log(File);

impl Log {
    pub(super) fn start() -> io::Result<Log> {
        let (reader, writer) = nix::unistd::pipe2(OFlag::O_CLOEXEC | OFlag::O_NONBLOCK)?;
        // Fails only in a program that already logs elsewhere.
        let _ = tracing::subscriber::set_global_default(Writer(writer.into()));
        Ok(Log(reader.into()))
    }

    /// Returns the first error, which the later ones only pass on.
    pub(super) fn cause(self) -> Option<String> {
        BufReader::new(self.0).lines().next()?.ok()
    }
}

struct Writer(File);

impl Subscriber for Writer {
    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        metadata.is_event() && *metadata.level() == Level::ERROR
    }

    fn event(&self, event: &Event<'_>) {
        let mut line = String::new();
        event.record(&mut |field: &Field, value: &dyn Debug| {
            // Other fields may have the environment, or options with a password.
            let _ = match field.name() {
                "message" => write!(line, "{value:?} "),
                "err" | "error" | "path" => write!(line, "({value:?}) "),
                _ => Ok(()),
            };
        });
        // Fails if the pipe is full, when it already has the first error.
        let _ = writeln!(&self.0, "{:.300}", line.trim_end());
    }

    fn new_span(&self, _: &Attributes<'_>) -> Id {
        Id::from_u64(1)
    }

    fn record(&self, _: &Id, _: &Record<'_>) {}

    fn record_follows_from(&self, _: &Id, _: &Id) {}

    fn enter(&self, _: &Id) {}

    fn exit(&self, _: &Id) {}
}
