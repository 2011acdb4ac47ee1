//! Builds a lab, completely or not at all.

use std::collections::BTreeSet;

use crate::{
    cluster,
    directory::Directory,
    error::{Error, Result},
    file::LabFile,
    guardian::Guardian,
    images, internet,
    lab::Lab,
    line,
    node::cards::map_nodes,
    plan::{Ip, Plan, SitePlan},
    process::{self, Helper},
    segment::Segment,
    site::Site,
    vm,
};

/// A new lab. It ends with this process, unless its guardian is dismissed.
#[derive(Debug)]
pub struct Started {
    pub lab: Lab,
    pub guardian: Guardian,
}

impl Lab {
    /// Creates a lab, and waits until its nodes and stacks are ready.
    pub fn up(name: &str, file: &LabFile) -> Result<Started> {
        let helper = Helper::own()?;
        let plan = with_vms(file, &helper)?;
        let directory = claim(name)?;
        let guardian = Guardian::start(&helper, &directory)?;
        let cgroups = directory.mark()?;
        let lab = Self { name: name.to_owned(), plan, directory, cgroups, helper };
        match build(&lab, file) {
            Ok(()) => Ok(Started { lab, guardian }),
            Err(error) => {
                // After a failure here, the guardian tries again.
                let _ = lab.directory.remove().and_then(|()| guardian.dismiss());
                Err(error)
            }
        }
    }
}

/// Returns the plan of a file whose VMs are able to start.
fn with_vms(file: &LabFile, helper: &Helper) -> Result<Plan> {
    let mut plan = file.plan.clone();
    for vm in plan.nodes.iter_mut().filter_map(|node| node.vm.as_mut()) {
        let directories = BTreeSet::from_iter(&file.images.directories);
        vm.files.extend(directories.into_iter().map(|dir| (dir.clone(), dir.into())));
    }
    vm::prepare(&Vec::from_iter(plan.nodes.iter().filter_map(|node| {
        let program = node.program.as_deref().unwrap_or(helper.path());
        Some((node.name.as_str(), node.vm.as_ref()?, program))
    })))?;
    Ok(plan)
}

/// Returns the empty, locked directory for a new lab. The remains of an earlier one are removed.
fn claim(name: &str) -> Result<Directory> {
    loop {
        let directory = Directory::make(name)?;
        if !directory.is_marked() {
            return Ok(directory);
        }
        if Lab::open(name).is_ok_and(|lab| lab.is_up()) {
            let hint = format!("use another --name, or remove it: weft lab down --name {name}");
            return Err(Error::new(format!("lab {name}"), "it is already up").hint(hint));
        }
        directory.remove()?;
    }
}

fn build(lab: &Lab, file: &LabFile) -> Result {
    lab.save()?;
    lab.cgroups.clone().create()?;
    let switch = lab.create_switch()?;
    switch.route()?;
    if lab.plan.internet {
        internet::connect(lab, switch)?;
    }
    if lab.plan.nodes.iter().any(|node| node.ip != Ip::V4) {
        switch.route6(0)?;
    }
    process::each(&lab.plan.sites, |site| create_site(lab, switch, site))?;
    process::each(lab.nodes(), |node| {
        node.set_program(node.plan.program.as_deref().unwrap_or(lab.helper.path()))?;
        node.start()
    })?;
    images::load(lab, &file.images)?;
    cluster::form(lab)?;
    file.stacks.iter().try_for_each(|stack| cluster::deploy(lab, stack))?;
    lab.set_ready()?;
    lab.directory.unlock()
}

fn create_site(lab: &Lab, switch: Segment, plan: &SitePlan) -> Result {
    let site =
        Site::at(switch, plan.layout(), |name| Ok(lab.create_router(name)?.pid()))?.create()?;
    if !plan.link.is_none() {
        line::start(&lab.router(&site.layout.port)?, &plan.link)?;
    }
    if lab.plan.nodes.iter().any(|it| it.ip != Ip::V4 && lab.plan.site_of(it).name == plan.name) {
        site.route6(plan.number)?;
    }
    map_nodes(lab, &site, plan)
}
