//! `weft attach --netns` and `weft detach`: external network namespaces on the connected node.

use std::net::IpAddr;

use weft_proto::v1;

use super::Context;
use crate::{
    args::attachment::{DetachArgs, NamespaceFlags},
    client::{Client, request_id},
    docker,
    error::{CliError, what},
};

/// `weft attach --netns`
pub async fn attach(
    client: &Client,
    args: &NamespaceFlags,
    context: &mut Context<'_>,
) -> Result<(), CliError> {
    let request = request(args)?;
    let attachment = client
        .call(&what("attach", &request.netns_path), || {
            let mut stub = client.attachments();
            let request = request.clone();
            async move { stub.attach(request).await }
        })
        .await?
        .attachment
        .unwrap_or_default();
    let shown = docker::attachment::inspect(&attachment);
    context.line(&format!("{shown:#}"))
}

fn request(args: &NamespaceFlags) -> Result<v1::AttachRequest, CliError> {
    let (Some(netns), Some(network)) = (&args.netns, &args.network) else {
        return Err(CliError::usage("attach", "requires CONTAINER, or --netns and --network"));
    };
    // Relative paths would refer to the daemon's working directory.
    let netns = std::path::absolute(netns)
        .map_err(|source| CliError::Io { what: format!("--netns {}", netns.display()), source })?;
    let netns_path = netns.into_os_string().into_string();
    let netns_path =
        netns_path.map_err(|_| CliError::usage("--netns", "the path must be UTF-8"))?;
    if args.ip.is_some_and(|ip| ip.is_ipv6()) {
        return Err(CliError::usage("--ip", "must be an IPv4 address; use --ip6 for IPv6"));
    }
    if args.ip6.is_some_and(|ip| ip.is_ipv4()) {
        return Err(CliError::usage("--ip6", "must be an IPv6 address; use --ip for IPv4"));
    }
    Ok(v1::AttachRequest {
        netns_path,
        network: network.clone(),
        name: args.name.clone().unwrap_or_default(),
        aliases: args.aliases.clone(),
        service: args.service.clone().unwrap_or_default(),
        addresses: args.ip.iter().chain(&args.ip6).map(IpAddr::to_string).collect(),
        interface: args.ifname.clone(),
        request_id: request_id(),
    })
}

/// `weft detach`
pub async fn detach(
    client: &Client,
    args: &DetachArgs,
    context: &mut Context<'_>,
) -> Result<(), CliError> {
    context
        .each(&args.attachments, |name| async move {
            let request =
                v1::DetachRequest { attachment: name.to_owned(), request_id: request_id() };
            let result = client.attachments().detach(request).await;
            result.map_err(|status| client.refused(&what("detach", name), &status))?;
            Ok(name.to_owned())
        })
        .await
}
