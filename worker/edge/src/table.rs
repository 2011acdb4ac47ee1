//! A configuration in the form in which requests look it up.

use std::{
    borrow::Cow,
    cmp::Reverse,
    collections::{BTreeMap, HashMap},
    net::SocketAddr,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
};

use percent_encoding::percent_decode_str;
use rustls::sign::CertifiedKey;

use crate::{
    config::{Certificate, Config},
    refusal::Refusal,
    upstream::Task,
};

#[derive(Default)]
pub struct Table {
    /// Longest path first.
    routes: HashMap<String, Vec<Target>>,
    certificates: HashMap<String, Arc<(Certificate, Arc<CertifiedKey>)>>,
    tasks: HashMap<SocketAddr, Arc<Task>>,
    challenges: BTreeMap<String, String>,
    pub cluster: Option<String>,
    pub unusable: BTreeMap<String, String>,
}

pub struct Target {
    segments: Vec<Vec<u8>>,
    tasks: Vec<Arc<Task>>,
    turn: AtomicUsize,
    pub redirect: bool,
}

impl Table {
    /// Keeps the connections and the parsed keys of `old`.
    pub fn new(config: &Config, old: &Self) -> Self {
        let mut table = Self {
            challenges: config.challenges.clone(),
            cluster: config.cluster.clone(),
            ..Self::default()
        };
        for route in &config.routes {
            let tasks = route.tasks.iter().map(|&address| {
                let kept =
                    || old.tasks.get(&address).cloned().unwrap_or_else(|| Task::new(address));
                Arc::clone(table.tasks.entry(address).or_insert_with(kept))
            });
            let segments = segments(&route.path).filter(|segment| !segment.is_empty());
            table.routes.entry(key(&route.host).to_owned()).or_default().push(Target {
                segments: segments.map(Cow::into_owned).collect(),
                tasks: tasks.collect(),
                turn: AtomicUsize::new(0),
                redirect: route.redirect,
            });
        }
        for targets in table.routes.values_mut() {
            targets.sort_by_key(|target| Reverse(target.segments.len()));
        }
        for certificate in &config.certificates {
            let known = certificate.hosts.first().and_then(|host| old.certificates.get(key(host)));
            let loaded = match known.filter(|known| known.0 == *certificate) {
                Some(known) => Ok(Arc::clone(known)),
                None => certificate.load().map(|key| Arc::new((certificate.clone(), key.into()))),
            };
            let hosts = certificate.hosts.iter();
            match loaded {
                Ok(loaded) => {
                    table
                        .certificates
                        .extend(hosts.map(|it| (key(it).into(), Arc::clone(&loaded))));
                }
                Err(why) => table.unusable.extend(hosts.map(|it| (it.clone(), why.clone()))),
            }
        }
        table
    }

    pub fn tasks(&self) -> impl Iterator<Item = &Task> {
        self.tasks.values().map(Arc::as_ref)
    }

    pub fn drain_all_but(&self, new: &Self) {
        self.tasks().filter(|task| !new.tasks.contains_key(&task.address)).for_each(Task::drain);
    }

    pub fn certificate(&self, host: &str) -> Option<Arc<CertifiedKey>> {
        by_host(&self.certificates, host).map(|loaded| Arc::clone(&loaded.1))
    }

    pub fn challenge(&self, path: &str) -> Option<&String> {
        self.challenges.get(path.strip_prefix("/.well-known/acme-challenge/")?)
    }

    /// Servers disagree about `%2F`, `\`, `;`, `//` and dots in a path. Programs need all of them,
    /// so a path is refused only if its route depends on how it is read.
    pub fn find(&self, host: &str, path: &str) -> Result<&Target, Refusal> {
        let targets = by_host(&self.routes, host).ok_or(Refusal::NoRoute)?;
        if let [only] = &targets[..]
            && only.segments.is_empty()
        {
            return Ok(only);
        }
        let decoded = Cow::from(percent_decode_str(path));
        let lax = decoded
            .split(|byte| b"/\\".contains(byte))
            .filter_map(|segment| segment.split(|byte| b";\0".contains(byte)).next())
            .filter(|segment| !matches!(*segment, b"" | b"."));
        let found = targets.iter().position(|target| target.covers(segments(path).skip(1)));
        if lax.clone().any(|segment| segment == b"..")
            || found != targets.iter().position(|target| target.covers(lax.clone()))
        {
            return Err(Refusal::Path);
        }
        found.map(|index| &targets[index]).ok_or(Refusal::NoRoute)
    }
}

impl Target {
    fn covers(&self, mut path: impl Iterator<Item = impl AsRef<[u8]>>) -> bool {
        self.segments.iter().all(|ours| path.next().is_some_and(|theirs| theirs.as_ref() == ours))
    }

    /// Returns the next task in turn, and one that has just failed only if there is no other.
    pub fn pick(&self, except: &[SocketAddr]) -> Option<Arc<Task>> {
        let turn = self.turn.fetch_add(1, Relaxed).checked_rem(self.tasks.len())?;
        let (before, after) = self.tasks.split_at(turn);
        let mut tasks = after.iter().chain(before).filter(|task| !except.contains(&task.address));
        tasks.clone().find(|task| !task.is_avoided()).or_else(|| tasks.next()).cloned()
    }
}

fn segments(path: &str) -> impl Iterator<Item = Cow<'_, [u8]>> {
    path.split('/').map(|segment| percent_decode_str(segment).into())
}

/// A wildcard is stored as `.example.com`, which can be looked up without an allocation.
fn key(host: &str) -> &str {
    host.strip_prefix('*').unwrap_or(host)
}

fn by_host<'a, T>(map: &'a HashMap<String, T>, host: &str) -> Option<&'a T> {
    map.get(host).or_else(|| map.get(&host[host.find('.')?..]))
}
