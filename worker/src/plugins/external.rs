//! Plugins that others have started: their discovery, in Docker's order, and their activation.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    os::unix::fs::{FileTypeExt as _, MetadataExt as _},
    path::{Path, PathBuf},
    time::Duration,
};

use futures::future::join_all;
use hyper::Uri;
use parking_lot::Mutex;
use serde::Deserialize;
use serde_json::Value;
use tokio::time::timeout;

use super::SOCKETS;
use super::{
    Error, Kind,
    tls::Tls,
    transport::{Address, Failure},
};

/// Directories of files that contain the address of a plugin.
const SPECS: [&str; 2] = ["/etc/docker/plugins", "/usr/lib/docker/plugins"];
const ACTIVATION_DEADLINE: Duration = Duration::from_secs(15);
/// Maximum time for which one plugin delays a scan.
const SCAN_DEADLINE: Duration = Duration::from_secs(3);

type Kinds = BTreeSet<Kind>;

#[derive(Default)]
pub(super) struct External {
    /// Directories, with the endings of their files.
    places: Vec<(PathBuf, &'static str)>,
    /// Plugins that have been activated, and have accepted every connection since.
    active: Mutex<BTreeMap<String, (Instance, Kinds)>>,
}

/// A process that listens. A new one needs a new activation.
#[derive(PartialEq)]
struct Instance {
    address: Address,
    /// Inode and time of creation of a Unix socket.
    socket: Option<(u64, i64, i64)>,
}

impl Instance {
    fn at(address: &Address) -> Self {
        let meta = match address {
            Address::Unix(path) => fs::metadata(path).ok(),
            Address::Tcp { .. } => None,
        };
        let socket = meta.map(|meta| (meta.ino(), meta.ctime(), meta.ctime_nsec()));
        Self { address: address.clone(), socket }
    }
}

impl External {
    pub(super) fn of_host() -> Self {
        Self::new(Path::new(SOCKETS), &SPECS.map(Path::new))
    }

    fn new(sockets: &Path, specs: &[&Path]) -> Self {
        let mut places = vec![(sockets.to_owned(), "sock")];
        for directory in specs {
            places.extend(["spec", "json"].map(|ending| (directory.to_path_buf(), ending)));
        }
        Self { places, active: Mutex::default() }
    }

    pub(super) async fn get(&self, name: &str, kind: Kind) -> Result<(Address, Kinds), Error> {
        let address = self
            .find(name)
            .ok_or_else(|| Error::NotFound { kind, name: name.to_owned() })?
            .map_err(|why| Error::Unusable { kind, name: name.to_owned(), why })?;
        let kinds = self.activate(name, &address, ACTIVATION_DEADLINE).await;
        Ok((address, kinds.map_err(|failure| Error::of_call(kind, name, "Activate", failure))?))
    }

    /// Returns the plugins that listen.
    pub(super) async fn scan(&self) -> BTreeSet<(Kind, String)> {
        let entries = self.places.iter().flat_map(|(dir, _)| fs::read_dir(dir)).flatten().flatten();
        let mut names = BTreeSet::new();
        for path in entries.map(|entry| entry.path()) {
            let name = if path.is_dir() { path.file_name() } else { path.file_stem() };
            names.extend(name.and_then(|name| name.to_str()).map(str::to_owned));
        }
        self.active.lock().retain(|name, _| names.contains(name));
        let found = join_all(names.iter().map(|name| self.probe(name))).await;
        let mut all = BTreeSet::new();
        for (name, kinds) in names.iter().zip(found) {
            all.extend(kinds.into_iter().flatten().map(|kind| (kind, name.clone())));
        }
        all
    }

    async fn probe(&self, name: &str) -> Option<Kinds> {
        let address = self.find(name)?.ok()?;
        let Some(kinds) = self.known(name, &address) else {
            return self.activate(name, &address, SCAN_DEADLINE).await.ok();
        };
        if let Ok(Ok(_)) = timeout(SCAN_DEADLINE, address.connect()).await {
            return Some(kinds);
        }
        self.active.lock().remove(name);
        None
    }

    fn known(&self, name: &str, address: &Address) -> Option<Kinds> {
        let instance = Instance::at(address);
        let active = self.active.lock();
        active.get(name).filter(|(known, _)| *known == instance).map(|(_, kinds)| kinds.clone())
    }

    async fn activate(
        &self,
        name: &str,
        address: &Address,
        limit: Duration,
    ) -> Result<Kinds, Failure> {
        if let Some(kinds) = self.known(name, address) {
            return Ok(kinds);
        }
        let instance = Instance::at(address);
        let reply = address.post("Plugin.Activate", &Value::Null, limit).await?;
        let Manifest { implements } = weft_image::json::from_value(reply).unwrap_or_default();
        let kinds: Kinds =
            implements.iter().filter_map(|name| Kind::of_interface(name.as_str()?)).collect();
        self.active.lock().insert(name.to_owned(), (instance, kinds.clone()));
        Ok(kinds)
    }

    /// Returns the address of a plugin, or why its file is invalid.
    fn find(&self, name: &str) -> Option<Result<Address, String>> {
        if name.is_empty() || name.starts_with('.') || name.contains('/') {
            return None;
        }
        let mut files = self.places.iter().flat_map(|(directory, ending)| {
            let file = format!("{name}.{ending}");
            [directory.join(&file), directory.join(name).join(&file)].map(|path| (path, *ending))
        });
        files.find_map(|(path, ending)| {
            let kind = fs::metadata(&path).ok()?.file_type();
            if ending == "sock" {
                return kind.is_socket().then_some(Ok(Address::Unix(path)));
            }
            let invalid = |why| format!("{}: {why}", path.display());
            kind.is_file().then(|| read(&path, ending).map_err(invalid))
        })
    }
}

/// The reply to `Plugin.Activate`.
#[derive(Default, Deserialize)]
struct Manifest {
    implements: Vec<Value>,
}

/// Contents of `NAME.json`.
#[derive(Deserialize)]
struct Description {
    #[serde(rename = "Addr")]
    address: String,
    #[serde(default, rename = "TLSConfig")]
    tls: Tls,
}

fn read(path: &Path, ending: &str) -> Result<Address, String> {
    let text = fs::read_to_string(path).map_err(|error| error.to_string())?;
    if ending == "spec" {
        return parse_url(text.trim(), Tls::default());
    }
    let description: Description =
        weft_image::json::from_slice(text.as_bytes()).map_err(|error| error.to_string())?;
    parse_url(&description.address, description.tls)
}

fn parse_url(url: &str, tls: Tls) -> Result<Address, String> {
    if let Some(path) = url.strip_prefix("unix://") {
        return Ok(Address::Unix(path.into()));
    }
    let invalid =
        || "the address must be unix://PATH, tcp://HOST:PORT or https://HOST:PORT".to_owned();
    let uri: Uri = url.parse().map_err(|_| invalid())?;
    let host = uri.host().ok_or_else(invalid)?.to_owned();
    let (port, tls) = match uri.scheme_str() {
        Some("tcp" | "http") => (80, None),
        Some("https") => (443, Some(tls)),
        _ => return Err(invalid()),
    };
    Ok(Address::Tcp { host, port: uri.port_u16().unwrap_or(port), tls })
}

#[cfg(test)]
mod tests {
    use std::os::unix::net::UnixListener;

    use super::*;

    #[test]
    fn socket_comes_before_spec_before_json() {
        let dir = tempfile::tempdir().unwrap();
        let (run, etc) = (dir.path().join("run"), dir.path().join("etc"));
        for directory in [run.join("a"), etc.join("a")] {
            fs::create_dir_all(directory).unwrap();
        }
        let external = External::new(&run, &[&etc]);
        assert_eq!(external.find("a"), None);
        fs::write(etc.join("a.json"), r#"{"Name":"b","Addr":"unix:///json"}"#).unwrap();
        assert_eq!(external.find("a"), Some(Ok(Address::Unix("/json".into()))));
        fs::write(etc.join("a/a.spec"), "/no/scheme\n").unwrap();
        assert!(external.find("a").unwrap().unwrap_err().contains("a.spec: the address must be"));
        fs::write(etc.join("a.spec"), "unix:///spec\n").unwrap();
        fs::write(run.join("a.sock"), "not a socket").unwrap();
        assert_eq!(external.find("a"), Some(Ok(Address::Unix("/spec".into()))));
        let socket = run.join("a/a.sock");
        let _listener = UnixListener::bind(&socket).unwrap();
        assert_eq!(external.find("a"), Some(Ok(Address::Unix(socket))));
        assert_eq!(external.find("../run/a/a"), None);
    }
}
