//! `weft plugin ...`

use std::io::IsTerminal as _;

use tonic::{Status, Streaming};
use weft_client::{Client, call, once, request_id, retry};
use weft_docker_types::{
    filter::lists,
    json as docker,
    text::escape::{one_line, what},
};
use weft_image::name::ImageName;
use weft_proto::v1::{self, install_plugin_response::Event};

use super::{
    Context, details,
    image::{credentials, progress::Printer},
    notices::print_notices,
    style, terminal,
};
use crate::{
    args::{
        ListArgs,
        managed_plugin::{InstallArgs, ManagedPluginCommand, UpgradeArgs},
    },
    error::{CliError, Result},
    output::list,
};

pub async fn run(
    client: &Client,
    command: ManagedPluginCommand,
    context: &mut Context<'_>,
) -> Result {
    let refused = |verb: &str, name: &str, status: Status| {
        CliError::from(client.refused(&what(verb, name), &status))
    };
    match command {
        ManagedPluginCommand::Install(args) => install(client, args, context).await,
        ManagedPluginCommand::Upgrade(args) => upgrade(client, args, context).await,
        ManagedPluginCommand::Ls(args) => ls(client, &args, context).await,
        ManagedPluginCommand::Inspect(args) => {
            details::print(&args.plugins, args.format.as_deref(), context, async |name| {
                let plugin = get(client, name).await;
                let plugin = plugin.map_err(|status| refused("plugin inspect", name, status))?;
                Ok(docker::plugin::Plugin::new(plugin))
            })
            .await
        }
        ManagedPluginCommand::Set(args) => {
            let (plugin, settings) = (args.plugin.clone(), args.settings);
            let request = v1::SetPluginRequest { plugin, settings, request_id: request_id() };
            let answer = client.plugins().set(request).await;
            answer.map(drop).map_err(|status| refused("plugin set", &args.plugin, status))
        }
        ManagedPluginCommand::Enable(args) => {
            let enabled = enable(client, &args.plugin, args.timeout).await;
            enabled.map_err(|status| refused("plugin enable", &args.plugin, status))?;
            context.line(&one_line(&args.plugin))
        }
        ManagedPluginCommand::Disable(args) => {
            let (plugin, force) = (args.plugin.clone(), args.force);
            let request = v1::DisablePluginRequest { plugin, force, request_id: request_id() };
            let answer = client.plugins().disable(request).await;
            answer.map_err(|status| refused("plugin disable", &args.plugin, status))?;
            context.line(&one_line(&args.plugin))
        }
        ManagedPluginCommand::Rm(args) => {
            let force = args.force;
            context.each(&args.plugins, |name| remove(client, name, force)).await
        }
    }
}

/// Returns a plugin by name or ID.
pub async fn get(client: &Client, name: &str) -> Result<v1::ManagedPlugin, Status> {
    Ok(retry!(client, plugins.get(v1::GetPluginRequest { plugin: name.to_owned() }))
        .await?
        .plugin
        .unwrap_or_default())
}

async fn enable(client: &Client, name: &str, timeout_seconds: u32) -> Result<(), Status> {
    let plugin = name.to_owned();
    let request = v1::EnablePluginRequest { plugin, timeout_seconds, request_id: request_id() };
    client.plugins().enable(request).await.map(drop)
}

async fn remove(client: &Client, name: &str, force: bool) -> Result<String> {
    let request =
        v1::RemovePluginRequest { plugin: name.to_owned(), force, request_id: request_id() };
    once!(client, &what("plugin rm", name), plugins.remove(request))?;
    Ok(one_line(name))
}

async fn ls(client: &Client, args: &ListArgs, context: &mut Context<'_>) -> Result {
    let matches = lists::plugins(&args.filters)?;
    let answer = call!(client, "plugin ls", plugins.list(v1::ListPluginsRequest {}))?;
    let (mut rows, mut notices) = (Vec::new(), Vec::new());
    for plugin in answer.plugins.iter().filter(|plugin| matches(plugin)) {
        rows.push(docker::plugin::row(plugin, args.no_trunc));
        if !plugin.error.is_empty() {
            notices.push(format!("plugin {} does not run: {}", plugin.name, plugin.error));
        }
    }
    list::print(docker::plugin::COLUMNS, &rows, style(args), context.out)?;
    print_notices(&notices, context)
}

fn agrees(context: &mut Context<'_>, question: &str) -> Result<bool> {
    let answer = terminal::line(context, &format!("{question} [y/N] "))?;
    // Only a terminal echoes the end of the answer.
    if !std::io::stdin().is_terminal() {
        writeln!(context.err)?;
    }
    Ok(matches!(answer.to_lowercase().as_str(), "y" | "yes"))
}

/// Returns the privileges of a plugin in a registry, once the user has granted them.
async fn grant(
    client: &Client,
    what: &str,
    request: v1::PluginPrivilegesRequest,
    is_granted: bool,
    context: &mut Context<'_>,
) -> Result<Vec<v1::PluginPrivilege>> {
    let name = one_line(&request.remote);
    let privileges = once!(client, what, plugins.privileges(request))?.privileges;
    if is_granted || privileges.is_empty() {
        return Ok(privileges);
    }
    writeln!(context.err, "Plugin \"{name}\" is requesting the following privileges:")?;
    for privilege in &privileges {
        let line = format!(" - {}: [{}]", privilege.name, privilege.values.join(" "));
        writeln!(context.err, "{}", one_line(&line))?;
    }
    if agrees(context, "Do you grant the above permissions?")? {
        return Ok(privileges);
    }
    Err(CliError::refused(what, "permission denied: the privileges were not granted")
        .or_hint("answer y, or use --grant-all-permissions"))
}

/// Prints the progress of a download, and returns the plugin.
async fn follow(
    client: &Client,
    what: &str,
    answer: Result<tonic::Response<Streaming<v1::InstallPluginResponse>>, Status>,
    context: &mut Context<'_>,
) -> Result<v1::ManagedPlugin> {
    let refused = |status: Status| client.refused(what, &status);
    let mut events = answer.map_err(refused)?.into_inner();
    let mut printer = Printer::new(context.terminal.out);
    while let Some(event) = events.message().await.map_err(refused)? {
        match event.event {
            Some(Event::Layer(layer)) => printer.update(layer, context.out)?,
            Some(Event::Installed(installed)) => {
                printer.finish(context.out)?;
                context.line(&format!("Digest: {}", one_line(&installed.digest)))?;
                return Ok(installed.plugin.unwrap_or_default());
            }
            None => {}
        }
    }
    Err(CliError::refused(what, "the daemon ended the download"))
}

async fn install(client: &Client, args: InstallArgs, context: &mut Context<'_>) -> Result {
    let (what, remote) = (what("plugin install", &args.plugin), args.plugin.clone());
    let credentials = credentials::of_image(&remote, context);
    let asked =
        v1::PluginPrivilegesRequest { remote: remote.clone(), credentials: credentials.clone() };
    let privileges = grant(client, &what, asked, args.grant_all_permissions, context).await?;
    let (alias, settings) = (args.alias.unwrap_or_default(), args.settings);
    let request = v1::InstallPluginRequest { remote, credentials, privileges, alias, settings };
    let answer = client.plugins().install(request).await;
    let plugin = follow(client, &what, answer, context).await?;
    if !args.disable {
        enable(client, &plugin.id, 0).await.map_err(|status| client.refused(&what, &status))?;
    }
    context.line(&format!("Installed plugin {}", one_line(&args.plugin)))
}

async fn upgrade(client: &Client, args: UpgradeArgs, context: &mut Context<'_>) -> Result {
    let what = what("plugin upgrade", &args.plugin);
    let old = get(client, &args.plugin).await.map_err(|status| client.refused(&what, &status))?;
    let name = one_line(&old.name);
    if old.enabled {
        return Err(CliError::refused(&what, "the plugin is enabled")
            .or_hint(format!("first: weft plugin disable {name}")));
    }
    let parse =
        |name: &str| ImageName::parse(name).map_err(|error| CliError::refused(&what, error));
    let (from, to) =
        (parse(&old.reference)?, parse(args.remote.as_ref().unwrap_or(&old.reference))?);
    context.line(&format!(
        "Upgrading plugin {name} from {} to {}",
        from.familiar(),
        to.familiar()
    ))?;
    let question = "Plugin images do not match, are you sure?";
    if from != to && !args.skip_remote_check && !agrees(context, question)? {
        return Err(CliError::refused(&what, "the upgrade was not confirmed")
            .or_hint("answer y, or use --skip-remote-check"));
    }
    let remote = to.to_string();
    let credentials = credentials::of_image(&remote, context);
    let asked =
        v1::PluginPrivilegesRequest { remote: remote.clone(), credentials: credentials.clone() };
    let privileges = grant(client, &what, asked, args.grant_all_permissions, context).await?;
    let request = v1::UpgradePluginRequest { remote, credentials, privileges, plugin: old.id };
    let answer = client.plugins().upgrade(request).await;
    follow(client, &what, answer, context).await?;
    context.line(&format!("Upgraded plugin {name} to {}", to.familiar()))
}
