//! `weft import swarm`: writes stack files for a running Swarm, and deploys them if asked to.

mod docker;

use std::{
    collections::BTreeMap, fs, io::Write as _, os::unix::fs::OpenOptionsExt as _, path::Path,
};

use ipnet::IpNet;
use weft_client::{Client, call, request_id};
use weft_compose::{
    Diagnostic, Project,
    swarm::{self, Export, Swarm},
};
use weft_docker_types::text::escape::{one_line, shown};
use weft_proto::v1;

use super::{
    Context, network, node,
    notices::warn,
    stack::{deploy::deploy, files::with_warnings},
};
use crate::{
    args::stack::ImportSwarmArgs,
    error::{CliError, Result},
    stack_file::{Converter, Deployment, Purpose},
};

const WHAT: &str = "import swarm";
const EDIT: &str =
    "write the files with --output DIR, edit them, and deploy each with weft stack deploy -c FILE";

/// Prints or writes the stack files. Needs no daemon.
pub async fn print(args: &ImportSwarmArgs, context: &mut Context<'_>) -> Result {
    let swarm = docker::read(&args.from).await?;
    let files = export(&swarm, args, &[], context)?.files;
    let (_, errors) = convert(&files, args.output.is_some(), context)?;
    let Some(directory) = &args.output else {
        if errors > 0 {
            writeln!(context.err, "hint: {EDIT}")?;
        }
        return files.values().try_for_each(|text| Ok(write!(context.out, "---\n{text}")?));
    };
    let paths: Vec<_> = files.keys().map(|stack| directory.join(file_name(stack))).collect();
    if let Some(path) = paths.iter().find(|path| path.exists()) {
        let error = CliError::refused(path.display().to_string(), "the file exists");
        return Err(error.or_hint("choose another directory"));
    }
    for (path, text) in paths.iter().zip(files.values()) {
        let what = path.display().to_string();
        // Environment variables often contain passwords.
        fs::create_dir_all(directory)
            .and_then(|()| fs::File::options().write(true).create_new(true).mode(0o600).open(path))
            .and_then(|mut file| file.write_all(text.as_bytes()))
            .map_err(|source| CliError::io(&what, source))?;
        context.line(&one_line(&what))?;
    }
    Ok(())
}

/// The name of a stack is the value of a label, which may be any text.
fn file_name(stack: &str) -> String {
    if stack.is_empty() { "_standalone.yml".into() } else { stack.replace('/', "_") + ".yml" }
}

pub async fn run(client: &Client, args: &ImportSwarmArgs, context: &mut Context<'_>) -> Result {
    if args.only_prints() {
        return print(args, context).await;
    }
    let swarm = docker::read(&args.from).await?;
    let nodes = node::list(client).await?;
    let networks = network::all(client, WHAT, context).await?;
    let export = export(&swarm, args, &networks, context)?;
    let (all, errors) = convert(&export.files, false, context)?;
    if errors > 0 {
        let why = "the Swarm has settings that cannot be deployed, as listed above";
        return Err(CliError::refused(WHAT, why).or_hint(EDIT));
    }
    check_secrets(client, &export).await?;
    let deployed = deploy(client, WHAT, all, &args.flags, context).await?;
    copy_node_labels(client, &swarm, &nodes, args.flags.plan, context).await?;
    deployed.wait(client, WHAT, &args.flags, context).await
}

/// Converts the files, and reports all that cannot be deployed. Returns the number of these errors.
/// Messages name a file and a line only if the files get `written`.
fn convert(
    files: &BTreeMap<String, String>,
    written: bool,
    context: &mut Context<'_>,
) -> Result<(Deployment, usize)> {
    let (mut all, mut errors) = (Deployment::default(), Vec::new());
    let place = |message: &mut Diagnostic| message.line = if written { message.line } else { 0 };
    with_warnings(context, |warnings| {
        for (name, text) in files {
            let stack = (!name.is_empty()).then_some(name.as_str());
            let source = match stack {
                _ if written => file_name(name),
                Some(name) => format!("stack {}", name.replace('/', "_")),
                None => "outside of stacks".to_owned(),
            };
            match Project::from_text(&source, text, warnings) {
                Ok(mut project) => {
                    if !written {
                        project.forget_lines();
                    }
                    let (project, purpose, deployment) = (&project, Purpose::Import, &mut all);
                    let converter = Converter { project, stack, purpose, deployment, warnings };
                    errors.extend(converter.convert_all());
                }
                Err(error) => errors.push(error),
            }
        }
        warnings.iter_mut().chain(&mut errors).for_each(place);
        Ok(())
    })?;
    for error in &errors {
        warn(&format!("cannot be deployed: {error}"), context)?;
    }
    Ok((all, errors.len()))
}

fn export(
    swarm: &Swarm,
    args: &ImportSwarmArgs,
    networks: &[v1::Network],
    context: &mut Context<'_>,
) -> Result<Export> {
    let secrets = args.secrets.as_deref().map(Path::canonicalize).transpose();
    let secrets = secrets.map_err(|source| CliError::io("--secrets", source))?;
    let options = swarm::Options {
        only: &args.only,
        port_offset: args.port_offset,
        secret_file: &|name| {
            Some(secrets.as_ref()?.join(name)).filter(|path| !name.contains('/') && path.is_file())
        },
        keeps_subnet: &|name, subnet| keeps_subnet(networks, name, subnet),
    };
    let export = swarm::export(swarm, &options).map_err(|name| {
        CliError::refused(WHAT, format!("the Swarm has no stack or service {}", shown(name)))
            .or_hint("docker stack ls; docker service ls")
    })?;
    export.warnings.iter().try_for_each(|warning| warn(warning, context))?;
    Ok(export)
}

/// Returns whether the network has the subnet from an earlier import, or the subnet is free.
fn keeps_subnet(networks: &[v1::Network], name: &str, subnet: &str) -> bool {
    let subnets = |network: &v1::Network| -> Vec<IpNet> {
        network.ipam.iter().filter_map(|pool| pool.subnet.parse().ok()).collect()
    };
    let Ok(subnet) = subnet.parse::<IpNet>() else { return false };
    match networks.iter().find(|network| network.spec.iter().any(|spec| spec.name == name)) {
        Some(own) => subnets(own).contains(&subnet),
        None => !networks
            .iter()
            .flat_map(subnets)
            .any(|other| other.contains(&subnet) || subnet.contains(&other)),
    }
}

/// Names all missing secrets at once; the deployment would stop at the first.
async fn check_secrets(client: &Client, export: &Export) -> Result {
    let list = call!(client, WHAT, secrets.list(v1::ListSecretsRequest::default()));
    let mut missing = export.external_secrets.clone();
    for spec in list?.secrets.into_iter().filter_map(|secret| secret.spec) {
        missing.remove(&spec.name);
    }
    if missing.is_empty() {
        return Ok(());
    }
    let why =
        format!("the content of these secrets is missing: {}", Vec::from_iter(missing).join(", "));
    Err(CliError::refused(WHAT, why).or_hint(
        "save each one (docker exec CONTAINER cat /run/secrets/TARGET >DIR/NAME), and add --secrets DIR",
    ))
}

async fn copy_node_labels(
    client: &Client,
    swarm: &Swarm,
    nodes: &[v1::Node],
    plan: bool,
    context: &mut Context<'_>,
) -> Result {
    for source in &swarm.nodes {
        let hostname = &source.description.hostname;
        let Some(node) = nodes.iter().find(|node| node.hostname.eq_ignore_ascii_case(hostname))
        else {
            warn(
                &format!("node {hostname}: not in this cluster; import again when it is"),
                context,
            )?;
            continue;
        };
        let mut label_add = source.spec.labels.clone();
        label_add
            .retain(|key, value| node.spec.iter().all(|spec| spec.labels.get(key) != Some(value)));
        if label_add.is_empty() {
            continue;
        }
        let verb = if plan { "~" } else { "Updating" };
        context.line(&one_line(&format!("{verb} node {hostname} (labels)")))?;
        let (node, request_id) = (node.id.clone(), request_id());
        let request = v1::UpdateNodeRequest { node, label_add, request_id, ..Default::default() };
        if !plan {
            call!(client, WHAT, nodes.update(request))?;
        }
    }
    Ok(())
}
