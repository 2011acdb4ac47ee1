//! Namespaces, virtual machines and the connected node itself as members of networks.

use std::{net::IpAddr, path::Path};

use weft_client::Client;
use weft_docker_types::{
    filter::Filters,
    json::{Trunc, attachment},
    text::escape::what,
};
use weft_operations::attachments::{all, create, label, remove};
use weft_proto::v1::{self, AttachmentDevice};

use super::{Context, style};
use crate::{
    args::{
        ListArgs,
        attachment::{
            AttachArgs, AttachCommand, DetachArgs, ExposeArgs, MemberFlags, NamespaceFlags,
            UnexposeArgs,
        },
    },
    error::{CliError, Result},
    output::list,
};

/// `weft attach`
pub async fn run(client: &Client, args: AttachArgs, context: &mut Context<'_>) -> Result {
    match (&args.command, &args.container) {
        (Some(AttachCommand::Ls(args)), _) => ls(client, args, context).await,
        (None, Some(name)) => super::run::attach(client, name, args.flags, context).await,
        (None, None) => attach(client, &args.namespace, context).await,
    }
}

async fn attach(client: &Client, args: &NamespaceFlags, context: &mut Context<'_>) -> Result {
    let network = args.network.as_deref().unwrap_or_default();
    let device = args.tap.as_ref().or(args.bridge.as_ref());
    let mut request = request(network, &args.member, device.map_or("", String::as_str))?;
    request.interface = device.or(args.ifname.as_ref()).cloned().unwrap_or_default();
    match &args.netns {
        Some(netns) => request.netns_path = absolute(netns)?,
        None if args.tap.is_some() => request.set_device(AttachmentDevice::Tap),
        None => request.set_device(AttachmentDevice::Bridge),
    }
    let what = what("attach", device.unwrap_or(&request.netns_path));
    let shown = attachment::Attachment::new(create(client, &what, request).await?);
    context.line(&format!("{:#}", serde_json::Value::from(shown)))
}

/// Relative paths would refer to the daemon's working directory.
fn absolute(netns: &Path) -> Result<String> {
    let netns = std::path::absolute(netns)
        .map_err(|source| CliError::io(format!("--netns {}", netns.display()), source))?;
    let text = netns.into_os_string().into_string();
    text.map_err(|_| CliError::usage("--netns", "the path must be UTF-8"))
}

fn request(network: &str, args: &MemberFlags, default_name: &str) -> Result<v1::AttachRequest> {
    if args.ip.is_some_and(|ip| ip.is_ipv6()) {
        return Err(CliError::usage("--ip", "must be an IPv4 address; use --ip6 for IPv6"));
    }
    if args.ip6.is_some_and(|ip| ip.is_ipv4()) {
        return Err(CliError::usage("--ip6", "must be an IPv6 address; use --ip for IPv4"));
    }
    Ok(v1::AttachRequest {
        network: network.to_owned(),
        name: args.name.clone().unwrap_or_else(|| label(default_name)),
        aliases: args.aliases.clone(),
        service: args.service.clone().unwrap_or_default(),
        addresses: args.ip.iter().chain(&args.ip6).map(IpAddr::to_string).collect(),
        ..v1::AttachRequest::default()
    })
}

fn is_on(attachment: &v1::Attachment, text: &str) -> bool {
    attachment.network.as_ref().is_some_and(|on| {
        on.network_name == text || on.network_id == text || Trunc::Yes.id(&on.network_id) == text
    })
}

async fn ls(client: &Client, args: &ListArgs, context: &mut Context<'_>) -> Result {
    let filters = Filters::new(&args.filters, &["id", "name", "network", "type"])?;
    let mut found = all(client).await?;
    found.retain(|one| {
        filters.prefix_of("id", &one.id)
            && filters.part_of("name", &one.name)
            && filters.any("network", |text| is_on(one, text))
            && filters.word("type", attachment::kind(one))
    });
    found.sort_by_cached_key(|one| {
        (one.name.clone(), one.network.as_ref().map(|on| on.network_name.clone()))
    });
    let trunc = Trunc::unless(args.no_trunc);
    let rows: Vec<_> = found.into_iter().map(|one| attachment::row(one, trunc)).collect();
    list::print(attachment::COLUMNS, &rows, style(args), context.out)
}

pub async fn detach(client: &Client, args: &DetachArgs, context: &mut Context<'_>) -> Result {
    context
        .each(&args.attachments, |name| async move {
            let result = remove(client, name).await;
            result.map_err(|status| client.refused(&what("detach", name), &status))?;
            Ok(name.to_owned())
        })
        .await
}

/// `weft network expose`
pub async fn expose(client: &Client, args: &ExposeArgs, context: &mut Context<'_>) -> Result {
    let what = what("network expose", &args.network);
    let node = super::info::get(client, &what).await?.hostname;
    let mut request =
        request(&args.network, &args.member, node.split('.').next().unwrap_or(&node))?;
    request.set_device(AttachmentDevice::Host);
    let shown = attachment::Attachment::new(create(client, &what, request).await?);
    context.line(&format!("{:#}", serde_json::Value::from(shown)))
}

/// `weft network unexpose`
pub async fn unexpose(client: &Client, args: &UnexposeArgs, context: &mut Context<'_>) -> Result {
    let found = &all(client).await?;
    context
        .each(&args.networks, |name| async move {
            let what = what("network unexpose", name);
            let mut exposed = found.iter().filter(|one| one.device() == AttachmentDevice::Host);
            let Some(one) = exposed.find(|one| is_on(one, name)) else {
                let error = CliError::refused(what, "the network is not exposed to this host");
                return Err(error.or_hint("weft attach ls"));
            };
            remove(client, &one.id).await.map_err(|status| client.refused(&what, &status))?;
            Ok(name.to_owned())
        })
        .await
}
