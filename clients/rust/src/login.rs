//! Gets the certificate of a user. The private key never leaves this machine.

use std::time::Duration;

use weft_identity::{HostPort, Identity, NodeKey, UserToken, bootstrap_channel};
use weft_proto::v1;

use crate::{
    call,
    client::{Client, request_id},
    error::Error,
};

/// Time for a manager's first answer.
const PATIENCE: Duration = Duration::from_secs(5);

/// Trades a token at the first manager that answers, and returns its URI too.
pub async fn with_token(
    what: &str,
    token: &UserToken,
    is_key: bool,
) -> Result<(String, Identity), Error> {
    let mut failure = Error::usage(what, "the token names no manager");
    let mut refusal = None;
    for manager in &token.managers {
        let (uri, address) = (
            format!("tcp://{manager}"),
            manager.parse::<HostPort>().map_err(|why| Error::usage(what, why))?,
        );
        let channel = bootstrap_channel(&token.proof, &address);
        let (mut stub, client) = (
            v1::join_service_client::JoinServiceClient::new(channel.clone()),
            Client::over(uri.clone(), channel),
        );
        failure = match tokio::time::timeout(
            PATIENCE,
            stub.root_certificate(v1::RootCertificateRequest::default()),
        )
        .await
        {
            Ok(Ok(_)) => match certify(&client, what, token.to_string(), is_key).await {
                Ok(identity) => return Ok((uri, identity)),
                // This manager may be cut off from the others.
                Err(error) => {
                    refusal = Some(error);
                    continue;
                }
            },
            Ok(Err(status)) => client.refused(what, &status),
            Err(_) => Error::unreachable(&uri, "timed out"),
        };
    }
    Err(refusal.unwrap_or(failure))
}

/// Without a token, it renews the certificate with which `client` has connected.
pub async fn certify(
    client: &Client,
    what: &str,
    token: String,
    key: bool,
) -> Result<Identity, Error> {
    let own = NodeKey::generate().map_err(|why| Error::refused(what, why))?;
    let csr = own.csr_der().map_err(|why| Error::refused(what, why))?;
    let answer = call!(
        client,
        what,
        users.login(v1::UserLoginRequest { token, csr, key, request_id: request_id() })
    )?;
    Identity::from_pem(&answer.certificate, &own.pem(), &answer.root_certificate)
        .map_err(|why| Error::refused(what, why))
}
