//! `weft cluster unlock` and `weft cluster unlock-key`.

use weft_client::{Client, request_id};
use weft_proto::v1;

use super::{Context, terminal};
use crate::{args::cluster::UnlockKeyArgs, error::CliError};

pub async fn unlock(client: &Client, context: &mut Context<'_>) -> Result<(), CliError> {
    let key = read_key(context)?;
    let answer = client.cluster().unlock(v1::UnlockRequest { key }).await;
    answer.map(drop).map_err(|status| client.refused("cluster unlock", &status).into())
}

/// Reads an unlock key from the terminal, or from standard input if it is not a terminal.
pub fn read_key(context: &mut Context<'_>) -> Result<String, CliError> {
    terminal::secret(context, "Please enter unlock key: ")
}

/// Shows or rotates the unlock key.
pub async fn unlock_key(
    client: &Client,
    args: &UnlockKeyArgs,
    context: &mut Context<'_>,
) -> Result<(), CliError> {
    let key = get(client, args.rotate).await?;
    if args.quiet {
        return context.line(&key);
    }
    if args.rotate {
        context.line("Successfully rotated manager unlock key.\n")?;
    }
    print(&key, context)
}

/// Prints the current unlock key with instructions.
pub async fn show_key(client: &Client, context: &mut Context<'_>) -> Result<(), CliError> {
    print(&get(client, false).await?, context)
}

async fn get(client: &Client, rotate: bool) -> Result<String, CliError> {
    let request = v1::UnlockKeyRequest { rotate, request_id: request_id() };
    let answer = client
        .call("cluster unlock-key", || {
            let (mut stub, request) = (client.cluster(), request.clone());
            async move { stub.unlock_key(request).await }
        })
        .await?;
    Ok(answer.key)
}

/// Prints an unlock key with instructions, as Docker does.
pub fn print(key: &str, context: &mut Context<'_>) -> Result<(), CliError> {
    context.line(&format!(
        "To unlock a manager after it restarts, run the `weft cluster unlock`\n\
         command and provide the following key:\n\n    {key}\n\n\
         Please remember to store this key in a password manager, since without it you\n\
         will not be able to restart the manager."
    ))
}
