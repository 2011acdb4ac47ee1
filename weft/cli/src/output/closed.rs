//! The behaviour of a command when the reader of its output has gone, as behind `head`.

use std::{
    io::{self, Write},
    time::{Duration, Instant},
};

use crate::{
    args::{
        Command,
        cluster::ClusterCommand,
        compose::ComposeCommand,
        container::{ContainerCommand, Verb},
        device::DeviceCommand,
        image::{ImageCommand, ImageVerb},
        layer::LayerVerb,
        route::RouteCommand,
        runtime::RuntimeVerb,
        service::ServiceCommand,
        stack::StackCommand,
        system::SystemCommand,
        volume::VolumeCommand,
    },
    error::{CliError, Result},
};

/// Time for which a container's command may go on writing to a closed output.
const LAST_OUTPUT: Duration = Duration::from_secs(2);
/// Exit code that shells report for SIGPIPE.
const EXIT_PIPE: u8 = 141;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum IfClosed {
    /// Finish the work without output, and exit with its result.
    Finish,
    /// Exit with 0: the command only reads, and may never end.
    Stop,
    /// Fail: the output is a backup or a key, which nobody has received.
    Fail,
    /// Wait for the result of a container's command, unless that keeps writing.
    Linger,
}

impl IfClosed {
    pub fn of(command: &Command) -> Self {
        match command {
            Command::Verb(verb) | Command::Container(ContainerCommand::Verb(verb)) => match verb {
                Verb::Run(run) if !run.args.detach => Self::Linger,
                Verb::Start(args) if args.attach || args.interactive => Self::Linger,
                Verb::Exec(_) => Self::Linger,
                Verb::Logs(_)
                | Verb::Runtime(RuntimeVerb::Stats(_))
                | Verb::Layer(LayerVerb::Export { output: None, .. }) => Self::Stop,
                Verb::Runtime(RuntimeVerb::Cp(args)) if args.destination == "-" => Self::Stop,
                _ => Self::Finish,
            },
            Command::Service(ServiceCommand::Run(args)) if !args.command.is_empty() => Self::Linger,
            Command::Compose(args) => match &args.command {
                ComposeCommand::Logs { .. } => Self::Stop,
                ComposeCommand::Cp(args) if args.destination == "-" => Self::Stop,
                ComposeCommand::Exec { .. } | ComposeCommand::Run { .. } => Self::Linger,
                _ => Self::Finish,
            },
            Command::Attach(args) if args.container.is_some() => Self::Linger,
            Command::Container(ContainerCommand::Attach(_)) => Self::Linger,
            Command::Top(_)
            | Command::Events(_)
            | Command::Stack(StackCommand::Logs { .. })
            | Command::Route(RouteCommand::Logs(_))
            | Command::System(SystemCommand::Events(_))
            | Command::Service(ServiceCommand::Logs(_) | ServiceCommand::Stats(_))
            | Command::ImageVerb(ImageVerb::Save(_))
            | Command::Image(ImageCommand::Verb(ImageVerb::Save(_))) => Self::Stop,
            Command::Volume(VolumeCommand::Backup(args)) if args.file().is_none() => Self::Fail,
            Command::Cluster(ClusterCommand::Backup(args)) if args.is_stream() => Self::Fail,
            Command::Device(DeviceCommand::Add(_)) => Self::Fail,
            _ => Self::Finish,
        }
    }

    pub fn stream<W>(self, inner: W) -> Stream<W> {
        let patience = match self {
            Self::Finish => Duration::MAX,
            Self::Linger => LAST_OUTPUT,
            Self::Stop | Self::Fail => Duration::ZERO,
        };
        Stream { inner, patience, closed: None }
    }

    /// Returns the result of a command, in which a closed output is left only if it is a success.
    pub fn judge<T>(self, result: Result<T>) -> Result<T> {
        result.map_err(|error| match self {
            _ if !error.is_closed_output() => error,
            Self::Stop => error,
            Self::Linger => CliError::Exit(EXIT_PIPE),
            Self::Finish | Self::Fail => CliError::refused("output", "its reader has closed it"),
        })
    }
}

/// An output that discards what is written for some time after its reader has gone.
pub struct Stream<W> {
    inner: W,
    patience: Duration,
    closed: Option<Instant>,
}

impl<W> Stream<W> {
    fn ignores(&mut self, error: &io::Error) -> bool {
        error.kind() == io::ErrorKind::BrokenPipe
            && self.closed.get_or_insert_with(Instant::now).elapsed() < self.patience
    }
}

impl<W: Write> Write for Stream<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        match self.inner.write(bytes) {
            Err(error) if self.ignores(&error) => Ok(bytes.len()),
            result => result,
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        match self.inner.flush() {
            Err(error) if self.ignores(&error) => Ok(()),
            result => result,
        }
    }
}
