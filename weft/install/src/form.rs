//! Makes a cluster of running daemons. Hosts join as workers, because only then is it known which
//! of them the others can reach, as they must reach a manager.

use std::{net::SocketAddr, time::Duration};

use tonic::Code;
use weft_client::{call, request_id};
use weft_proto::v1;

use crate::{Result, server::Server};

const TOKEN_LIFE: Duration = Duration::from_secs(300);

/// Creates a cluster, and returns the daemon's warnings.
pub async fn init(server: &mut Server, interface: Option<&str>) -> Result<Vec<String>> {
    let client = server.client()?.clone();
    let init = async |advertise_addr| {
        let request = v1::InitRequest {
            advertise_addr,
            encrypt_overlays: true,
            request_id: request_id(),
            ..Default::default()
        };
        client.cluster().init(request).await
    };
    let mut answer = init(interface.unwrap_or_default().to_owned()).await;
    // The daemon does not choose among several addresses. That of the login is known to work.
    if answer.as_ref().is_err_and(|status| status.code() == Code::InvalidArgument)
        && let (None, Some(address)) = (interface, server.session.address)
        && !address.is_loopback()
    {
        answer = init(address.to_string()).await;
    }
    server.ask().await?;
    match answer {
        Ok(answer) => Ok(answer.into_inner().warnings),
        // The call of an interrupted command came first.
        Err(_) if server.cluster().is_some() => Ok(Vec::new()),
        Err(status) if status.code() == Code::InvalidArgument => Err(client
            .refused(server.name(), &status)
            .with_hint("name the interface between the hosts with --interface".into())),
        Err(status) => Err(client.refused(server.name(), &status)),
    }
}

/// Joins a host as a worker, and returns the daemon's warnings and notes.
pub async fn join(
    server: &mut Server,
    manager: &Server,
    interface: Option<&str>,
) -> Result<Vec<String>> {
    let (client, issuer) = (server.client()?.clone(), manager.client()?);
    let request = v1::JoinTokenRequest {
        role: v1::Role::Worker.into(),
        ttl: TOKEN_LIFE.try_into().ok(),
        uses: 1,
        request_id: request_id(),
        ..Default::default()
    };
    let ticket = call!(issuer, manager.name(), cluster.join_token(request))?;
    let join = async |remote_addr| {
        let request = v1::JoinRequest {
            token: ticket.token.clone(),
            remote_addr,
            advertise_addr: interface.unwrap_or_default().to_owned(),
            request_id: request_id(),
            ..Default::default()
        };
        client.cluster().join(request).await
    };
    let mut answer = join(ticket.addr.clone()).await;
    // A manager in a cloud knows only its private address, and ssh knows the public one.
    if answer.as_ref().is_err_and(|status| status.code() == Code::Unavailable)
        && let Ok(own) = ticket.addr.parse::<SocketAddr>()
        && let Some(host) = manager.session.configured_host().await
        && host != own.ip().to_string()
    {
        let host = if host.contains(':') { format!("[{host}]") } else { host };
        match join(format!("{host}:{}", own.port())).await {
            Err(status) if status.code() == Code::Unavailable => {}
            second => answer = second,
        }
    }
    server.ask().await?;
    match answer.map(tonic::Response::into_inner) {
        Ok(answer) => Ok([answer.warnings, answer.notes].concat()),
        // The call of an interrupted command came first.
        Err(_) if server.cluster() == manager.cluster() => Ok(Vec::new()),
        Err(status) => Err(client.refused(server.name(), &status)),
    }
}

/// Returns how many of the `candidates` to promote. Unless the user asked for it, the result is no
/// even number of managers, which would only add one that must not fail.
pub fn promotions(managers: usize, candidates: usize, wanted: usize) -> usize {
    let possible = managers + candidates;
    let goal = if possible >= wanted { wanted } else { possible.saturating_sub(1) | 1 };
    goal.saturating_sub(managers)
}

pub async fn promote(server: &Server, manager: &Server) -> Result {
    let request = v1::UpdateNodeRequest {
        node: server.info.node_id.clone(),
        role: Some(v1::Role::Manager.into()),
        request_id: request_id(),
        ..Default::default()
    };
    let client = manager.client()?;
    call!(client, server.name(), nodes.update(request)).map(drop)
}
