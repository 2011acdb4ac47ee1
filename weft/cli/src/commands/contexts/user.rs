//! The credentials of a user: a file beside the contexts, or a key in the environment.

use std::{
    fs,
    path::{Path, PathBuf},
    time::{Duration, SystemTime},
};

use weft_client::{Client, ConnectOptions, Connection, Home, login};
use weft_identity::{Identity, Role, UserToken};

use super::{Endpoint, managers::Known, required_file};
use crate::{
    args::scope::Scope,
    error::{CliError, Result},
};

const KEY: &str = "WEFT_KEY";
/// Age of a certificate from which a command renews it.
const RENEW_AFTER: Duration = Duration::from_secs(86_400);

fn parse(what: &str, text: &str) -> Result<UserToken> {
    text.parse().map_err(|why| {
        CliError::refused(what, format!("not a token of weft user add: {why}"))
            .or_hint("copy the whole line")
    })
}

/// Lets connections that do not succeed directly take the proxy that the environment has for a URI.
pub fn use_proxy(uri: &str) {
    if let Some((address, authorization)) =
        uri.strip_prefix("tcp://").and_then(weft_image::registry::tunnel_for)
    {
        weft_identity::Proxy::set(Some(weft_identity::Proxy { address, authorization }));
    }
}

fn directory(context: &str) -> Result<PathBuf> {
    Ok(required_file()?.with_file_name("users").join(context))
}

/// The key and its certificate share a file, so that they are replaced together.
fn save(identity: &Identity, roots: &Path, own: &Path) -> Result {
    let replace = |path, text: String| {
        weft_proto::file::replace(path, text.as_bytes())
            .map_err(|error| CliError::io(path.display(), error))
    };
    replace(roots, identity.roots_pem())
        .and_then(|()| replace(own, identity.chain_pem() + &identity.key_pem()))
}

pub(super) async fn join(context: &str, token: &str) -> Result<(Endpoint, Known)> {
    let (token, dir) = (parse("context join", token)?, directory(context)?);
    fs::create_dir_all(&dir).map_err(|error| CliError::io(dir.display(), error))?;
    token.managers.iter().for_each(|address| use_proxy(&format!("tcp://{address}")));
    let (host, identity) = login::with_token("context join", &token, false).await?;
    let (roots, own) = (dir.join("ca.pem"), dir.join("user.pem"));
    save(&identity, &roots, &own)?;
    let hosts = token.managers.iter().map(|it| format!("tcp://{it}")).collect();
    let cluster = identity.subject().cluster_id.clone();
    let known = Known { cluster, addresses: token.managers, hosts, ..Known::default() };
    let endpoint = Endpoint {
        description: String::new(),
        host,
        ca: Some(roots),
        cert: Some(own.clone()),
        key: Some(own),
    };
    Ok((endpoint, known))
}

/// Returns whether a context has a login that was ended, in the cluster of this invitation.
pub(super) async fn is_renewal(context: &str, token: &str) -> bool {
    let roots = directory(context).ok().and_then(|dir| fs::read_to_string(dir.join("ca.pem")).ok());
    let mut connection = Connection::new("");
    roots
        .zip(token.parse::<UserToken>().ok())
        .is_some_and(|(roots, token)| token.proof.pins(&roots))
        && super::apply(Some(context.to_owned()), &mut connection).is_ok()
        && matches!(
            super::selected::greet(&connection, false).await,
            Err(weft_client::Error::Refused { .. })
        )
}

pub(super) fn forget(context: &str) {
    let _ = directory(context).map(fs::remove_dir_all);
}

/// A failure is left to the next command, because the certificate is still valid.
pub async fn renew(client: &Client, connection: &Connection) -> Option<()> {
    let own = connection.tls_cert.as_ref().filter(|_| connection.tls_cert == connection.tls_key)?;
    let present = weft_client::identity(connection).ok()?;
    if present.subject().role != Role::User {
        return None;
    }
    let info = client.cluster().info(weft_proto::v1::InfoRequest {}).await.ok()?.into_inner();
    let is_awaited = !info.next_root.is_empty() && info.next_root != present.certificate_root();
    if !is_awaited && SystemTime::now() < present.subject().not_before + RENEW_AFTER {
        return None;
    }
    save(
        &login::certify(client, "login", String::new(), false).await.ok()?,
        connection.tls_ca.as_ref()?,
        own,
    )
    .ok()
}

/// Logs in with the key in the environment. With `has_host`, the connection names the manager.
pub async fn with_key(
    connection: &Connection,
    key: &str,
    has_host: bool,
    scope: Scope,
) -> Result<Client> {
    let mut token = parse(KEY, key)?;
    if has_host {
        let address = connection.host.strip_prefix("tcp://");
        token.managers = vec![
            address
                .ok_or_else(|| {
                    CliError::refused(KEY, "a key works only over tcp://")
                        .or_hint("unset it, or choose no other host or context")
                })?
                .to_owned(),
        ];
    }
    token.managers.iter().for_each(|address| use_proxy(&format!("tcp://{address}")));
    let (host, identity) = login::with_token(KEY, &token, true).await?;
    // The first manager is the host of a key: another has other containers and volumes.
    let first = format!("tcp://{}", token.managers[0]);
    let home = match host == first || scope == Scope::Daemon {
        true => Home::Connected,
        false => Home::Away(format!("{first} does not answer")),
    };
    let mut options = ConnectOptions::default();
    options.identity = Some(identity);
    let connection = Connection { host, ..connection.clone() };
    Ok(Client::connect_with(&connection, &options).await?.with_home(home))
}
