//! Questions to volume drivers. Those that go to all plugins have a short time limit, because their
//! callers need not be users of any.

use std::{
    collections::BTreeMap,
    path::Path,
    time::{Duration, SystemTime},
};

use futures::future::join_all;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use tokio::time::timeout;
use weft_model::spec::check_volume_name;
use weft_worker_runtime::volumes::{Record, Volume};

use super::{Pairs, VolumeDrivers};
use crate::plugins::{Error, Kind, Plugin};

/// How long a caller waits for a plugin.
const PATIENCE: Duration = Duration::from_secs(3);
/// How long a plugin that has not replied is left out.
const LATE_MAX: Duration = Duration::from_secs(15);

/// The arguments of a method.
#[derive(Serialize)]
#[serde(untagged, rename_all_fields = "PascalCase")]
pub(super) enum Request<'a> {
    Empty {},
    Volume {
        name: &'a str,
    },
    Create {
        name: &'a str,
        opts: &'a Pairs,
    },
    Mount {
        name: &'a str,
        #[serde(rename = "ID")]
        id: &'a str,
    },
}

/// A plugin's description of a volume.
#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Details {
    name: String,
    /// Path on the host; may be empty while the volume is not mounted.
    pub mountpoint: String,
    created_at: String,
    pub status: Option<BTreeMap<String, Value>>,
}

/// The volumes of all drivers.
pub struct Listed {
    pub volumes: Vec<(Volume, Details)>,
    /// One for each plugin that has not replied.
    pub warnings: Vec<String>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(super) struct Reply {
    volume: Option<Details>,
    volumes: Vec<Details>,
    capabilities: Capabilities,
    pub mountpoint: String,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct Capabilities {
    scope: String,
}

fn on_host(plugin: &Plugin, mut details: Details) -> Details {
    let path = plugin.on_host(Path::new(&details.mountpoint)).unwrap_or_default();
    details.mountpoint = path.display().to_string();
    details
}

/// The protocol has no code for a missing volume, so any refusal counts as one.
pub(super) async fn get(plugin: &Plugin, name: &str) -> Result<Option<Details>, Error> {
    match plugin.call("Get", &Request::Volume { name }).await {
        Err(Error::Refused { .. } | Error::Unimplemented { .. }) => Ok(None),
        reply => {
            let found = plugin.parse::<Reply>(reply?)?.volume.filter(|it| !it.name.is_empty());
            Ok(found.map(|details| on_host(plugin, details)))
        }
    }
}

pub(super) async fn names(plugin: &Plugin) -> Result<BTreeMap<String, Details>, Error> {
    let mut all = plugin.parse::<Reply>(plugin.call("List", &Request::Empty {}).await?)?.volumes;
    all.retain(|details| check_volume_name(&details.name).is_ok());
    Ok(all.into_iter().map(|details| (details.name.clone(), on_host(plugin, details))).collect())
}

/// The method is optional, and the default scope is local.
pub(super) async fn is_global(plugin: &Plugin) -> bool {
    let reply = plugin.call("Capabilities", &Request::Empty {}).await;
    let reply = reply.and_then(|reply| plugin.parse::<Reply>(reply));
    reply.is_ok_and(|reply| reply.capabilities.scope.eq_ignore_ascii_case("global"))
}

/// Describes a volume that has no record on this node.
fn unrecorded(driver: &str, global: bool, details: &Details) -> Volume {
    let record = Record::of_plugin(driver, global, &Pairs::new(), &Pairs::new());
    let created = details.created_at.parse::<jiff::Timestamp>();
    let created = created.and_then(SystemTime::try_from).unwrap_or(SystemTime::UNIX_EPOCH);
    Volume { created, ..record.volume(&details.name, Default::default()) }
}

impl VolumeDrivers {
    fn drivers(&self) -> Vec<String> {
        self.0.plugins.names(Kind::Volume)
    }

    pub(super) fn has_plugins(&self) -> bool {
        !self.drivers().is_empty()
    }

    /// Asks a plugin, unless it still owes an earlier reply.
    async fn ask<T, F>(
        &self,
        driver: &str,
        question: impl FnOnce(Plugin) -> F + Send + 'static,
    ) -> Result<T, String>
    where
        T: Send + 'static,
        F: Future<Output = Result<T, Error>> + Send + 'static,
    {
        let silent = format!("volume plugin {driver} does not reply");
        if self.0.late.lock().contains(driver) {
            return Err(silent);
        }
        let (me, driver) = (self.clone(), driver.to_owned());
        let (asker, name) = (me.clone(), driver.clone());
        let mut asked = Box::pin(async move { question(asker.plugin(&name).await?).await });
        if let Ok(reply) = timeout(PATIENCE, &mut asked).await {
            return reply.map_err(|error| error.to_string());
        }
        self.0.late.lock().insert(driver.clone());
        weft_proto::task::spawn(async move {
            // Nobody waits for the reply any more.
            let _ = timeout(LATE_MAX, asked).await;
            me.0.late.lock().remove(&driver);
        });
        Err(silent)
    }

    async fn get_from(&self, driver: String, name: &str) -> Option<(Volume, Details)> {
        let name = name.to_owned();
        let question = |plugin: Plugin| async move {
            let Some(details) = get(&plugin, &name).await?.filter(|it| it.name == name) else {
                return Ok(None);
            };
            Ok(Some((unrecorded(plugin.name(), is_global(&plugin).await, &details), details)))
        };
        self.ask(&driver, question).await.ok().flatten()
    }

    /// Returns the volume of the first plugin that has this name.
    pub async fn search(&self, name: &str) -> Option<(Volume, Details)> {
        check_volume_name(name).ok()?;
        let questions: Vec<_> =
            self.drivers().into_iter().map(|it| self.get_from(it, name)).collect();
        join_all(questions).await.into_iter().flatten().next()
    }

    /// Returns what its plugin says about a volume, if it replies.
    pub async fn details(&self, volume: &Volume) -> Details {
        if volume.driver.is_empty() {
            return Details::default();
        }
        let found = self.get_from(volume.driver.clone(), &volume.name).await;
        found.map(|(_, details)| details).unwrap_or_default()
    }

    /// Adds the volumes that only the plugins know of, and leaves out the global ones that another
    /// node has removed.
    pub async fn list(&self, recorded: Vec<Volume>) -> Listed {
        let entry = |volume: Volume| (volume.name.clone(), (volume, Details::default()));
        let mut all: BTreeMap<_, _> = recorded.into_iter().map(entry).collect();
        let (drivers, mut questions) = (self.drivers(), Vec::new());
        for driver in &drivers {
            questions.push(self.ask(driver, |plugin| async move {
                Ok((names(&plugin).await?, is_global(&plugin).await))
            }));
        }
        let (replies, mut warnings) = (join_all(questions).await, Vec::new());
        for (driver, reply) in drivers.iter().zip(replies) {
            let (listed, global) = match reply {
                Ok(reply) => reply,
                Err(why) => {
                    warnings.push(format!("{why}; the list may lack volumes"));
                    continue;
                }
            };
            all.retain(|name, (volume, _)| {
                let is_gone = volume.driver == *driver && global && !listed.contains_key(name);
                !(is_gone && self.forget(volume))
            });
            for (name, details) in listed {
                let new = || (unrecorded(driver, global, &details), Details::default());
                let (volume, known) = all.entry(name).or_insert_with(new);
                if volume.driver == *driver {
                    *known = details;
                }
            }
        }
        Listed { volumes: all.into_values().collect(), warnings }
    }

    /// Removes the record of a volume, unless a call for it is going on. Returns whether it did.
    fn forget(&self, volume: &Volume) -> bool {
        self.lock_of(&volume.name)
            .try_lock_owned()
            .is_ok_and(|_calling| self.0.volumes.forget(volume))
    }
}
