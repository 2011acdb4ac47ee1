//! One managed plugin: its record, and the supervision of its container.

use std::{
    fs, io,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::{
    sync::watch,
    task::JoinHandle,
    time::{Instant, sleep, timeout},
};
use tokio_util::sync::CancellationToken;
use weft_image::digest::Digest;
use weft_model::spec::escape;
use weft_worker_runtime::{
    ContainerId, Error as RuntimeError, Image, LogQuery, Phase, Runtime as _, chain,
};

use super::Home;
use super::config::{Config, Settled};
use super::container::{self, Paths};
use crate::plugins::transport::Address;
use crate::plugins::{Available, Error, Kind};

const RECORD: &str = "plugin.json";
/// Default time for a new process to listen.
pub(super) const START_DEADLINE: Duration = Duration::from_secs(30);
/// Time between the stop signal and SIGKILL (Docker's).
const STOP_GRACE: Duration = Duration::from_secs(10);
const POLL: Duration = Duration::from_millis(50);
/// Shortest and longest delay of a restart. A run as long as the latter resets the delay.
const DELAYS: (Duration, Duration) = (Duration::from_millis(100), Duration::from_secs(10));

/// Contents of `plugin.json`, whose existence makes a plugin installed.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Record {
    pub id: ContainerId,
    pub name: String,
    pub reference: String,
    pub enabled: bool,
    /// The root file system in the store of the plugins.
    pub image: Digest,
    pub config: Config,
    pub settings: Vec<String>,
}

impl Record {
    pub(super) fn load(directory: &Path) -> io::Result<Self> {
        Ok(serde_json::from_slice(&fs::read(directory.join(RECORD))?)?)
    }

    pub(super) fn settled(&self) -> Result<Settled, String> {
        self.config.with(&self.settings).map_err(|error| error.to_string())
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum State {
    Disabled,
    Starting,
    Listening,
    /// The last start has failed, and another one follows.
    Failed(String),
}

pub(in crate::plugins) struct Installed {
    pub(super) id: ContainerId,
    pub(in crate::plugins) name: String,
    pub(super) paths: Paths,
    record: Mutex<Record>,
    state: watch::Sender<State>,
    /// The supervisor of an enabled plugin. The lock is held during each change by a user.
    pub(super) supervisor: tokio::sync::Mutex<Option<Supervisor>>,
    home: Arc<Home>,
    available: Available,
}

pub(super) struct Supervisor {
    cancel: CancellationToken,
    task: JoinHandle<()>,
}

impl Supervisor {
    /// Returns when the supervisor has finished its present step.
    pub(super) async fn end(self) {
        self.cancel.cancel();
        // The task can only fail by a panic, which was logged.
        let _ = self.task.await;
    }
}

impl Installed {
    pub(super) fn new(record: Record, home: &Arc<Home>, available: &Available) -> Arc<Self> {
        let is_enabled = record.enabled;
        let plugin = Self {
            id: record.id.clone(),
            name: record.name.clone(),
            paths: home.paths(record.id.as_str()),
            record: Mutex::new(record),
            state: watch::Sender::new(State::Disabled),
            supervisor: tokio::sync::Mutex::default(),
            home: Arc::clone(home),
            available: available.clone(),
        };
        if is_enabled {
            plugin.set_state(State::Starting);
        }
        Arc::new(plugin)
    }

    pub(super) fn record(&self) -> Record {
        self.record.lock().clone()
    }

    /// Replaces the record: on the disk, then in memory.
    pub(super) fn save(&self, record: Record) -> io::Result<()> {
        let directory = &self.paths.directory;
        fs::create_dir_all(directory)?;
        weft_proto::file::replace(&directory.join(RECORD), &serde_json::to_vec(&record)?)?;
        let parent = fs::File::open(directory.parent().unwrap_or(directory))?;
        weft_proto::file::blocking(|| parent.sync_all())?;
        *self.record.lock() = record;
        Ok(())
    }

    /// Removes the record, and then the other files in its directory.
    pub(super) fn erase(&self) -> io::Result<()> {
        fs::remove_file(self.paths.directory.join(RECORD))?;
        container::remove_tree(&self.paths.directory)
    }

    pub(super) fn state(&self) -> State {
        self.state.borrow().clone()
    }

    pub(super) fn set_state(&self, state: State) {
        let is_available = matches!(state, State::Starting | State::Listening);
        let kinds = self.record.lock().config.kinds();
        self.state.send_replace(state);
        self.available.send_if_modified(|all| {
            let before = all.len();
            all.retain(|(_, name)| *name != self.name);
            all.extend(kinds.iter().filter(|_| is_available).map(|it| (*it, self.name.clone())));
            all.len() != before
        });
    }

    pub(in crate::plugins) fn implements(&self, kind: Kind) -> bool {
        self.record.lock().config.kinds().contains(&kind)
    }

    pub(in crate::plugins) fn address(&self) -> Address {
        Address::Unix(self.paths.sockets.join(&self.record.lock().config.interface.socket))
    }

    /// Waits for a plugin that is starting.
    pub(in crate::plugins) async fn listening(&self, kind: Kind) -> Result<(), Error> {
        let mut states = self.state.subscribe();
        let started = async { states.wait_for(|it| *it != State::Starting).await.is_ok() };
        // The state below tells whether the time has run out.
        let _ = timeout(START_DEADLINE * 2, started).await;
        let name = self.name.clone();
        let why = match self.state() {
            State::Listening => return Ok(()),
            State::Disabled => return Err(Error::Disabled { kind, name }),
            State::Starting => "it is still starting".to_owned(),
            State::Failed(why) => why,
        };
        Err(Error::Unreachable { kind, name, why })
    }

    /// Returns where the host has a path of the plugin.
    pub(in crate::plugins) fn on_host(&self, path: &Path) -> Option<PathBuf> {
        let layer = self.home.opened.get()?.runtime.writable_layer(&self.id);
        self.paths.on_host(&self.record().settled().ok()?.config, &layer, path)
    }

    /// Starts a new process, and waits until it listens.
    pub(super) async fn start(&self, deadline: Duration) -> Result<(), String> {
        self.launch().await?;
        self.wait_for_socket(deadline).await
    }

    async fn launch(&self) -> Result<(), String> {
        let (opened, record) = (self.home.open().await?, self.record());
        let settled = record.settled()?;
        let layers = opened.store.rootfs(&record.image).map_err(|error| error.to_string())?;
        let image = Image::Layers { name: record.name, id: record.image.to_string(), layers };
        let prepared = self.paths.prepare(&settled.config);
        prepared.map_err(|error| format!("cannot prepare its directories: {error}"))?;
        let config = container::of(record.id, image, settled, &self.paths);
        opened.runtime.recreate(config).await.map_err(|error| chain(&error))?;
        match opened.runtime.start(&self.id).await {
            Ok(_) => Ok(()),
            Err(RuntimeError::NotStarted { reason, .. }) => Err(reason),
            Err(error) => Err(chain(&error)),
        }
    }

    async fn wait_for_socket(&self, deadline: Duration) -> Result<(), String> {
        let (runtime, address) = (&self.home.open().await?.runtime, self.address());
        let listens = async {
            while address.connect().await.is_err() {
                sleep(POLL).await;
            }
        };
        let why = tokio::select! {
            () = listens => return Ok(()),
            exit = runtime.wait(&self.id) => match exit {
                Ok(exit) => format!("it has exited with code {}", exit.code),
                Err(error) => chain(&error),
            },
            () = sleep(deadline) => {
                let socket = escape(&self.record().config.interface.socket, 100);
                format!("it does not listen on {socket} after {}s", deadline.as_secs())
            }
        };
        let query = LogQuery { tail: Some(1), ..LogQuery::default() };
        let started = runtime.status(&self.id).await.ok().and_then(|status| status.created);
        let last = match runtime.logs(&self.id, LogQuery { since: started, ..query }).await {
            Ok(mut logs) => logs.next().await.and_then(Result::ok),
            Err(_) => None,
        };
        Err(match last {
            Some(last) => {
                let line = escape(String::from_utf8_lossy(&last.data).trim(), 300);
                format!("{why}; its last output: {line}")
            }
            None => why,
        })
    }

    /// Ends the process, and removes its mounts from the host.
    pub(super) async fn stop(&self) -> Result<(), String> {
        let runtime = &self.home.open().await?.runtime;
        // Fails if it does not run; whatever is left is killed below.
        let _ = runtime.stop(&self.id, STOP_GRACE).await;
        runtime.unload(&self.id).await.map_err(|error| chain(&error))?;
        self.paths.release().map_err(|error| format!("cannot unmount its volumes: {error}"))
    }

    /// Keeps the plugin running from now on. A process that runs already is adopted.
    pub(super) fn supervise(self: &Arc<Self>) -> Supervisor {
        let (plugin, cancel) = (Arc::clone(self), self.home.shutdown.child_token());
        let cancelled = cancel.clone();
        let task = weft_proto::task::spawn(async move {
            let mut delay = DELAYS.0;
            loop {
                let began = Instant::now();
                plugin.run_once(&cancelled).await;
                delay = if began.elapsed() > DELAYS.1 { DELAYS.0 } else { DELAYS.1.min(delay * 2) };
                if cancelled.run_until_cancelled(sleep(delay)).await.is_none()
                    || cancelled.is_cancelled()
                {
                    return;
                }
            }
        });
        Supervisor { cancel, task }
    }

    async fn run_once(&self, cancel: &CancellationToken) {
        let name = self.name.as_str();
        let run = async {
            let runtime = &self.home.open().await?.runtime;
            let status = runtime.status(&self.id).await;
            // A start is not interrupted, because parts of it run on other threads.
            if !status.is_ok_and(|status| status.phase == Phase::Running) {
                self.launch().await?;
            }
            let watched = async {
                if let Err(why) = self.wait_for_socket(START_DEADLINE).await {
                    // Fails if it has exited.
                    let _ = runtime.kill(&self.id, libc::SIGKILL).await;
                    return Err(why);
                }
                self.set_state(State::Listening);
                let code = runtime.wait(&self.id).await.ok().map(|exit| exit.code);
                tracing::warn!(plugin = name, code, "plugin has exited, restarting it");
                self.set_state(State::Starting);
                Ok(())
            };
            cancel.run_until_cancelled(watched).await.unwrap_or(Ok(()))
        };
        if let Err(why) = run.await {
            tracing::warn!(plugin = name, why, "failed to start the plugin, retrying");
            self.set_state(State::Failed(why));
        }
    }
}
