//! Docker's `config.json`, which stores the credentials of logins.

use std::{
    env, fs,
    io::{self, Write},
    os::unix::fs::OpenOptionsExt,
    path::{Path, PathBuf},
};

use base64::{Engine, prelude::BASE64_STANDARD};
use serde_json::{Map, Value, json};

use super::{AuthError, Credentials, helper::Helper};
use crate::name::DOCKER_HUB;

/// Key of Docker Hub's credentials: its URL in version 1 of the protocol.
const HUB_KEY: &str = "https://index.docker.io/v1/";

/// Docker's configuration of one user. Each call reads the file again; a missing file counts as
/// empty.
///
/// All calls may run credential helpers and block.
#[derive(Debug, Clone)]
pub struct ConfigFile {
    path: PathBuf,
}

/// Location of stored credentials.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum CredentialStore {
    /// The credential helper with this name.
    Helper(String),
    /// This file, readable only by its owner.
    File(PathBuf),
}

impl ConfigFile {
    pub fn new(path: impl Into<PathBuf>) -> ConfigFile {
        ConfigFile { path: path.into() }
    }

    /// Returns `config.json` in `DOCKER_CONFIG`, else in `~/.docker`. `None` without a home
    /// directory.
    pub fn of_user() -> Option<ConfigFile> {
        let named = env::var_os("DOCKER_CONFIG").filter(|directory| !directory.is_empty());
        let directory = match named {
            Some(directory) => PathBuf::from(directory),
            None => env::home_dir().filter(|home| !home.as_os_str().is_empty())?.join(".docker"),
        };
        Some(ConfigFile::new(directory.join("config.json")))
    }

    /// Returns the credentials for a registry: from its own credential helper, the default helper
    /// or the file.
    pub fn credentials(&self, host: &str) -> Result<Option<Credentials>, AuthError> {
        let (config, key) = (self.read()?, key(host));
        if let Some(name) = helper(&config, host) {
            let found = Helper::new(&name).get(key)?;
            if found.is_some() {
                return Ok(found);
            }
        }
        let Some(auths) = config.get("auths").and_then(Value::as_object) else { return Ok(None) };
        // Older programs used the URL of the API as the key.
        let similar = || auths.iter().find(|(name, _)| host_of(name) == host_of(key));
        let entry = auths.get(key).or_else(|| similar().map(|(_, entry)| entry));
        entry.map_or(Ok(None), from_entry).map_err(|Malformed| AuthError::Entry {
            host: host.to_owned(),
            path: self.path.clone(),
        })
    }

    /// Stores the credentials of a login, replacing older ones.
    pub fn store(
        &self,
        host: &str,
        credentials: &Credentials,
    ) -> Result<CredentialStore, AuthError> {
        let (mut config, key) = (self.read()?, key(host));
        let helper = helper(&config, host);
        let auths = config.entry("auths").or_insert_with(|| json!({}));
        let Some(auths) = auths.as_object_mut() else {
            return Err(self.invalid("\"auths\" is not an object"));
        };
        let entry = match &helper {
            None => to_entry(credentials),
            Some(name) => {
                Helper::new(name).store(key, credentials)?;
                json!({})
            }
        };
        auths.insert(key.to_owned(), entry);
        self.write(&config)?;
        Ok(helper.map_or_else(|| CredentialStore::File(self.path.clone()), CredentialStore::Helper))
    }

    /// Deletes credentials. Returns whether there were any.
    pub fn erase(&self, host: &str) -> Result<bool, AuthError> {
        let (mut config, key) = (self.read()?, key(host));
        let mut found = match helper(&config, host) {
            Some(name) => Helper::new(&name).erase(key)?,
            None => false,
        };
        if let Some(auths) = config.get_mut("auths").and_then(Value::as_object_mut) {
            let before = auths.len();
            auths.retain(|name, _| host_of(name) != host_of(key));
            if auths.len() < before {
                found = true;
                self.write(&config)?;
            }
        }
        Ok(found)
    }

    fn read(&self) -> Result<Map<String, Value>, AuthError> {
        let text = match fs::read(&self.path) {
            Ok(text) => text,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Map::new()),
            Err(source) => return Err(AuthError::Read { path: self.path.clone(), source }),
        };
        if text.trim_ascii().is_empty() {
            return Ok(Map::new());
        }
        serde_json::from_slice(&text).map_err(|error| self.invalid(&error.to_string()))
    }

    /// Replaces the file atomically. If it is a symbolic link, replaces the link's target.
    fn write(&self, config: &Map<String, Value>) -> Result<(), AuthError> {
        let failed = |source| AuthError::Write { path: self.path.clone(), source };
        let path = match fs::canonicalize(&self.path) {
            Ok(path) => path,
            Err(error) if error.kind() == io::ErrorKind::NotFound => self.path.clone(),
            Err(source) => return Err(failed(source)),
        };
        let mut text = serde_json::to_vec_pretty(config).map_err(|error| failed(error.into()))?;
        text.push(b'\n');
        replace(&path, &text).map_err(failed)
    }

    fn invalid(&self, reason: &str) -> AuthError {
        AuthError::Invalid { path: self.path.clone(), reason: reason.to_owned() }
    }
}

fn replace(path: &Path, text: &[u8]) -> io::Result<()> {
    let directory = path.parent().filter(|parent| !parent.as_os_str().is_empty());
    let directory = directory.unwrap_or(Path::new("."));
    fs::create_dir_all(directory)?;
    let new = directory.join(format!(".config.json.{}.new", std::process::id()));
    // A file left by a killed process could have another mode.
    match fs::remove_file(&new) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
        _ => {}
    }
    let options = fs::OpenOptions::new().write(true).create_new(true).mode(0o600).clone();
    let written = options
        .open(&new)
        .and_then(|mut file| file.write_all(text).and_then(|()| file.sync_all()))
        .and_then(|()| fs::rename(&new, path));
    if written.is_err() {
        let _ = fs::remove_file(&new);
    }
    written
}

fn key(host: &str) -> &str {
    if host == DOCKER_HUB { HUB_KEY } else { host }
}

/// Returns the host of a key: `registry.example` for `https://registry.example/v1/`.
fn host_of(key: &str) -> &str {
    let rest = key.split_once("://").map_or(key, |(_, rest)| rest);
    rest.split('/').next().unwrap_or(rest)
}

/// Returns the name of the credential helper for a registry.
fn helper(config: &Map<String, Value>, host: &str) -> Option<String> {
    let own = config.get("credHelpers");
    let own = own.and_then(|helpers| helpers.get(key(host)).or_else(|| helpers.get(host)));
    let name = own.or_else(|| config.get("credsStore"))?.as_str()?;
    (!name.is_empty()).then(|| name.to_owned())
}

fn to_entry(credentials: &Credentials) -> Value {
    match credentials {
        Credentials::Password { user, password } => {
            json!({ "auth": BASE64_STANDARD.encode(format!("{user}:{password}")) })
        }
        Credentials::IdentityToken(token) => json!({ "identitytoken": token }),
        Credentials::RegistryToken(token) => json!({ "registrytoken": token }),
    }
}

pub(crate) struct Malformed;

/// Parses an entry. Returns `None` if it only says that a helper has the credentials.
pub(crate) fn from_entry(entry: &Value) -> Result<Option<Credentials>, Malformed> {
    let text = |name: &str| {
        entry.get(name).and_then(Value::as_str).filter(|text| !text.is_empty()).map(str::to_owned)
    };
    if let Some(token) = text("identitytoken") {
        return Ok(Some(Credentials::IdentityToken(token)));
    }
    if let Some(token) = text("registrytoken") {
        return Ok(Some(Credentials::RegistryToken(token)));
    }
    if let Some(auth) = text("auth") {
        let bytes = BASE64_STANDARD.decode(auth.trim()).map_err(|_| Malformed)?;
        let both = String::from_utf8(bytes).map_err(|_| Malformed)?;
        let (user, password) = both.split_once(':').ok_or(Malformed)?;
        // Some versions of Docker pad the password with NULs.
        let (user, password) = (user.to_owned(), password.trim_end_matches('\0').to_owned());
        return Ok(Some(Credentials::Password { user, password }));
    }
    let both = text("username").zip(text("password"));
    Ok(both.map(|(user, password)| Credentials::Password { user, password }))
}
