//! Command implementations, one file per object type. A command gets a client, its arguments and
//! its output streams, and does not depend on the process, so that tests can run it.

mod alerts;
pub mod archive_file;
mod attached;
pub mod attachments;
mod audit;
pub mod autolock;
mod backup;
mod backup_keys;
pub mod binding;
pub mod ca;
pub mod capabilities;
mod capture;
pub mod cluster;
pub mod containers;
pub mod contexts;
pub mod converge;
pub mod copy;
mod credentials;
pub mod details;
pub mod device;
pub mod dial_stdio;
pub mod doctor;
pub mod events;
pub mod exec;
pub mod fault;
mod flows;
mod guards;
pub mod health;
pub mod image;
pub mod import;
pub mod info;
pub mod input;
pub mod inspect;
mod learn;
pub mod login;
pub mod logs;
pub mod network;
pub mod node;
pub mod notices;
mod one_off;
pub mod overview;
pub mod plugin;
pub mod policy;
mod port_forward;
pub mod prune;
pub mod prune_filter;
pub mod publish;
pub mod reach;
mod rollout;
pub mod route;
mod route_traffic;
mod rules;
pub mod run;
pub mod run_spec;
pub mod runtime;
mod schedule;
pub mod secret;
pub mod servers;
pub mod service;
mod service_actions;
mod service_plan;
pub mod service_spec;
mod service_stats;
pub mod shell;
pub mod stack;
mod stand_in;
pub mod stats;
pub mod terminal;
pub mod trace;
mod ui;
mod unnamed_volumes;
mod users;
mod verdict;
pub mod volume;
mod volume_backup;
mod volume_list;
mod volume_move;

use std::{future::Future, io::Write};

use futures::StreamExt as _;
use jiff::Timestamp;
use weft_client::Client;
use weft_image::auth::ConfigFile;
use weft_model::secret::SecretKind;
use weft_proto::v1;

use crate::{
    args::{
        Command, ListArgs,
        cluster::{AvailabilityArg, RoleArg},
        container::{ContainerCommand, Verb},
        stack::ImportCommand,
        system::SystemCommand,
    },
    error::{CliError, Result},
    output::list::Style,
};

/// Maximum number of containers changed in parallel, as in Docker.
const MAX_PARALLEL: usize = 50;

#[derive(Debug, Clone, Copy, Default)]
pub struct Terminal {
    pub out: bool,
    pub err: bool,
}

/// Output streams, clock and configuration of a command.
pub struct Context<'a> {
    pub out: &'a mut (dyn Write + Send),
    pub err: &'a mut (dyn Write + Send),
    pub terminal: Terminal,
    pub now: fn() -> Timestamp,
    /// Docker's configuration file with the user's credentials for registries. `None` without a
    /// home directory.
    pub docker_config: Option<ConfigFile>,
    pub warnings: notices::Warnings,
}

impl Context<'_> {
    /// Prints a line to standard output.
    pub fn line(&mut self, text: &str) -> Result {
        writeln!(self.out, "{text}")?;
        Ok(())
    }

    /// Keeps an error as the result of a command that goes on, and reports the one before it.
    pub fn go_on(&mut self, last: &mut Option<CliError>, error: impl Into<CliError>) {
        if let Some(earlier) = last.replace(error.into()) {
            earlier.report(self.err);
        }
    }

    /// Runs `one` for each name in sequence. Reports failures, continues, and fails at the end if
    /// any failed.
    pub async fn each<'n, F: Future<Output = Result<String>>>(
        &mut self,
        names: &'n [String],
        one: impl FnMut(&'n str) -> F,
    ) -> Result {
        self.run_buffered(1, names, one).await
    }

    /// Like [`Context::each`], but in parallel; the output keeps the order of the names.
    pub async fn all<'n, F: Future<Output = Result<String>>>(
        &mut self,
        names: &'n [String],
        one: impl FnMut(&'n str) -> F,
    ) -> Result {
        self.run_buffered(MAX_PARALLEL, names, one).await
    }

    async fn run_buffered<'n, F: Future<Output = Result<String>>>(
        &mut self,
        most: usize,
        names: &'n [String],
        one: impl FnMut(&'n str) -> F,
    ) -> Result {
        let mut failed = None;
        let names = names.iter().map(String::as_str);
        let mut results = futures::stream::iter(names.map(one)).buffered(most);
        while let Some(result) = results.next().await {
            match result {
                Ok(text) => self.line(&text)?,
                Err(error) => self.go_on(&mut failed, error),
            }
        }
        failed.map_or(Ok(()), Err)
    }
}

pub async fn run(client: &Client, command: Command, context: &mut Context<'_>) -> Result {
    let client = &client.watching_access();
    // The commands that have --detach wait by themselves.
    let wait = match command {
        Command::Policy(_) | Command::Cluster(_) => guards::Wait::ForNodes,
        _ => guards::Wait::No,
    };
    let result = match command {
        Command::Cluster(command) => Box::pin(cluster::run(client, command, context)).await,
        Command::Node(command) => node::run(client, command, context).await,
        Command::Network(command) => network::run(client, command, context).await,
        Command::Policy(command) => policy::run(client, command, context).await,
        Command::Device(command) => device::run(client, command, context).await,
        Command::Route(command) => Box::pin(route::run(client, command, context)).await,
        Command::Fault(command) => fault::run(client, command, context).await,
        Command::Volume(command) => volume::run(client, command, context).await,
        Command::Plugin(command) => plugin::run(client, command, context).await,
        Command::Secret(command) => secret::run(client, SecretKind::Secret, command, context).await,
        Command::Config(command) => secret::run(client, SecretKind::Config, command, context).await,
        Command::Service(command) => Box::pin(service::run(client, command, context)).await,
        Command::Stack(command) => Box::pin(stack::run(client, command, context)).await,
        Command::Compose(args) => Box::pin(stack::compose::run(client, args, context)).await,
        Command::Import(ImportCommand::Swarm(args)) => import::run(client, &args, context).await,
        Command::Verb(verb) => container_verb(client, verb, context).await,
        Command::Container(command) => container(client, command, context).await,
        Command::Images(args) => image::images(client, &args, context).await,
        Command::ImageVerb(verb) => image::verb(client, verb, context).await,
        Command::Rmi(args) => image::rm(client, &args, context).await,
        Command::Login(args) => login::login(client, &args, context).await,
        Command::Logout(args) => login::logout(&args, context),
        Command::Image(command) => image::run(client, command, context).await,
        Command::P2p(args) => containers::p2p(client, &args, context).await,
        Command::System(SystemCommand::Df(args)) => image::usage::df(client, &args, context).await,
        Command::System(SystemCommand::Prune(args)) => prune::system(client, &args, context).await,
        Command::System(SystemCommand::Info(args)) => info::info(client, &args, context).await,
        Command::Ui(args) => ui::run(client, &args, context).await,
        Command::Flows(args) => flows::run(client, &args, context).await,
        Command::Capture(args) => capture::run(client, &args, context).await,
        Command::User(command) => users::run(client, command, context).await,
        Command::Alert(command) => alerts::run(client, command, context).await,
        Command::Audit(args) => audit::run(client, args, context).await,
        Command::Trace(args) => trace::trace(client, &args, context).await,
        Command::PortForward(args) => port_forward::run(client, &args, context).await,
        Command::Top(args) if args.container.is_none() => overview::top(client, context).await,
        Command::Top(args) => runtime::top(client, args, context).await,
        Command::Events(args) | Command::System(SystemCommand::Events(args)) => {
            events::events(client, args, context).await
        }
        Command::Ps(args) => containers::ps(client, &args, context).await,
        Command::Inspect(args) => inspect::any(client, &args, context).await,
        Command::Attach(args) => attachments::run(client, args, context).await,
        Command::Detach(args) => attachments::detach(client, &args, context).await,
        Command::Doctor(args) => doctor::doctor(client, &args, context).await,
        Command::Info(args) => info::info(client, &args, context).await,
        Command::Version(args) => info::version(client, &args, context).await,
        Command::Daemon
        | Command::Completion(_)
        | Command::Man(_)
        | Command::Schema { .. }
        | Command::Lab(_)
        | Command::Context(_)
        | Command::System(SystemCommand::Reset(_) | SystemCommand::DialStdio) => {
            Err(CliError::refused("weft", "this command does not use a daemon connection"))
        }
    };
    let settled = guards::settle(client, wait, context).await;
    result.and(settled).and(notices::release(context))
}

async fn container_verb(client: &Client, verb: Verb, context: &mut Context<'_>) -> Result {
    match verb {
        Verb::Run(args) => run::run(client, args.args, context).await,
        Verb::Create(args) => run::create(client, &args.args, context).await,
        Verb::Start(args) => run::start(client, &args, context).await,
        Verb::Stop(args) => containers::stop(client, &args, context).await,
        Verb::Restart(args) => containers::restart(client, &args, context).await,
        Verb::Kill(args) => containers::kill(client, &args, context).await,
        Verb::Rm(args) => containers::rm(client, &args, context).await,
        Verb::Wait(args) => containers::wait(client, &args, context).await,
        Verb::Port(args) => containers::port(client, &args, context).await,
        Verb::Layer(verb) => image::layer::run(client, verb, context).await,
        Verb::Exec(mut args) => {
            args.container = stand_in::container(client, args.container).await;
            exec::exec(client, args, context).await
        }
        Verb::Runtime(verb) => runtime::run(client, verb, context).await,
        Verb::Logs(mut args) => {
            args.container = stand_in::container(client, args.container).await;
            logs::container(client, &args, context).await
        }
    }
}

/// `weft container ...`
async fn container(
    client: &Client,
    command: ContainerCommand,
    context: &mut Context<'_>,
) -> Result {
    match command {
        ContainerCommand::Ls(args) => containers::ps(client, &args, context).await,
        ContainerCommand::Verb(verb) => container_verb(client, verb, context).await,
        ContainerCommand::Inspect(args) => inspect::containers(client, &args, context).await,
        ContainerCommand::Attach(args) => {
            run::attach(client, &args.container, args.flags, context).await
        }
        ContainerCommand::Top(args) => runtime::top(client, args, context).await,
        ContainerCommand::Prune(args) => prune::containers(client, &args, context).await,
    }
}

/// Output style selected by the flags.
pub fn style(args: &ListArgs) -> Style<'_> {
    Style { format: args.format.as_deref(), quiet: args.quiet }
}

pub fn role(role: RoleArg) -> v1::Role {
    match role {
        RoleArg::Worker => v1::Role::Worker,
        RoleArg::Manager => v1::Role::Manager,
    }
}

pub fn availability(availability: AvailabilityArg) -> v1::Availability {
    match availability {
        AvailabilityArg::Active => v1::Availability::Active,
        AvailabilityArg::Pause => v1::Availability::Pause,
        AvailabilityArg::Drain => v1::Availability::Drain,
    }
}
