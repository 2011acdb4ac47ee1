//! `weft cluster unlock` and `weft cluster unlock-key`.

use weft_client::{Client, call, once, request_id};
use weft_proto::v1;

use super::{Context, terminal};
use crate::{args::cluster::UnlockKeyArgs, error::Result};

pub async fn unlock(client: &Client, context: &mut Context<'_>) -> Result {
    let key = read_key(context)?;
    once!(client, "cluster unlock", cluster.unlock(v1::UnlockRequest { key }))?;
    Ok(())
}

/// Reads an unlock key from the terminal, or from standard input if it is not a terminal.
pub fn read_key(context: &mut Context<'_>) -> Result<String> {
    terminal::secret(context, "Please enter unlock key: ")
}

/// Shows or rotates the unlock key.
pub async fn unlock_key(
    client: &Client,
    args: &UnlockKeyArgs,
    context: &mut Context<'_>,
) -> Result {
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
pub async fn show_key(client: &Client, context: &mut Context<'_>) -> Result {
    print(&get(client, false).await?, context)
}

pub(super) async fn get(client: &Client, rotate: bool) -> Result<String> {
    let request = v1::UnlockKeyRequest { rotate, of_backups: false, request_id: request_id() };
    Ok(call!(client, "cluster unlock-key", cluster.unlock_key(request))?.key)
}

/// Prints an unlock key with instructions, as Docker does.
pub fn print(key: &str, context: &mut Context<'_>) -> Result {
    context.line(&format!(
        "To unlock a manager after it restarts, run the `weft cluster unlock`\n\
         command and provide the following key:\n\n    {key}\n\n\
         Please remember to store this key in a password manager, since without it you\n\
         will not be able to restart the manager."
    ))
}
