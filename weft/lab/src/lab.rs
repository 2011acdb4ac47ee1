//! A lab that exists: its saved plan, its routers, and the changes to its links.

use std::{
    ffi::OsString,
    fs,
    path::{Path, PathBuf},
    process::Command,
};

use weft_overlay::kernel::lab::Network;

use crate::{
    cgroups::Cgroups,
    directory::{Directory, PARENT_VARIABLE},
    error::{About as _, Error, Result},
    namespaces::{self, Namespaces, Setup},
    plan::{NodePlan, Plan, SWITCH, SitePlan},
    process::Helper,
    segment::Segment,
    site::Site,
};

const PLAN: &str = "plan.json";
/// The file that exists when the lab is complete.
const READY: &str = "ready";
const SWITCH_NAME: &str = "switch";

#[derive(Debug)]
pub struct Lab {
    pub name: String,
    pub plan: Plan,
    pub(crate) directory: Directory,
    pub(crate) cgroups: Cgroups,
    pub(crate) helper: Helper,
}

impl Lab {
    /// Opens a lab, which may still be starting.
    pub fn open(name: &str) -> Result<Self> {
        let directory = Directory::find(name)?.ok_or_else(|| missing(name))?;
        let text = fs::read(directory.path().join(PLAN)).map_err(|_| missing(name))?;
        let plan = serde_json::from_slice(&text).about(format!("lab {name}: {PLAN}"));
        let plan = plan.map_err(|error| error.hint(format!("weft lab down --name {name}")))?;
        let (cgroups, helper) = (directory.cgroups(), Helper::own()?);
        Ok(Self { name: name.to_owned(), plan, directory, cgroups, helper })
    }

    /// Waits until no other command changes the lab, and keeps them waiting.
    pub fn locked(self) -> Result<Self> {
        if !self.directory.lock()? {
            return Err(missing(&self.name));
        }
        // The command that held the lock may have changed the plan.
        Ok(Self { plan: Self::open(&self.name)?.plan, ..self })
    }

    pub fn directory(&self) -> &Directory {
        &self.directory
    }

    pub(crate) fn dir(&self) -> &Path {
        self.directory.path()
    }

    pub(crate) fn save(&self) -> Result {
        let text = serde_json::to_vec_pretty(&self.plan).about(PLAN)?;
        let new = self.dir().join("plan.new");
        fs::write(&new, text).and_then(|()| fs::rename(&new, self.dir().join(PLAN))).about(PLAN)
    }

    pub(crate) fn set_ready(&self) -> Result {
        fs::write(self.dir().join(READY), "").about(self.dir().display())
    }

    /// Returns whether the lab was completed, and has not ended with the machine since.
    pub fn is_up(&self) -> bool {
        self.dir().join(READY).exists() && self.switch().is_ok()
    }

    /// Returns a command that runs on the machine itself, and whose processes end with the lab.
    pub fn command(&self, argv: &[OsString]) -> Result<Command> {
        let cgroups = self.cgroups.child("command").create()?;
        let mut command = namespaces::in_cgroups(&self.helper, &cgroups, argv);
        self.name_in(&mut command);
        Ok(command)
    }

    /// Sets the variables with which a command finds this lab.
    pub(crate) fn name_in(&self, command: &mut Command) {
        command.env("WEFT_LAB", &self.name).env_remove("WEFT_CONTEXT").env_remove("WEFT_KEY");
        command.envs(self.dir().parent().map(|parent| (PARENT_VARIABLE, parent)));
    }

    /// Drops all packets from and to these sites and nodes.
    pub fn cut(&self, names: &[String]) -> Result {
        self.ports(names)?.iter().try_for_each(|(network, port)| Ok(network.cut(port)?))
    }

    /// Undoes [`Self::cut`] and [`Self::cut_between`] for these sites and nodes, or for all.
    pub fn heal(&mut self, names: &[String]) -> Result {
        let ports = self.ports(names)?;
        self.plan
            .cuts
            .retain(|it| !(names.is_empty() || names.contains(&it.from) || names.contains(&it.to)));
        self.apply_cuts()?;
        self.save()?;
        if !names.is_empty() {
            return ports.iter().try_for_each(|(it, port)| Ok(it.heal(port)?));
        }
        self.switch()?.network()?.heal_all()?;
        self.plan
            .sites
            .iter()
            .try_for_each(|site| Ok(self.site(site)?.lan.network()?.heal_all()?))
    }

    /// Returns whether a node or its site is cut off.
    pub fn is_cut(&self, node: &NodePlan) -> bool {
        let ports = self.ports(&[node.name.clone(), self.plan.site_of(node).name.clone()]);
        ports.iter().flatten().any(|(network, port)| network.is_cut(port) == Ok(true))
    }

    /// Makes the routers of these sites forget all connections.
    pub fn forget(&self, names: &[String]) -> Result {
        let find = |name: &String| {
            let site = self.plan.sites.iter().find(|site| site.name == *name);
            self.site(site.ok_or_else(|| self.unknown("site", name, self.site_names()))?)
        };
        names.iter().map(find).collect::<Result<Vec<_>>>()?.iter().try_for_each(Site::forget)
    }

    /// Returns the bridge and the port of each site, and of each card of a node.
    fn ports(&self, names: &[String]) -> Result<Vec<(Network, String)>> {
        let port = |name: &String| -> Result<Vec<(Network, String)>> {
            if let Some(site) = self.plan.sites.iter().find(|site| site.name == *name) {
                return Ok(vec![(self.switch()?.network()?, site.layout().port)]);
            }
            let all = self.site_names().chain(self.node_names());
            let node = self.plan.nodes.iter().find(|node| node.name == *name);
            let node = node.ok_or_else(|| self.unknown("site or node", name, all))?;
            node.cards().map(|(site, _)| Ok((self.lan(site)?.network()?, node.link()))).collect()
        };
        Ok(names.iter().map(port).collect::<Result<Vec<_>>>()?.into_iter().flatten().collect())
    }

    /// Returns the network of the site with this index.
    pub(crate) fn lan(&self, site: usize) -> Result<Segment> {
        Ok(self.site(&self.plan.sites[site])?.lan)
    }

    fn site_names(&self) -> impl Iterator<Item = &str> {
        self.plan.sites.iter().map(|site| site.name.as_str())
    }

    pub(crate) fn node_names(&self) -> impl Iterator<Item = &str> {
        self.plan.nodes.iter().map(|node| node.name.as_str())
    }

    pub(crate) fn unknown<'a>(
        &self,
        kind: &str,
        name: &str,
        known: impl Iterator<Item = &'a str>,
    ) -> Error {
        Error::new(format!("lab {}", self.name), format!("no such {kind}: {name:.64}"))
            .hint(format!("it has {}", Vec::from_iter(known).join(", ")))
    }

    pub(crate) fn switch(&self) -> Result<Segment> {
        Ok(Segment::switch(self.router(SWITCH_NAME)?.pid(), SWITCH))
    }

    pub(crate) fn create_switch(&self) -> Result<Segment> {
        Segment::switch(self.create_router(SWITCH_NAME)?.pid(), SWITCH).create()
    }

    pub(crate) fn site(&self, site: &SitePlan) -> Result<Site> {
        Site::at(self.switch()?, site.layout(), |name| Ok(self.router(name)?.pid()))
    }

    /// Creates the namespaces of a router or of the switch.
    pub(crate) fn create_router(&self, name: &str) -> Result<Namespaces> {
        let setup = Setup { dir: Some(self.dir().to_owned()), ..Setup::default() };
        Namespaces::keep(&self.helper, self.cgroups.child(name), &setup, &self.pid_file(name))
    }

    pub(crate) fn router(&self, name: &str) -> Result<Namespaces> {
        let ended = || {
            Error::new(format!("lab {}", self.name), "its network has ended")
                .hint(format!("weft lab down --name {}", self.name))
        };
        Namespaces::find(&self.helper, self.cgroups.child(name), &self.pid_file(name))
            .ok_or_else(ended)
    }

    fn pid_file(&self, name: &str) -> PathBuf {
        self.dir().join(format!("{name}.pid"))
    }
}

fn missing(name: &str) -> Error {
    let others = Directory::names().unwrap_or_default();
    let hint = match others.iter().all(|other| other == name) {
        true => "weft lab up".to_owned(),
        false => format!("choose one with --name: {}", others.join(", ")),
    };
    Error::new(format!("lab {name}"), "it is not up").hint(hint)
}
