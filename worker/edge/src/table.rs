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

use http::Uri;
use ipnet::IpNet;
use percent_encoding::percent_decode_str;
use rustls::sign::CertifiedKey;

use crate::{
    config::{Certificate, Config, Guard},
    counts::{Counter, RouteCounts},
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
    pub trusted_proxies: Vec<IpNet>,
    pub balancers: Vec<IpNet>,
    pub draining: bool,
    pub unusable: BTreeMap<String, String>,
}

pub struct Target {
    segments: Vec<Vec<u8>>,
    pub tasks: Vec<(Arc<Task>, Arc<Counter>)>,
    pub timeout: Option<std::time::Duration>,
    turn: AtomicUsize,
    pub redirect: bool,
    location: Option<String>,
    pub guard: Option<Guard>,
    pub counter: Arc<Counter>,
}

impl Table {
    /// Keeps the connections and the parsed keys of `old`.
    pub fn new(config: &Config, old: &Self) -> Self {
        let mut table = Self {
            challenges: config.challenges.clone(),
            cluster: config.cluster.clone(),
            trusted_proxies: config.trusted_proxies.clone(),
            balancers: config.balancers.clone(),
            draining: config.draining,
            ..Self::default()
        };
        for route in &config.routes {
            let name = format!("{}{}", route.host, route.path);
            let mut known = old.routes.get(key(&route.host)).into_iter().flatten();
            let known = known.find(|target| target.counter.name == name);
            let counters = known
                .iter()
                .flat_map(|it| it.tasks.iter().map(|task| &task.1).chain([&it.counter]));
            let counters: HashMap<_, _> = counters.map(|it| (&it.name, it)).collect();
            let counter = |name: String| match counters.get(&name) {
                Some(kept) => Arc::clone(kept),
                None => Arc::new(Counter::new(name)),
            };
            let tasks = route.guard.as_ref().map_or(&route.tasks, |guard| &guard.tasks);
            let tasks = tasks.iter().map(|&address| {
                let id =
                    route.task_ids.get(&address).cloned().unwrap_or_else(|| address.to_string());
                let kept =
                    || old.tasks.get(&address).cloned().unwrap_or_else(|| Task::new(address));
                (Arc::clone(table.tasks.entry(address).or_insert_with(kept)), counter(id))
            });
            let segments = segments(&route.path).filter(|segment| !segment.is_empty());
            table.routes.entry(key(&route.host).to_owned()).or_default().push(Target {
                segments: segments.map(Cow::into_owned).collect(),
                tasks: tasks.collect(),
                turn: AtomicUsize::new(0),
                redirect: route.redirect,
                timeout: route.timeout,
                location: route.location.clone(),
                guard: route.guard.clone(),
                counter: counter(name),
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

    pub fn targets(&self) -> impl Iterator<Item = &Target> {
        self.routes.values().flatten()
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
        // Some servers ignore the case, so `/ADMIN` must not lead past the guard of `/admin`.
        let is_same = if self.guard.is_some() { <[u8]>::eq_ignore_ascii_case } else { <[u8]>::eq };
        self.segments
            .iter()
            .all(|ours| path.next().is_some_and(|theirs| is_same(theirs.as_ref(), ours)))
    }

    /// Returns the URL that has replaced this one, if the route is a redirect.
    pub fn moved(&self, uri: &Uri) -> Option<String> {
        let mut url = self.location.clone()?;
        url.extend(uri.path().split('/').skip(1 + self.segments.len()).flat_map(|it| ["/", it]));
        url.extend(uri.query().into_iter().flat_map(|query| ["?", query]));
        Some(url)
    }

    pub fn counts(&self) -> RouteCounts {
        let (recent, span) = self.counter.recent();
        let tasks = self.tasks.iter().map(|(_, it)| (it.name.clone(), it.total())).collect();
        RouteCounts {
            route: self.counter.name.clone(),
            total: self.counter.total(),
            recent,
            span,
            tasks,
            waiting: self.counter.waiting.load(Relaxed),
        }
    }

    /// Returns the next task in turn, and one that has just failed only if there is no other.
    pub fn pick(&self, except: &[SocketAddr]) -> Option<(Arc<Task>, Arc<Counter>)> {
        let turn = self.turn.fetch_add(1, Relaxed).checked_rem(self.tasks.len())?;
        let (before, after) = self.tasks.split_at(turn);
        let mut tasks =
            after.iter().chain(before).filter(|(task, _)| !except.contains(&task.address));
        tasks.clone().find(|(task, _)| !task.is_avoided()).or_else(|| tasks.next()).cloned()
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
