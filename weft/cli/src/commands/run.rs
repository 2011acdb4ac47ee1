//! `weft run`, `create`, `start` and `attach`.

use std::{fs::OpenOptions, io::Write as _, path::Path};

use weft_client::{Client, Error, request_id, retry, status::exit_code};
use weft_docker_types::text::escape::{shown, what};
use weft_proto::v1;

use super::{
    Context,
    attached::{self, Ended, Streams},
    image,
    reach::explain,
    run_spec,
};
use crate::{
    args::{
        container::AttachFlags,
        run::{CreateArgs, RunArgs, SpecArgs, StartArgs},
    },
    error::{CliError, EXIT_DAEMON, Result},
};

/// Same text as Docker.
const PORTS_DISCARDED: &str = "published ports are discarded when using host network mode";

/// `weft run`. As in Docker, exit code 125 is a failure of Weft itself, 126 a command that cannot
/// be executed and 127 one that is not found.
pub async fn run(client: &Client, args: RunArgs, context: &mut Context<'_>) -> Result {
    match try_run(client, &args, context).await {
        Ok(0) => Ok(()),
        Ok(code) => Err(CliError::Exit(code)),
        Err(error) => failed(error, context),
    }
}

/// Reports a failure that occurred before the command ran and returns Docker's exit code.
fn failed(error: Failure, context: &mut Context<'_>) -> Result {
    match error {
        Failure::Error(
            error @ CliError::Failed(Error::Unreachable { .. } | Error::Unsupported { .. }),
        ) => Err(error),
        // A closed pipe has an exit code of its own.
        Failure::Error(error) if error.is_closed_output() => Err(error),
        Failure::Error(error) => {
            error.report(context.err);
            Err(CliError::Exit(EXIT_DAEMON))
        }
        Failure::NotStarted(error, code) => {
            error.report(context.err);
            Err(CliError::Exit(code))
        }
    }
}

/// Why a container is not running.
enum Failure {
    Error(CliError),
    /// The daemon returned an exit code for the failure.
    NotStarted(CliError, u8),
}

impl From<CliError> for Failure {
    fn from(error: CliError) -> Self {
        Self::Error(error)
    }
}

async fn try_run(
    client: &Client,
    args: &RunArgs,
    context: &mut Context<'_>,
) -> Result<u8, Failure> {
    let spec = run_spec::spec(&args.spec)?;
    if run_spec::discards_ports(&args.spec) {
        // A closed standard error cannot be reported.
        let _ = writeln!(context.err, "warning: {PORTS_DISCARDED}");
    }
    if args.detach && args.spec.rm && args.spec.restart != "no" {
        return Err(CliError::usage("--rm", "cannot be combined with --restart").into());
    }
    if !args.detach && args.spec.tty && args.spec.interactive {
        attached::needs_terminal("run")?;
    }
    let id = create_container(client, &args.spec, spec, "run", context).await?;
    if args.detach {
        start_new(client, &id, &args.spec).await?;
        context.line(&id)?;
        return Ok(0);
    }
    let streams = Streams {
        stdin: args.spec.interactive,
        tty: args.spec.tty,
        signals: args.sig_proxy,
        keys: args.detach_keys.clone(),
    };
    let session = attached::open(client, &id, streams).await?;
    start_new(client, &id, &args.spec).await?;
    let ended = session.forward("run", context).await?;
    if args.spec.rm && ended != Ended::Detached {
        wait_removed(client, &id).await;
    }
    Ok(ended.code())
}

/// Creates the container, prints warnings about unsupported limits, and returns the ID.
async fn create_container(
    client: &Client,
    args: &SpecArgs,
    spec: v1::RunSpec,
    command: &str,
    context: &mut Context<'_>,
) -> Result<String> {
    // Created first, because the file must not exist.
    let file = args.cidfile.as_deref().map(new_file).transpose()?;
    let made = image::create_container(client, args, spec, command, context).await;
    let made = match (made, &args.cidfile) {
        (Ok(made), _) => made,
        (Err(error), None) => return Err(error),
        (Err(error), Some(path)) => {
            // The file is empty and would block the next attempt.
            let _ = std::fs::remove_file(path);
            return Err(error);
        }
    };
    if let Some(mut file) = file {
        file.write_all(made.container_id.as_bytes())?;
    }
    for warning in &made.warnings {
        let warning = weft_docker_types::text::escape::one_line(warning);
        // A closed standard error cannot be reported.
        let _ = writeln!(context.err, "warning: {warning}");
    }
    Ok(made.container_id)
}

fn new_file(path: &Path) -> Result<std::fs::File> {
    OpenOptions::new().write(true).create_new(true).open(path).map_err(|source| {
        let what = format!("--cidfile {}", path.display());
        if source.kind() == std::io::ErrorKind::AlreadyExists {
            return CliError::usage(what, "the file exists; another container may be using it");
        }
        CliError::io(what, source)
    })
}

/// Starts a new container. With `--rm`, it is removed if it cannot be started.
async fn start_new(client: &Client, id: &str, args: &SpecArgs) -> Result<(), Failure> {
    let started = start_one(client, id, id).await;
    if started.is_err() && args.rm {
        let container = id.to_owned();
        let request =
            v1::RemoveContainerRequest { container, force: true, request_id: request_id() };
        // The daemon may have removed it already.
        let _ = client.containers().remove(request).await;
    }
    started
}

async fn start_one(client: &Client, id: &str, name: &str) -> Result<(), Failure> {
    let request = v1::StartContainerRequest { container: id.to_owned(), request_id: request_id() };
    let started = retry!(client, containers.start(request)).await;
    match started {
        Ok(_) => Ok(()),
        Err(status) => {
            let status = explain(client, name, status).await;
            let short: String = name.chars().take(weft_docker_types::json::SHORT_ID).collect();
            let error = CliError::from(client.refused(&what("start", &short), &status));
            Err(match exit_code(&status) {
                Some(code) => Failure::NotStarted(error, code),
                None => Failure::Error(error),
            })
        }
    }
}

/// Waits until an auto-removed container is gone, so that its name can be reused immediately.
async fn wait_removed(client: &Client, id: &str) {
    let request = v1::WaitContainerRequest { container: id.to_owned() };
    // The container may be gone already.
    let _ = client.containers().wait(request).await;
}

pub async fn create(client: &Client, args: &CreateArgs, context: &mut Context<'_>) -> Result {
    let spec = run_spec::spec(&args.spec)?;
    if run_spec::discards_ports(&args.spec) {
        // A closed standard error cannot be reported.
        let _ = writeln!(context.err, "warning: {PORTS_DISCARDED}");
    }
    let id = create_container(client, &args.spec, spec, "create", context).await?;
    context.line(&id)
}

pub async fn attach(
    client: &Client,
    name: &str,
    flags: AttachFlags,
    context: &mut Context<'_>,
) -> Result {
    let (container, spec) = attached::find(client, "attach", name).await?;
    if container.status != "running" {
        let why = format!("the container is {}, not running", container.status);
        return Err(CliError::refused(what("attach", name), why)
            .or_hint(format!("weft start -a {}", shown(name))));
    }
    let stdin = spec.open_stdin && !flags.no_stdin;
    if stdin && spec.tty {
        attached::needs_terminal("attach")?;
    }
    let keys = flags.detach_keys;
    let streams = Streams { stdin, tty: spec.tty, signals: flags.sig_proxy, keys };
    let session = attached::open(client, name, streams).await?;
    match session.forward("attach", context).await?.code() {
        0 => Ok(()),
        code => Err(CliError::Exit(code)),
    }
}

pub async fn start(client: &Client, args: &StartArgs, context: &mut Context<'_>) -> Result {
    if !args.attach && !args.interactive {
        return context
            .all(&args.containers, |name| async move {
                match start_one(client, name, name).await {
                    Ok(()) => Ok(name.to_owned()),
                    Err(Failure::Error(error) | Failure::NotStarted(error, _)) => Err(error),
                }
            })
            .await;
    }
    let [name] = &args.containers[..] else {
        return Err(CliError::usage("start", "--attach accepts only one container"));
    };
    let tty = attached::find(client, "start", name).await?.1.tty;
    let keys = args.detach_keys.clone();
    let streams = Streams { stdin: args.interactive, tty, signals: true, keys };
    let session = attached::open(client, name, streams).await?;
    let ended = match start_one(client, name, name).await {
        Ok(()) => session.forward("start", context).await,
        Err(Failure::Error(error) | Failure::NotStarted(error, _)) => Err(error),
    };
    match ended?.code() {
        0 => Ok(()),
        code => Err(CliError::Exit(code)),
    }
}
