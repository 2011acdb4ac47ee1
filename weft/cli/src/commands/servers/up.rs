//! `weft cluster up`: installs Weft on hosts, and makes a cluster of them.

use futures::future::join_all;
use weft_client::Error;
use weft_install::{Release, Server, Source, check, form, health};
use weft_proto::v1;

use super::{all, doctor, open, print_rows, progress, upload, warn};
use crate::{
    args::servers::UpArgs,
    commands::{Context, contexts},
    error::{CliError, Result},
};

const MANAGERS: u8 = 3;

pub async fn run(args: &UpArgs, context: &mut Context<'_>) -> Result {
    let mut source = Source::new(args.install.from.as_deref())?;
    let mut servers = Vec::new();
    open(&args.hosts, &mut servers, context).await?;
    let releases = inspect(&servers, &mut source, args, context)?;
    let name = contexts::name_for(args.name.as_deref(), &servers)?;
    if args.install.plan {
        return plan(&servers, &releases, args, context);
    }
    let verbs = Vec::from_iter(servers.iter().map(|it| match it.facts.is_installed {
        false => "installed",
        true if it.is_running() => "runs",
        true => "started",
    }));
    install(&mut servers, &releases, args, context).await?;
    let entry = join(&mut servers, args, context).await?;
    let nodes = promote(&servers, &servers[entry], args, context).await?;
    if contexts::remember(&servers, Some((&name, &servers[entry])))? {
        warn(
            &format!("context {name} belonged to another cluster, and now leads to this one"),
            context,
        );
    }

    let mut rows = Vec::new();
    for (server, verb) in servers.iter().zip(verbs) {
        let is_manager = health::is_manager(health::node_of(server, &nodes)?);
        rows.push(row(server, format!("{verb} {}", server.info.version), role(is_manager).into()));
    }
    print_rows(&rows, context);
    if nodes.iter().any(|node| node.engine_version != nodes[0].engine_version) {
        warn("the nodes run different versions; see `weft cluster upgrade`", context);
    }
    let links = prove(&mut servers, entry, &nodes, context).await?;
    for variable in ["WEFT_HOST", "WEFT_CONTEXT"] {
        if std::env::var(variable).is_ok_and(|value| !value.is_empty() && value != name) {
            warn(&format!("{variable} is set, and takes precedence over the context"), context);
        }
    }
    context.line(&format!("{links}Context {name:?} is in use."))
}

/// Checks all hosts, and returns the files for those that have no program.
fn inspect(
    servers: &[Server],
    source: &mut Source,
    args: &UpArgs,
    context: &mut Context<'_>,
) -> Result<Vec<Option<Release>>> {
    let mut results = Vec::new();
    for server in servers {
        let obstacles = check::obstacles(server, &servers[0], args.interface.as_deref());
        results.extend(obstacles.into_iter().map(Err));
        let release = (!server.facts.is_installed).then(|| {
            let release = source.release(server.name(), &server.facts)?;
            check::room(server, &release).map(|()| release)
        });
        results.push(release.transpose());
    }
    let releases = all(results, context)?;
    let mut members = servers.iter().filter(|it| it.cluster().is_some()).peekable();
    if members.peek().is_some() && members.all(Server::is_running) {
        manager(servers)?;
    }
    check::warnings(servers).iter().for_each(|text| warn(text, context));
    Ok(releases)
}

fn manager(servers: &[Server]) -> Result<usize, Error> {
    servers.iter().position(|it| it.info.is_manager).ok_or_else(|| {
        servers[0].refused("it is a worker").or_hint("name a manager of its cluster first")
    })
}

fn plan(
    servers: &[Server],
    releases: &[Option<Release>],
    args: &UpArgs,
    context: &mut Context<'_>,
) -> Result {
    let managers = manager(servers).map_or(0, |it| servers[it].info.manager_count as usize);
    let workers = servers.iter().filter(|it| !it.info.is_manager).count();
    let mut left = form::promotions(managers, workers, args.managers.unwrap_or(MANAGERS).into());
    let mut rows = Vec::new();
    for (server, release) in servers.iter().zip(releases) {
        let program = match release {
            Some(release) => format!("would install {}", release.path().display()),
            None if server.is_running() => format!("runs {}", server.info.version),
            None => format!("would start {}", server.facts.program),
        };
        let is_promoted = !server.info.is_manager && left > 0;
        left -= usize::from(is_promoted);
        let role = match server.cluster() {
            Some(_) if !server.is_running() => "member".to_owned(),
            Some(_) if !is_promoted => role(server.info.is_manager).to_owned(),
            None if rows.is_empty() && servers.iter().all(|it| it.cluster().is_none()) => {
                "would become a manager of a new cluster".to_owned()
            }
            _ => format!("would become a {}", role(is_promoted)),
        };
        rows.push(row(server, program, role));
    }
    print_rows(&rows, context);
    Ok(())
}

fn row(server: &Server, program: String, role: String) -> Vec<String> {
    let system = format!("{} {}", server.facts.system, server.facts.machine);
    vec![server.name().to_owned(), system, program, role]
}

fn role(is_manager: bool) -> &'static str {
    if is_manager { "manager" } else { "worker" }
}

/// Leaves a running daemon on every host.
async fn install(
    servers: &mut [Server],
    releases: &[Option<Release>],
    args: &UpArgs,
    context: &mut Context<'_>,
) -> Result {
    let uploads = servers.iter().zip(releases).filter_map(|(to, it)| Some((to, it.as_ref()?)));
    upload(&Vec::from_iter(uploads), async |server, _| server.examine().await, context).await?;
    let starts = servers.iter_mut().filter(|it| !it.is_running()).map(|server| {
        progress(server, "starting the daemon", context);
        server.start(args.install.timeout)
    });
    let started = join_all(starts).await;
    all(started, context)?;
    // Only a daemon knows its cluster for sure.
    all(servers.iter().map(|it| check::membership(it, &servers[0])), context).map(drop)
}

/// Makes all hosts members, and returns the position of a manager.
async fn join(servers: &mut [Server], args: &UpArgs, context: &mut Context<'_>) -> Result<usize> {
    let interface = args.interface.as_deref();
    for index in 0..servers.len() {
        if servers[index].cluster().is_some() {
            continue;
        }
        let warnings = if index == 0 {
            progress(&servers[0], "creating the cluster", context);
            form::init(&mut servers[0], interface).await?
        } else {
            let pair = servers.get_disjoint_mut([index, manager(servers)?]);
            let [server, manager] = pair.map_err(|error| CliError::refused("cluster up", error))?;
            progress(server, "joining the cluster", context);
            form::join(server, manager, interface).await?
        };
        for text in warnings {
            warn(&format!("{}: {text}", servers[index].name()), context);
        }
    }
    Ok(manager(servers)?)
}

/// Adds the missing managers, and returns all nodes once the hosts are ready.
async fn promote(
    servers: &[Server],
    entry: &Server,
    args: &UpArgs,
    context: &mut Context<'_>,
) -> Result<Vec<v1::Node>> {
    let ready = || {
        health::wait(entry.name(), args.install.timeout, async || {
            let nodes = health::nodes(entry.client()?).await?;
            servers.iter().try_for_each(|it| health::ready(health::node_of(it, &nodes)?))?;
            Ok(nodes)
        })
    };
    let mut nodes = ready().await?;
    let candidates = Vec::from_iter(servers.iter().filter(|server| {
        health::node_of(server, &nodes).is_ok_and(|it| !it.closed && !health::is_manager(it))
    }));
    let managers = nodes.iter().filter(|node| health::is_manager(node)).count();
    let wanted = usize::from(args.managers.unwrap_or(MANAGERS));
    let count = form::promotions(managers, candidates.len(), wanted);
    for server in candidates.into_iter().take(count) {
        progress(server, "becoming a manager", context);
        form::promote(server, entry).await?;
        nodes = ready().await?;
    }
    let managers = managers + count;
    if managers < wanted && (args.managers.is_some() || nodes.len() >= wanted) {
        let why = "too few of the named hosts accept connections from the other nodes";
        warn(&format!("the cluster has {managers} of {wanted} managers: {why}"), context);
    }
    Ok(nodes)
}

/// Tests the links, and returns a sentence about them.
async fn prove(
    servers: &mut [Server],
    entry: usize,
    nodes: &[v1::Node],
    context: &mut Context<'_>,
) -> Result<String> {
    let mut problems = doctor(&Vec::from_iter(servers.iter()), context).await?;
    let mut untested = nodes.len() > servers.len() || nodes.iter().any(|node| node.closed);
    if let Some(spec) = servers[entry].info.cluster.clone().filter(|it| it.encrypt_overlays) {
        // New nodes have reported their keys meanwhile, and may have opened their tunnels.
        all(join_all(servers.iter_mut().map(Server::look)).await, context)?;
        let nodes = health::nodes(servers[entry].client()?).await?;
        let links = health::links(servers, &nodes, spec.wireguard_port as u16).await?;
        problems.extend(links.broken);
        untested |= links.untested > 0;
    }
    if !problems.is_empty() {
        let error = Error::refused("cluster up", "the cluster is formed, but has these problems");
        problems.push(error.or_hint("fix them, and run the command again"));
    }
    all::<()>(problems.into_iter().map(Err), context)?;
    Ok(match (nodes.len(), untested) {
        (1, _) => "",
        (count, _) if count > servers.len() => "No link has failed, but some could not be tested: those to the nodes that you have not named. ",
(_, true) => "No link has failed, but some could not be tested: see weft node links. ",
        (_, false) => "All links work. ",
    }
    .to_owned())
}
