//! `weft cluster ...`

use std::{io::Write, net::SocketAddr, os::unix::fs::OpenOptionsExt, path::Path};

use weft_client::{Client, call, once, request_id};
use weft_docker_types::{json as docker, protobuf::duration};
use weft_identity::NodeKey;
use weft_proto::v1;

use super::{
    Context, autolock, availability,
    backup::{backup, restore},
    ca, details,
    notices::print_notices,
    role, style,
};
use crate::{
    args::{
        ListArgs,
        cluster::{
            ClientCertArgs, ClientRoleArg, ClusterCommand, InitArgs, JoinArgs, JoinTokenArgs,
            UpdateArgs,
        },
    },
    error::{CliError, Result},
    output::list,
};

/// Runs a cluster command.
pub async fn run(client: &Client, command: ClusterCommand, context: &mut Context<'_>) -> Result {
    match command {
        ClusterCommand::Up(_) | ClusterCommand::Upgrade(_) => {
            Err(CliError::refused("cluster", "this command makes its own connections"))
        }
        ClusterCommand::Reboot(args) => {
            Box::pin(super::servers::reboot::run(client, &args, context)).await
        }
        ClusterCommand::Init(args) => init(client, args, context).await,
        ClusterCommand::Join(args) => join(client, args, context).await,
        ClusterCommand::JoinToken(args) => join_token(client, &args, context).await,
        ClusterCommand::ClientCert(args) => client_cert(client, &args, context).await,
        ClusterCommand::Leave(args) => {
            // Not retried: after leaving, the daemon answers differently.
            let request = v1::LeaveRequest { force: args.force, request_id: request_id() };
            let answer = once!(client, "cluster leave", cluster.leave(request))?;
            print_notices(&answer.warnings, context)?;
            context.line("Node left the cluster.")
        }
        ClusterCommand::Inspect(args) => {
            let name = ["cluster".to_owned()];
            details::print(&name, args.format.as_deref(), context, async |_| {
                let answer = call!(
                    client,
                    "cluster inspect",
                    cluster.inspect(v1::InspectClusterRequest {})
                )?;
                Ok(docker::swarm::Swarm::new(&answer))
            })
            .await
        }
        ClusterCommand::Update(args) => update(client, &args, context).await,
        ClusterCommand::BackupKey(args) => super::backup_keys::show(client, &args, context).await,
        ClusterCommand::Backup(args) => backup(client, &args, context).await,
        ClusterCommand::Restore(args) => restore(client, args, context).await,
        ClusterCommand::Reconnect { managers } => {
            let request = v1::ReconnectRequest {
                proxy: managers.first().and_then(|it| proxy(it)),
                remote_addrs: managers,
            };
            once!(client, "cluster reconnect", cluster.reconnect(request))?;
            context.line("This node is connected to its managers.")
        }
        ClusterCommand::Unlock => autolock::unlock(client, context).await,
        ClusterCommand::UnlockKey(args) => autolock::unlock_key(client, &args, context).await,
        ClusterCommand::Credentials(args) => super::credentials::list(client, &args, context).await,
        ClusterCommand::Ca(args) => ca::run(client, &args, context).await,
    }
}

async fn init(client: &Client, args: InitArgs, context: &mut Context<'_>) -> Result {
    let request = v1::InitRequest {
        advertise_addr: args.addresses.advertise_addr,
        data_path_addr: args.addresses.data_path_addr,
        public_addr: args.addresses.public_addr,
        data_path_port: args.data_path_port.into(),
        default_addr_pools: args.default_addr_pool.iter().map(ToString::to_string).collect(),
        default_addr_pool_mask_length: args.default_addr_pool_mask_length.unwrap_or(0).into(),
        cert_expiry: args.cert_expiry.map(duration),
        task_history_limit: args.task_history_limit,
        encrypt_overlays: args.encrypt_overlays,
        wireguard_port: args.wireguard_port.into(),
        key_rotation: args.key_rotation.map(duration),
        availability: availability(args.availability).into(),
        listen_addr: args.addresses.listen_addr,
        force_new_cluster: args.force_new_cluster,
        request_id: request_id(),
        autolock: args.autolock,
        allow_faults: args.allow_faults,
        ..Default::default()
    };
    let answer = once!(client, "cluster init", cluster.init(request))?;
    print_notices(&answer.warnings, context)?;
    let mut text =
        format!("Cluster initialized: current node ({}) is now a manager.\n", answer.node_id);
    if answer.addr.parse::<SocketAddr>().is_ok_and(|address| address.ip().is_loopback()) {
        writeln!(context.err, "warning: {}", weft_proto::convert::cluster::ONLY_NODE)?;
    } else {
        text += &format!(
            "\nTo add a worker to this cluster, run the following command:\n\n    {}\n\n\
             To add a manager to this cluster, run 'weft cluster join-token manager' and follow \
             the instructions.\n",
            join_command(&answer.worker_token, &answer.addr)
        );
    }
    context.line(&text)?;
    if !answer.private_addr.is_empty() {
        writeln!(
            context.err,
            "note: {} is on no interface of this host, and must be forwarded to {1}; hosts in the \
             same private network can join at {1}",
            answer.addr, answer.private_addr
        )?;
    }
    match answer.unlock_key.as_str() {
        "" => Ok(()),
        key => autolock::print(key, context),
    }
}

fn join_command(token: &str, addr: &str) -> String {
    format!("weft cluster join --token {token} {addr}")
}

fn proxy(manager: &str) -> Option<v1::HttpProxy> {
    let (addr, authorization) = weft_image::registry::tunnel_for(manager)?;
    Some(v1::HttpProxy { addr, authorization })
}

async fn join(client: &Client, args: JoinArgs, context: &mut Context<'_>) -> Result {
    let request = v1::JoinRequest {
        token: args.token,
        proxy: proxy(&args.remote),
        remote_addr: args.remote,
        advertise_addr: args.addresses.advertise_addr,
        data_path_addr: args.addresses.data_path_addr,
        public_addr: args.addresses.public_addr,
        availability: availability(args.availability).into(),
        listen_addr: args.addresses.listen_addr,
        request_id: request_id(),
    };
    let answer = once!(client, "cluster join", cluster.join(request))?;
    for warning in &answer.warnings {
        writeln!(context.err, "warning: {warning}")?;
    }
    for note in &answer.notes {
        writeln!(context.err, "note: {note}")?;
    }
    let role = docker::node::role(answer.role());
    context.line(&format!("This node joined a cluster as a {role}."))
}

async fn join_token(client: &Client, args: &JoinTokenArgs, context: &mut Context<'_>) -> Result {
    let request = v1::JoinTokenRequest {
        role: role(args.role).into(),
        rotate: args.rotate,
        ttl: args.ttl.map(duration),
        uses: args.uses.unwrap_or(0),
        list: args.ls,
        revoke: args.revoke.clone().unwrap_or_default(),
        request_id: request_id(),
    };
    let answer = call!(client, "cluster join-token", cluster.join_token(request))?;
    if args.ls || args.revoke.is_some() {
        return print_tokens(&answer.tokens, args, context);
    }
    if args.quiet {
        return context.line(&answer.token);
    }
    let name = docker::node::role(role(args.role));
    if args.rotate {
        context.line(&format!("Successfully rotated {name} join token.\n"))?;
    }
    context.line(&format!(
        "To add a {name} to this cluster, run the following command:\n\n    {}\n",
        join_command(&answer.token, &answer.addr)
    ))
}

fn print_tokens(
    tokens: &[v1::JoinTokenInfo],
    args: &JoinTokenArgs,
    context: &mut Context<'_>,
) -> Result {
    match (args.ls, args.quiet) {
        (false, true) => return Ok(()),
        (false, false) => return context.line("Successfully revoked the join token."),
        (true, true) => return tokens.iter().try_for_each(|it| context.line(&it.token)),
        (true, false) => {}
    }
    let width = tokens.first().map_or(0, |permanent| permanent.token.len());
    context.line(&format!("{:width$}   USES LEFT   EXPIRES", "TOKEN"))?;
    tokens.iter().try_for_each(|it| {
        let uses = it.uses.map_or("unlimited".to_owned(), |uses| uses.to_string());
        let expires = it.expires_at.map_or("never".to_owned(), |at| at.to_string());
        context.line(&format!("{}   {uses:9}   {expires}", it.token))
    })
}

async fn update(client: &Client, args: &UpdateArgs, context: &mut Context<'_>) -> Result {
    let read = |path: &str| match path {
        "" => Ok(String::new()),
        _ => weft_client::text_file::read(path.as_ref()).map_err(|error| CliError::io(path, error)),
    };
    let request = v1::UpdateClusterRequest {
        acme_directory: args.acme_directory.clone(),
        trusted_proxies: args.trusted_proxy.clone(),
        proxy_protocol: args.proxy_protocol.clone(),
        acme_ca: args.acme_ca.as_deref().map(read).transpose()?,
        task_history_limit: args.task_history_limit,
        cert_expiry: args.cert_expiry.map(duration),
        encrypt_overlays: args.encrypt_overlays,
        wireguard_port: args.wireguard_port.map(u32::from),
        key_rotation: args.key_rotation.map(duration),
        autolock: args.autolock,
        allow_faults: args.allow_faults,
        daemon_grace_period: args.daemon_grace_period.map(duration),
        request_id: request_id(),
        ..Default::default()
    };
    call!(client, "cluster update", cluster.update(request))?;
    context.line("Cluster updated.")?;
    match args.autolock {
        Some(true) => autolock::show_key(client, context).await,
        Some(false) | None => Ok(()),
    }
}

/// Generates a key, gets it certified, and writes the three files for `--tls-*`. The key never
/// leaves this machine.
async fn client_cert(client: &Client, args: &ClientCertArgs, context: &mut Context<'_>) -> Result {
    if args.ls {
        return client_certs(client, args, context).await;
    }
    if let Some(certificate) = &args.revoke {
        return revoke(client, certificate, context).await;
    }
    // clap guarantees a name here: only `--ls` and `--revoke` work without one.
    let name = args.name.clone().unwrap_or_default();
    if name.eq_ignore_ascii_case("ca") {
        let why = "the file of the root certificate is also called ca.crt";
        return Err(CliError::usage("cluster client-cert", why).or_hint("choose another name"));
    }
    let failed = |error| CliError::refused("cluster client-cert", error);
    let key = NodeKey::generate().map_err(failed)?;
    let request = v1::ClientCertificateRequest {
        name: name.clone(),
        ttl: Some(duration(args.ttl)),
        csr: key.csr_der().map_err(failed)?,
        role: match args.role {
            ClientRoleArg::Admin => v1::ClientRole::Unspecified.into(),
            ClientRoleArg::Read => v1::ClientRole::Read.into(),
        },
        request_id: request_id(),
    };
    let answer = call!(client, "cluster client-cert", cluster.client_certificate(request))?;
    let (cert, secret, ca) = (
        args.dir.join(format!("{name}.crt")),
        args.dir.join(format!("{name}.key")),
        args.dir.join("ca.crt"),
    );
    if let Some(other) =
        std::fs::read_to_string(&ca).ok().filter(|other| *other != answer.root_certificate)
    {
        let kept = ca.with_extension("crt.old");
        write_file(&kept, &other, 0o644)?;
        let text = format!(
            "{} had another root, now in {}; give each cluster its own --dir",
            ca.display(),
            kept.display()
        );
        super::notices::warn(&text, context)?;
    }
    write_file(&secret, &key.pem(), 0o600)?;
    write_file(&cert, &answer.certificate, 0o644)?;
    write_file(&ca, &answer.root_certificate, 0o644)?;
    for path in [&cert, &secret, &ca] {
        context.line(&path.display().to_string())?;
    }
    Ok(())
}

async fn client_certs(client: &Client, args: &ClientCertArgs, context: &mut Context<'_>) -> Result {
    let request = v1::ListClientCertificatesRequest {};
    let answer = call!(client, "cluster client-cert", cluster.list_client_certificates(request))?;
    let row = |certificate| docker::cluster::client_row(certificate, (context.now)());
    let rows: Vec<_> = answer.certificates.iter().map(row).collect();
    let list = ListArgs { format: args.format.clone(), ..ListArgs::default() };
    list::print(docker::cluster::CLIENT_COLUMNS, &rows, style(&list), context.out)
}

async fn revoke(client: &Client, certificate: &str, context: &mut Context<'_>) -> Result {
    let request = v1::RevokeClientCertificateRequest {
        certificate: certificate.to_owned(),
        request_id: request_id(),
    };
    let answer =
        call!(client, "cluster client-cert --revoke", cluster.revoke_client_certificate(request))?;
    for serial in &answer.serials {
        context.line(serial)?;
    }
    Ok(())
}

fn write_file(path: &Path, text: &str, mode: u32) -> Result {
    let failed = |source| CliError::io(path.display(), source);
    // An existing file would keep its mode, so it is replaced.
    match std::fs::remove_file(path) {
        Ok(()) => {}
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => {}
        Err(error) => return Err(failed(error)),
    }
    let mut options = std::fs::OpenOptions::new();
    let mut file = options.write(true).create_new(true).mode(mode).open(path).map_err(failed)?;
    file.write_all(text.as_bytes()).map_err(failed)
}
