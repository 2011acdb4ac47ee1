//! `weft context ...`: connections that are saved in `~/.config/weft/contexts.json`.

mod logins;
mod managers;
mod selected;
mod user;

use std::{
    collections::BTreeMap,
    env, fs, io,
    path::{Path, PathBuf},
};

use serde::{Deserialize, Serialize};
use weft_client::{Connection, DEFAULT_HOST, Login, text_file};
use weft_docker_types::{
    objects,
    row::{Columns, Row},
    text::escape::{shown, what},
};
use weft_install::Server;
use weft_model::spec::{Field, check_name};

use super::{Context, details};
use crate::{
    args::context::{ContextCommand, DEFAULT},
    error::{CliError, Result},
    output::list::{self, Style},
};

use logins::Logins;
use managers::Known;
pub use selected::Selected;
pub use user::{renew, use_proxy, with_key};

const COLUMNS: Columns = Columns {
    shown: &[("Name", "NAME"), ("Description", "DESCRIPTION"), ("Endpoint", "ENDPOINT")],
    more: &[("Current", "CURRENT")],
    id: "Name",
};

objects! {
    struct Details { "Name" name: String, "Endpoint" endpoint: Endpoint, "Cluster" cluster: String }
}

#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
struct Saved {
    current: Option<String>,
    contexts: BTreeMap<String, Endpoint>,
    /// By the name of the context.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    clusters: BTreeMap<String, Known>,
    #[serde(skip_serializing_if = "Logins::is_empty")]
    logins: Logins,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct Endpoint {
    description: String,
    host: String,
    ca: Option<PathBuf>,
    cert: Option<PathBuf>,
    key: Option<PathBuf>,
}

/// Points the connection to the chosen context, or else to the current one.
/// Returns it, unless it is the default one.
pub fn apply(chosen: Option<String>, connection: &mut Connection) -> Result<Option<Selected>> {
    if chosen.as_deref() == Some(DEFAULT) {
        return Ok(None);
    }
    let mut saved = Saved::load()?;
    let name = saved.current(chosen);
    saved.get(&name)?.apply(connection);
    let known = saved.clusters.remove(&name);
    Ok((name != DEFAULT).then(|| Selected::new(name, known)))
}

impl Endpoint {
    fn apply(self, connection: &mut Connection) {
        connection.host = self.host;
        for (given, saved) in [
            (&mut connection.tls_ca, self.ca),
            (&mut connection.tls_cert, self.cert),
            (&mut connection.tls_key, self.key),
        ] {
            *given = given.take().or(saved);
        }
    }
}

pub async fn run(
    command: ContextCommand,
    chosen: Option<String>,
    context: &mut Context<'_>,
) -> Result {
    let mut saved = Saved::load()?;
    let current = saved.current(chosen);
    let changed = match command {
        ContextCommand::Show => return context.line(&current),
        ContextCommand::Ls { quiet, format } => {
            let style = Style { format: format.format.as_deref(), quiet };
            return list::print(COLUMNS, &saved.rows(&current, quiet)?, style, context.out);
        }
        ContextCommand::Inspect { names, format } => {
            let names = if names.is_empty() { vec![current] } else { names };
            let get = async |name: &str| {
                let cluster = saved.clusters.get(name).cloned().unwrap_or_default().cluster;
                Ok(Details { name: name.into(), endpoint: saved.get(name)?, cluster })
            };
            return details::print(&names, format.format.as_deref(), context, get).await;
        }
        ContextCommand::Create { name, endpoint, description } => {
            let description = description.unwrap_or_default();
            let endpoint = Endpoint { description, ..parse(&endpoint)? };
            Saved::edit(|saved| saved.add(&name, endpoint, Known::default()))?;
            name
        }
        ContextCommand::Update { name, adopt, endpoint, description } => {
            let present = saved.get(&name)?;
            if name == DEFAULT {
                return Err(CliError::refused(what("context update", &name), "it is built in"));
            }
            let mut known = saved.clusters.remove(&name);
            let mut next = endpoint.as_deref().map_or_else(|| Ok(present.clone()), parse)?;
            next.description = description.unwrap_or(present.description);
            if adopt || endpoint.is_some() {
                known = Some(cluster_at(&name, &next, known.filter(|_| !adopt)).await?);
            }
            Saved::edit(|saved| {
                saved.contexts.insert(name.clone(), next);
                saved.clusters.extend(known.map(|known| (name.clone(), known)));
                Ok(())
            })?;
            name
        }
        ContextCommand::Join { name, token } => {
            let is_renewal = user::is_renewal(&name, &token).await;
            if is_renewal {
                saved.contexts.remove(&name);
            }
            // The invitation works only once, so the name is checked first.
            saved.add(&name, Endpoint::default(), Known::default())?;
            let (endpoint, known) = user::join(&name, &token).await?;
            Saved::edit(|saved| {
                saved.current = Some(name.clone());
                saved.contexts.retain(|other, _| !is_renewal || *other != name);
                saved.add(&name, endpoint, known)
            })?;
            name
        }
        ContextCommand::Use { name } => {
            saved.get(&name)?;
            Saved::edit(|saved| Ok(saved.current.insert(name).clone()))?
        }
        ContextCommand::Rm { force, names } => {
            Saved::edit(|saved| names.iter().try_for_each(|name| saved.remove(name, force)))?;
            names.iter().for_each(|name| user::forget(name));
            names.join("\n")
        }
    };
    context.line(&changed)
}

/// Asks an endpoint for its cluster, which must be the `expected` one.
async fn cluster_at(name: &str, endpoint: &Endpoint, expected: Option<Known>) -> Result<Known> {
    let mut connection = Connection::new("");
    endpoint.clone().apply(&mut connection);
    let (client, info) = selected::greet(&connection, false).await?;
    if expected.is_some_and(|known| !known.cluster.is_empty() && known.cluster != info.cluster_id) {
        let why = format!("{} is not in the cluster of this context", endpoint.host);
        return Err(CliError::refused(what("context update", name), why)
            .or_hint("to change the cluster too, add --adopt"));
    }
    let mut known = Known::default();
    known.learn(&client, &info, &endpoint.host).await;
    Ok(known)
}

fn parse(text: &str) -> Result<Endpoint> {
    let mut endpoint = Endpoint::default();
    for part in text.split(',') {
        match part.split_once('=').unwrap_or(("host", part)) {
            ("host", host) => host.clone_into(&mut endpoint.host),
            ("ca", file) => endpoint.ca = Some(std::path::absolute(file)?),
            ("cert", file) => endpoint.cert = Some(std::path::absolute(file)?),
            ("key", file) => endpoint.key = Some(std::path::absolute(file)?),
            (key, _) => {
                return Err(CliError::usage(
                    "--endpoint",
                    format!("unknown key {:?}: use host, ca, cert, key", shown(key)),
                ));
            }
        }
    }
    match endpoint.host.split_once("://") {
        Some(("unix" | "tcp" | "ssh", _)) => Ok(endpoint),
        _ => {
            Err(CliError::usage("--endpoint", "the host must start with unix://, tcp:// or ssh://"))
        }
    }
}

/// Returns whether a context exists that does not have this description.
pub fn is_foreign(name: &str, description: &str) -> Result<bool> {
    Ok(Saved::load()?.get(name).is_ok_and(|found| found.description != description))
}

/// Saves a context for `host` in a file, or removes it. One with another description is left alone.
pub fn set_own(path: &Path, name: &str, description: &str, host: Option<&str>) -> Result {
    let failed = |source| CliError::io(path.display(), source);
    if host.is_none() && !path.exists() {
        return Ok(());
    }
    let _lock = lock(path).map_err(failed)?;
    let mut saved = Saved::load_from(path)?;
    let is_own = saved.contexts.get(name).map(|found| found.description == description);
    match (host, is_own) {
        (_, Some(false)) | (None, None) => return Ok(()),
        (Some(host), _) => {
            saved.clusters.insert(name.to_owned(), Known::default());
            let (description, host) = (description.to_owned(), host.to_owned());
            saved
                .contexts
                .insert(name.to_owned(), Endpoint { description, host, ..Endpoint::default() });
        }
        (None, Some(true)) => saved.remove(name, true)?,
    }
    saved.save_to(path).map_err(failed)
}

/// Several labs or clusters may start at the same time.
fn lock(path: &Path) -> io::Result<fs::File> {
    let dir = path.parent().unwrap_or(path);
    let lock = fs::create_dir_all(dir).and_then(|()| fs::File::open(dir))?;
    lock.lock().map(|()| lock)
}

/// Chooses the context for a cluster of these hosts: a new one, or one that leads to one of them.
pub fn name_for(given: Option<&str>, servers: &[Server]) -> Result<String> {
    let saved = Saved::load_from(&required_file()?)?;
    let is_theirs = |host: &str| {
        let login = Login::of_uri(host);
        login.is_some_and(|login| servers.iter().any(|server| server.name() == login.name()))
    };
    let cluster = servers.iter().find_map(Server::cluster);
    let known = |name: &str| saved.clusters.get(name).cloned().unwrap_or_default();
    let is_of_cluster = |name: &str| Some(&*known(name).cluster) == cluster;
    // A context whose cluster has other managers still leads there.
    let is_free = |name: &str| known(name).hosts.iter().all(|host| is_theirs(host));
    let names = saved.current.iter().chain(saved.contexts.keys());
    let mut names = names
        .filter(|name| saved.contexts.get(*name).is_some_and(|endpoint| is_theirs(&endpoint.host)));
    let found =
        names.clone().find(|name| is_of_cluster(name)).or_else(|| names.find(|name| is_free(name)));
    let first = servers[0].name().replace(['[', ']', ':'], "-");
    let name = given.or(found.map(String::as_str)).unwrap_or(first.trim_matches('-'));
    check_name(Field::ContextName, name).map_err(|why| CliError::usage("--name", why))?;
    match saved.get(name) {
        Ok(other) if given.is_none() && found.is_none() && is_theirs(&other.host) => Err(
            CliError::refused(what("context", name), "it belongs to a cluster with other managers")
                .or_hint(format!(
                    "choose another name with --name, or take it over with --name {name}"
                )),
        ),
        Ok(other) if !is_theirs(&other.host) => {
            Err(CliError::refused(what("context", name), format!("it leads to {}", other.host))
                .or_hint("choose another name with --name"))
        }
        _ => Ok(name.to_owned()),
    }
}

/// Saves the logins of these nodes, and makes a context for a manager the current one.
/// Returns whether that context has belonged to another cluster.
pub fn remember(servers: &[Server], current: Option<(&str, &Server)>) -> Result<bool> {
    Saved::edit(|saved| {
        for server in servers {
            saved.logins.insert(&server.info, server.login().to_string());
        }
        let Some((name, manager)) = current else { return Ok(false) };
        saved.contexts.entry(name.to_owned()).or_default().host = manager.uri();
        saved.current = Some(name.to_owned());
        let cluster = &manager.info.cluster_id;
        // Those that have just been promoted do not know it yet. The first command sorts out the workers.
        let hosts = servers.iter().map(Server::uri).collect();
        let known = Known { cluster: cluster.clone(), hosts, ..Known::default() };
        let former = saved.clusters.insert(name.to_owned(), known).unwrap_or_default();
        Ok(!former.cluster.is_empty() && former.cluster != *cluster)
    })
}

/// Returns the logins that [`remember`] has saved.
pub fn logins() -> Result<Logins> {
    Ok(Saved::load()?.logins)
}

pub fn required_file() -> Result<PathBuf> {
    file().ok_or_else(|| CliError::refused("cannot save the contexts", "HOME is not set"))
}

/// Returns the user's file of contexts; `None` without a home directory.
pub fn file() -> Option<PathBuf> {
    let directory = |name| env::var_os(name).filter(|dir| !dir.is_empty()).map(PathBuf::from);
    let config =
        directory("XDG_CONFIG_HOME").or_else(|| Some(directory("HOME")?.join(".config")))?;
    Some(config.join("weft/contexts.json"))
}

impl Saved {
    fn load() -> Result<Self> {
        file().map_or_else(|| Ok(Self::default()), |path| Self::load_from(&path))
    }

    fn load_from(path: &Path) -> Result<Self> {
        if !path.exists() {
            return Ok(Self::default());
        }
        let read = text_file::read(path).and_then(|text| {
            // An error of this parser has the line.
            let mut saved = serde_json::to_value(serde_json::from_str::<Self>(&text)?)?;
            weft_migrations::contexts::migrate(path, &mut saved);
            Ok(serde_json::from_value(saved)?)
        });
        read.map_err(|source| CliError::io(path.display(), source))
    }

    /// Changes the file under its lock.
    fn edit<T>(change: impl FnOnce(&mut Self) -> Result<T>) -> Result<T> {
        let path = required_file()?;
        let failed = |source| CliError::io("cannot save the contexts", source);
        let _lock = lock(&path).map_err(failed)?;
        let mut saved = Self::load_from(&path)?;
        let result = change(&mut saved)?;
        saved.save_to(&path).map_err(failed)?;
        Ok(result)
    }

    fn save_to(&self, path: &Path) -> io::Result<()> {
        path.parent().map_or(Ok(()), fs::create_dir_all)?;
        weft_proto::file::replace(path, &serde_json::to_vec_pretty(self)?)
    }

    fn current(&self, chosen: Option<String>) -> String {
        chosen
            .filter(|name| !name.is_empty())
            .or_else(|| self.current.clone())
            .unwrap_or_else(|| DEFAULT.to_owned())
    }

    fn get(&self, name: &str) -> Result<Endpoint> {
        if name == DEFAULT {
            return Ok(Endpoint { host: DEFAULT_HOST.to_owned(), ..Endpoint::default() });
        }
        self.contexts.get(name).cloned().ok_or_else(|| {
            CliError::refused(what("context", name), "no such context").or_hint("weft context ls")
        })
    }

    fn add(&mut self, name: &str, endpoint: Endpoint, known: Known) -> Result {
        check_name(Field::ContextName, name)
            .map_err(|why| CliError::usage("context create", why))?;
        if self.get(name).is_ok() {
            return Err(CliError::refused(what("context", name), "already exists").or_hint(
                format!(
                    "choose another name; or if you no longer need that one: \
                     weft context rm --force {name}"
                ),
            ));
        }
        self.contexts.insert(name.to_owned(), endpoint);
        self.clusters.insert(name.to_owned(), known);
        Ok(())
    }

    fn remove(&mut self, name: &str, force: bool) -> Result {
        self.get(name)?;
        let refused = |why| CliError::refused(what("context rm", name), why);
        self.contexts.remove(name).ok_or_else(|| refused("it is built in"))?;
        self.clusters.remove(name);
        if self.current.take_if(|current| current == name).is_some() && !force {
            return Err(refused("it is the current context").or_hint("weft context use default"));
        }
        Ok(())
    }

    fn rows(&self, current: &str, quiet: bool) -> Result<Vec<Row>> {
        let row = |name: &str| {
            let Endpoint { description, host, .. } = self.get(name)?;
            let mut row = Row::new([
                ("Name", name.to_owned()),
                ("Description", description),
                ("Endpoint", host),
            ]);
            row.fields.insert("Current".into(), (name == current).into());
            if name == current && !quiet {
                row.table.insert("Name".into(), format!("{name} *"));
            }
            Ok(row)
        };
        [DEFAULT].into_iter().chain(self.contexts.keys().map(String::as_str)).map(row).collect()
    }
}
