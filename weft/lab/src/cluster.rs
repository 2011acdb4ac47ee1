//! Makes a cluster of a lab's nodes, with the commands that a user would type.

use std::{
    io::{self, BufRead as _, BufReader, Write as _},
    net::SocketAddr,
    path::Path,
    process::Stdio,
    time::Duration,
};

use crate::{
    error::{About as _, Error, Result},
    file::Stack,
    lab::Lab,
    node::Node,
    plan::Role,
    process::{self, wait_for},
};

const READY_TIMEOUT: Duration = Duration::from_secs(60);
/// Lines of output that are shown for each task of a service that does not start.
const LOG_LINES: &str = "10";

/// Creates the cluster, if the lab has a manager.
pub(crate) fn form(lab: &Lab) -> Result {
    let Some(founder) = lab.plan.founder() else { return Ok(()) };
    let founder = lab.node(&founder.name)?;
    init(lab, &founder)?;
    process::each([Role::Manager, Role::Worker], |role| join_all(lab, &founder, role))?;
    process::each(lab.plan.members().filter(|node| !node.labels.is_empty()), |node| {
        let flags = node.labels.iter().flat_map(|label| ["--label-add", label]);
        founder.weft(&Vec::from_iter(["node", "update", &node.name].into_iter().chain(flags)))?;
        Ok(())
    })?;
    wait_until_ready(lab, &founder)?;
    founder.weft(&["cluster", "update", "--allow-faults"]).map(drop)
}

fn init(lab: &Lab, founder: &Node<'_>) -> Result {
    let (plan, own) = (&lab.plan, founder.plan);
    let address = SocketAddr::new(plan.cluster_address(own, own), own.port);
    let mut flags = vec![format!("--advertise-addr={address}")];
    if plan.site_of(own).nat.translates() && plan.members().any(|node| node.site != own.site) {
        flags.push(format!("--public-addr={}:{}", plan.public_address(own), own.port));
    }
    let flags = flags.iter().chain(&plan.cluster).map(String::as_str);
    founder.weft(&Vec::from_iter(["cluster", "init"].into_iter().chain(flags))).map(drop)
}

fn join_all(lab: &Lab, founder: &Node<'_>, role: Role) -> Result {
    let joins = |node: &Node<'_>| node.plan.role == role && node.plan.name != founder.plan.name;
    let nodes = Vec::from_iter(lab.nodes().filter(joins));
    if nodes.is_empty() {
        return Ok(());
    }
    let token = founder.weft(&["cluster", "join-token", "-q", role.name()])?;
    process::each(nodes, |node| {
        let address = lab.plan.cluster_address(node.plan, founder.plan);
        let manager = SocketAddr::new(address, founder.plan.port).to_string();
        node.weft(&["cluster", "join", "--token", &token, &manager]).map(drop)
    })
}

fn wait_until_ready(lab: &Lab, founder: &Node<'_>) -> Result {
    let check = || {
        let list = founder.weft(&["node", "ls", "--format", "{{.Hostname}} {{.Status}}"])?;
        let is_ready = |name: &str| list.lines().any(|line| line == format!("{name} Ready"));
        match lab.plan.members().find(|node| !is_ready(&node.name)) {
            Some(node) => {
                Err(Error::new(format!("node {}", node.name), "it does not become ready"))
            }
            None => Ok(()),
        }
    };
    if wait_for(READY_TIMEOUT, || check().is_ok()) { Ok(()) } else { check() }
}

/// Deploys a stack, and waits until its services run.
pub(crate) fn deploy(lab: &Lab, stack: &Stack) -> Result {
    let what = format!("stack {}", stack.name);
    let mut command = lab.entry()?.client();
    // The flag takes a comma for the end of a path, and the directory may have one.
    command.current_dir(stack.file.parent().unwrap_or(&stack.file));
    let file = Path::new(".").join(stack.file.file_name().unwrap_or_default());
    command.args(["stack", "deploy", "--quiet", "--compose-file"]).arg(file);
    command.arg(&stack.name).stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::piped());
    let mut deployment = command.spawn().about(&what)?;
    let said = deployment.stderr.take().into_iter().flat_map(|it| BufReader::new(it).lines());
    // The reasons why tasks do not start take many lines, which the user should see. The commands
    // that hints suggest would find no lab.
    for line in said.map_while(io::Result::ok).filter(|line| !line.starts_with("hint: weft ")) {
        let _ = writeln!(io::stderr(), "{line}");
    }
    if deployment.wait().about(&what)?.success() {
        return Ok(());
    }
    print_output_of_failed_services(&lab.entry()?, &stack.name)?;
    Err(Error::new(what, "it did not start, so the lab is removed")
        .hint("to look at its tasks, start the lab without it and deploy it by hand"))
}

fn print_output_of_failed_services(manager: &Node<'_>, stack: &str) -> Result {
    let list = manager.weft(&["stack", "services", "--format", "{{.Name}} {{.Replicas}}", stack]);
    for (name, replicas) in
        list.iter().flat_map(|it| it.lines().filter_map(|it| it.split_once(' ')))
    {
        if replicas.split_once('/').is_none_or(|(running, wanted)| running != wanted) {
            let mut logs = manager.client();
            logs.args(["service", "logs", "--tail", LOG_LINES, name]).stdin(Stdio::null());
            logs.stdout(io::stderr()).stderr(io::stderr()).status().about(name)?;
        }
    }
    Ok(())
}
