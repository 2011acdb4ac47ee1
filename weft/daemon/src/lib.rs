//! The daemon: worker, manager, and the services on both listeners.
//!
//! Reading order, from the bottom:
//! - Settings and files: [`args`], [`settings`], [`lock`], [`membership`], [`datakeys`],
//!   [`addresses`].
//! - [`node`] is the state of the running node.
//! - The tasks of a member: [`renewal`], [`roots`], [`roles`], [`moved`], [`public`], [`removed`],
//!   [`callbacks`], [`autolock`].
//! - [`lifecycle`] starts the node and its tasks, and joins and leaves clusters; [`recovery`]
//!   restores one.
//! - The services: [`cluster_service`], [`doctor`], [`metrics`], and [`serve`] with the listeners.
//! - [`reset`] removes Weft from the host.

#![forbid(unsafe_code)]

mod addresses;
pub mod args;
mod autolock;
mod callbacks;
mod cluster_port;
mod cluster_service;
mod contacts;
mod crowd;
mod datakeys;
mod docker_api;
mod doctor;
mod events;
mod firewall;
mod foreign;
mod health;
mod hint;
mod lifecycle;
mod listen;
mod lock;
mod membership;
mod metrics;
mod moved;
mod node;
mod pages;
mod public;
mod recovery;
mod refusal;
mod reload;
mod removed;
mod renewal;
pub mod reset;
mod roles;
mod roots;
mod serve;
#[doc(hidden)]
pub mod settings;
mod socket;
mod vote;

use std::{ffi::CString, sync::Arc, time::Duration};

use anyhow::Context as _;
use nix::sys::stat::{Mode, umask};
use sd_notify::NotifyState;
use tokio::signal::unix::{SignalKind, signal};
use weft_proto::vital;

pub use hint::hint;
pub use settings::Settings;

use tokio_util::task::AbortOnDropHandle;

use listen::PendingAddresses;
use node::Node;
use pages::Server;
use weft_client::Client;
use weft_migrations::files;
use weft_worker::{
    agent::{cache::Cache, run_key::RunKey},
    diagnostics::doctor::platform::Platform,
    local::Pending,
    runtime::remount_sockets,
    worker::StartError,
};

use crate::args::DaemonArgs;

/// Minimum time between a start and the restart for a lost task. If the task is lost every time, the
/// user can still remove its cause.
const RESTART_AFTER: Duration = Duration::from_secs(10);
/// Time for an orderly stop. Everything on disk also survives a crash.
const STOP_WITHIN: Duration = Duration::from_secs(20);

/// Why the daemon could not start or continue.
#[derive(Debug)]
pub enum Failure {
    /// Another start with the same settings would fail in the same way.
    Settings(anyhow::Error),
    Other(anyhow::Error),
}

impl Failure {
    /// Blames the settings, unless a system call has failed: a full disk, for example, may pass.
    fn of_settings(error: anyhow::Error) -> Self {
        let mut causes = error.chain().filter_map(|cause| cause.downcast_ref::<std::io::Error>());
        match causes.any(|cause| cause.raw_os_error().is_some()) {
            true => Self::Other(error),
            false => Self::Settings(error),
        }
    }
}

impl From<anyhow::Error> for Failure {
    fn from(error: anyhow::Error) -> Self {
        match error.downcast_ref() {
            // Only `--wireguard kernel` leaves no other implementation to use.
            Some(StartError::Wireguard(_)) => Self::Settings(error),
            Some(_) | None => Self::Other(error),
        }
    }
}

/// Runs the daemon until it is stopped. Stopping does not change the kernel state or the
/// containers.
pub fn run(args: DaemonArgs) -> futures::future::LocalBoxFuture<'static, Result<(), Failure>> {
    // An async function is compiled in the crate that polls it, with all that it awaits.
    Box::pin(run_until_stopped(args))
}

async fn run_until_stopped(args: DaemonArgs) -> Result<(), Failure> {
    // Use a fixed umask instead of the inherited one: the files of the daemon need their modes.
    umask(Mode::from_bits_truncate(0o022));
    let mut settings = Settings::new(args.clone()).map_err(Failure::of_settings)?;
    let hangup = signal(SignalKind::hangup()).context("cannot wait for SIGHUP")?;
    settings.start_log().map_err(Failure::Settings)?;
    Platform::read().log();
    foreign::record(&settings.state_dir, &reset::IN_STATE_DIR)?;
    let lock = lock::take(&settings.state_dir).await?;
    migrate(&mut settings).map_err(Failure::of_settings)?;
    let metrics = Server::bind("metrics", "--metrics-addr", settings.metrics).await?;
    let web = Server::bind("the web page", "--web-addr", settings.web).await?;
    let docker = docker_api::Sockets::bind(&settings).map_err(Failure::of_settings)?;
    let waiting = PendingAddresses::default();
    let node = lifecycle::start(settings, waiting.clone(), serve::tcp).await?;
    doctor::absent(&node).iter().for_each(Pending::log);
    let mut terminate = signal(SignalKind::terminate()).context("cannot wait for SIGTERM")?;
    let mut interrupt = signal(SignalKind::interrupt()).context("cannot wait for SIGINT")?;
    let _reload = AbortOnDropHandle::new(tokio::spawn(vital::endless(
        "reload",
        reload::run(hangup, args, Arc::clone(&node)),
    )));
    let _events = AbortOnDropHandle::new(tokio::spawn(vital::endless(
        "events",
        events::run(node.watch_managers()),
    )));
    let _firewall = AbortOnDropHandle::new(tokio::spawn(vital::endless(
        "cluster ports",
        firewall::run(Arc::clone(&node)),
    )));
    let unix = serve::unix(&node)?;
    weft_proto::task::spawn(remount_sockets(node.worker().runtime(), docker.paths()));
    let docker = docker.serve();
    let metrics =
        metrics.map(|server| server.spawn(&waiting, metrics::Scraper::new(Arc::downgrade(&node))));
    let _alerts = tokio_util::task::AbortOnDropHandle::new(weft_proto::task::spawn(
        weft_proto::vital::endless("alerts", weft_manager::alerts::run(Arc::clone(node.slot()))),
    ));
    let web = web.map(|server| {
        let client = Client::local(&node.settings().socket());
        let site = weft_web::Web::new(client, server.address, weft_web::Audience::Anyone);
        server.spawn(&waiting, site)
    });
    tracing::info!(version = env!("CARGO_PKG_VERSION"), "the daemon is ready");
    // No effect unless started by a service manager.
    if let Err(error) = sd_notify::notify(&[NotifyState::Ready]) {
        tracing::warn!(%error, "cannot notify the service manager");
    }
    let lost = futures::future::join(vital::lost(), tokio::time::sleep(RESTART_AFTER));
    let reason = tokio::select! {
        _ = terminate.recv() => Ended::Told,
        _ = interrupt.recv() => Ended::Told,
        ended = unix.run() => Ended::Failed(ended.err().map(|error| error.to_string())),
        fatal = node.fatal() => Ended::Fatal(format!("Raft store failed: {fatal}")),
        () = lock.replaced() => {
            // An orderly end would write to the new directory.
            tracing::warn!("another state directory has been mounted; restarting the daemon");
            return Ok(restart(&node)?);
        }
        (task, ()) = lost => Ended::Fatal(format!("a task has ended: {task}")),
    };
    drop((metrics, web, docker));
    let stopping = async {
        if matches!(reason, Ended::Told) {
            node.announce_stop().await;
        }
        node.shutdown().await;
    };
    if tokio::time::timeout(STOP_WITHIN, stopping).await.is_err() {
        tracing::warn!("stopping without the tasks that have not ended within {STOP_WITHIN:?}");
    }
    match reason {
        Ended::Told => Ok(()),
        Ended::Failed(why) => {
            Err(anyhow::anyhow!("the API socket failed: {}", why.unwrap_or_default()).into())
        }
        Ended::Fatal(why) => {
            tracing::error!(why, "restarting the daemon");
            Ok(restart(&node)?)
        }
    }
}

/// Must be called before anything else reads the state directory.
fn migrate(settings: &mut Settings) -> anyhow::Result<()> {
    let Settings { state_dir, run_dir, compatibility, .. } = &*settings;
    let assignments = &|| {
        let cipher = RunKey::open(run_dir, false).unwrap_or_default().cipher();
        Cache::new(state_dir, cipher).load()
    };
    let compatibility = compatibility.as_deref();
    files::migrate(&files::Host { state_dir, compatibility, assignments })?;
    settings.add_stored_defaults()
}

enum Ended {
    Told,
    Failed(Option<String>),
    Fatal(String),
}

/// Restarts this process with the same program and arguments. The Raft store and lost tasks cannot
/// recover in place, and everything else keeps running.
fn restart(node: &Arc<Node>) -> anyhow::Result<()> {
    if let Some(key) = node.membership().data_keys().unlock() {
        autolock::hand_over(&key).context("cannot pass on the unlock key")?;
    }
    let program = CString::new("/proc/self/exe").context("a path without NUL")?;
    let arguments = node.settings().arguments();
    let arguments: Vec<CString> = arguments
        .into_iter()
        .map(|argument| CString::new(argument).context("an argument with NUL"))
        .collect::<Result<_, _>>()?;
    nix::unistd::execv(&program, &arguments).context("cannot restart the daemon")?
}
