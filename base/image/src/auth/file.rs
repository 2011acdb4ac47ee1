//! Docker's `config.json`, which stores the credentials of logins.

use std::{
    env, fs,
    io::{self, Write},
    os::unix::fs::{DirBuilderExt, MetadataExt, fchown},
    path::{Path, PathBuf},
    time::Duration,
};

use base64::{Engine, prelude::BASE64_STANDARD};
use serde_json::{Map, Value, json};

use super::{AuthError, Credentials, helper::Helper};
use crate::{json::names_field, name::DOCKER_HUB};

/// Key of Docker Hub's credentials: its URL in version 1 of the protocol.
const HUB_KEY: &str = "https://index.docker.io/v1/";
/// Variable with the text of a file whose `auths` take precedence. GitLab's runners set it.
const VARIABLE: &str = "DOCKER_AUTH_CONFIG";

/// Docker's configuration of one user. Each call reads the file again; a missing file counts as
/// empty.
///
/// All calls may run credential helpers and block.
#[derive(Debug, Clone)]
pub struct ConfigFile {
    path: PathBuf,
    reads_variable: bool,
    /// Time after which a helper is killed. A user may take long to unlock one.
    timeout: Duration,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum CredentialStore {
    /// The credential helper with this name.
    Helper(String),
    /// This file, readable only by its owner.
    File(PathBuf),
}

impl ConfigFile {
    pub fn new(path: impl Into<PathBuf>) -> ConfigFile {
        ConfigFile { path: path.into(), reads_variable: false, timeout: Duration::MAX }
    }

    /// Limits the time of helpers, for a process that has no user to unlock them.
    #[must_use]
    pub fn with_timeout(self, timeout: Duration) -> ConfigFile {
        ConfigFile { timeout, ..self }
    }

    /// Returns `config.json` in `DOCKER_CONFIG`, else in `~/.docker`. `None` without a home
    /// directory.
    pub fn of_user() -> Option<ConfigFile> {
        let named = env::var_os("DOCKER_CONFIG").filter(|directory| !directory.is_empty());
        let directory = match named {
            Some(directory) => PathBuf::from(directory),
            None => env::home_dir().filter(|home| !home.as_os_str().is_empty())?.join(".docker"),
        };
        Some(ConfigFile { reads_variable: true, ..ConfigFile::new(directory.join("config.json")) })
    }

    /// Returns the credentials for a registry: from `DOCKER_AUTH_CONFIG`, its own credential helper,
    /// the default helper or the file.
    pub fn credentials(&self, host: &str) -> Result<Option<Credentials>, AuthError> {
        if let Some(text) = env::var(VARIABLE).ok().filter(|_| self.reads_variable) {
            let path = Path::new(VARIABLE);
            if let Some(found) = find(&parse(text.as_bytes(), path)?, host, path)? {
                return Ok(Some(found));
            }
        }
        let config = self.read()?;
        if let Some(name) = helper(&config, host)
            && let Some(found) = Helper::new(&name, self.timeout).get(key(host))?
        {
            return Ok(Some(found));
        }
        find(&config, host, &self.path)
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
            let reason = "\"auths\" is not an object".to_owned();
            return Err(AuthError::Invalid { path: self.path.clone(), reason });
        };
        let entry = match &helper {
            None => to_entry(credentials),
            Some(name) => {
                Helper::new(name, self.timeout).store(key, credentials)?;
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
            Some(name) => Helper::new(&name, self.timeout).erase(key)?,
            None => false,
        };
        if let Some(auths) = config.get_mut("auths").and_then(Value::as_object_mut) {
            let before = auths.len();
            auths.retain(|name, _| !is_same(name, key));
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
        parse(&text, &self.path)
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
}

/// Parses a configuration, and gives the fields for credentials their usual spelling. Errors quote
/// nothing of the text.
fn parse(bytes: &[u8], path: &Path) -> Result<Map<String, Value>, AuthError> {
    let invalid = |reason: String| AuthError::Invalid { path: path.to_owned(), reason };
    let text = weft_os::text::decode(bytes).map_err(|error| invalid(error.to_string()))?;
    // Docker reads the first value, and ignores the rest.
    let first = serde_json::Deserializer::from_str(&text).into_iter::<Value>().next();
    let fields = match first.transpose().map_err(|error| invalid(error.to_string()))? {
        None | Some(Value::Null) => Map::new(),
        Some(Value::Object(fields)) => fields,
        Some(_) => return Err(invalid("expected an object".to_owned())),
    };
    let mut config = Map::new();
    for (name, value) in fields {
        let known =
            ["auths", "credsStore", "credHelpers"].into_iter().find(|f| names_field(&name, f));
        match (known, value) {
            (Some(_), Value::Null) => {}
            (Some(field), Value::Object(more))
                if config.get(field).is_some_and(Value::is_object) =>
            {
                if let Some(Value::Object(earlier)) = config.get_mut(field) {
                    earlier.extend(more);
                }
            }
            (known, value) => {
                config.insert(known.map_or(name, str::to_owned), value);
            }
        }
    }
    Ok(config)
}

fn find(
    config: &Map<String, Value>,
    host: &str,
    path: &Path,
) -> Result<Option<Credentials>, AuthError> {
    let Some(auths) = config.get("auths").and_then(Value::as_object) else { return Ok(None) };
    let similar = auths.iter().filter(|(name, _)| is_same(name, host)).map(|(_, entry)| entry);
    let mut entries = auths.get(key(host)).into_iter().chain(similar);
    let found = entries.find_map(|entry| from_entry(entry).transpose()).transpose();
    found.map_err(|Malformed| AuthError::Entry { host: host.to_owned(), path: path.to_owned() })
}

fn replace(path: &Path, text: &[u8]) -> io::Result<()> {
    let directory = path.parent().filter(|parent| !parent.as_os_str().is_empty());
    let directory = directory.unwrap_or(Path::new("."));
    fs::DirBuilder::new().recursive(true).mode(0o700).create(directory)?;
    let new = directory.join(format!(".config.json.{}.new", std::process::id()));
    let fill = |file: &mut fs::File| {
        // With `sudo`, the file remains its user's. Others cannot change the owner.
        let _ = fs::metadata(path).and_then(|old| fchown(&file, Some(old.uid()), Some(old.gid())));
        file.write_all(text)
    };
    weft_os::file::replace_through(&new, path, fill).map(drop)
}

fn key(host: &str) -> &str {
    if host_of(host) == DOCKER_HUB { HUB_KEY } else { host }
}

/// Returns the host of a key: `registry.example` for `https://registry.example/v1/`, which older
/// programs wrote. Docker Hub has several.
fn host_of(key: &str) -> &str {
    let rest = key.split_once("://").map_or(key, |(_, rest)| rest);
    match rest.split('/').next().unwrap_or(rest) {
        "index.docker.io" | "registry-1.docker.io" => DOCKER_HUB,
        host => host,
    }
}

fn is_same(one: &str, other: &str) -> bool {
    host_of(one).eq_ignore_ascii_case(host_of(other))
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
        let (_, value) = entry.as_object()?.iter().rfind(|(key, _)| names_field(key, name))?;
        value.as_str().filter(|text| !text.is_empty()).map(str::to_owned)
    };
    if let Some(token) = text("identitytoken") {
        return Ok(Some(Credentials::IdentityToken(token)));
    }
    if let Some(token) = text("registrytoken") {
        return Ok(Some(Credentials::RegistryToken(token)));
    }
    if let Some(auth) = text("auth") {
        // The program `base64` wraps its lines, and Go skips the line breaks.
        let auth = auth.trim().replace(['\r', '\n'], "");
        let bytes = BASE64_STANDARD.decode(auth).map_err(|_| Malformed)?;
        let both = String::from_utf8(bytes).map_err(|_| Malformed)?;
        let (user, password) = both.split_once(':').ok_or(Malformed)?;
        // Some versions of Docker pad the password with NULs.
        let (user, password) = (user.to_owned(), password.trim_end_matches('\0').to_owned());
        return Ok(Some(Credentials::Password { user, password }));
    }
    let both = text("username").zip(text("password"));
    Ok(both.map(|(user, password)| Credentials::Password { user, password }))
}
