//! `weft login` and `weft logout`. The credentials are stored in Docker's configuration file or in
//! the credential helper that it names.

use std::io::{self, IsTerminal as _, Read as _};

use tonic::{Code, Status};
use weft_client::Client;
use weft_docker_types::text::escape::{one_line, shown, what};
use weft_image::{
    auth::{ConfigFile, CredentialStore, Credentials},
    name::DOCKER_HUB,
};
use weft_proto::v1;

use super::{Context, image::credentials::message, terminal};
use crate::{
    args::image::{LoginArgs, LogoutArgs},
    error::{CliError, Result},
};

/// Address that Docker shows for Docker Hub.
const HUB_URL: &str = "https://index.docker.io/v1/";

pub async fn login(client: &Client, args: &LoginArgs, context: &mut Context<'_>) -> Result {
    let host = host(args.server.as_deref());
    let file = config_file("login", context)?;
    let password = given_password(args, context)?;
    if args.username.is_none() && password.is_none() {
        let known = file.credentials(&host).map_err(|error| CliError::refused("login", error))?;
        if let Some(known) = known {
            writeln!(context.err, "Authenticating with existing credentials...")?;
            match check(client, &host, &known).await {
                Ok(_) => return context.line("Login Succeeded"),
                Err(status) => refused(client, &host, &status).report(context.err),
            }
        }
    }
    let credentials = Credentials::Password {
        user: match &args.username {
            Some(user) => user.clone(),
            None => answer(context, "Username: ", terminal::line)?,
        },
        password: match password {
            Some(password) => password,
            None => answer(context, "Password: ", terminal::secret)?,
        },
    };
    let token = check(client, &host, &credentials).await;
    let token = token.map_err(|status| refused(client, &host, &status))?;
    let credentials =
        if token.is_empty() { credentials } else { Credentials::IdentityToken(token) };
    let kept = file.store(&host, &credentials);
    if let CredentialStore::File(path) = kept.map_err(|error| CliError::refused("login", error))? {
        writeln!(
            context.err,
            "WARNING! Your credentials are stored unencrypted in '{}'.\nConfigure a credential \
             helper to remove this warning. See\nhttps://docs.docker.com/go/credential-store/\n",
            one_line(&path.to_string_lossy())
        )?;
    }
    context.line("Login Succeeded")
}

fn refused(client: &Client, host: &str, status: &Status) -> CliError {
    let error = client.refused(&what("login", host), status);
    CliError::from(match status.code() {
        Code::Unauthenticated => {
            error.with_hint("check the username and the password or access token".to_owned())
        }
        _ => error,
    })
}

/// Returns the identity token of the registry; empty if it issues none.
async fn check(client: &Client, host: &str, credentials: &Credentials) -> Result<String, Status> {
    let server = if host == DOCKER_HUB { String::new() } else { host.to_owned() };
    let credentials = Some(message(credentials.clone()));
    let answer = client.images().login(v1::RegistryLoginRequest { server, credentials }).await;
    Ok(answer?.into_inner().identity_token)
}

/// Returns the password given by the flags.
fn given_password(args: &LoginArgs, context: &mut Context<'_>) -> Result<Option<String>> {
    if !args.password_stdin {
        if args.password.is_some() {
            writeln!(
                context.err,
                "WARNING! Using --password via the CLI is insecure. Use --password-stdin."
            )?;
        }
        return Ok(args.password.clone());
    }
    if args.password.is_some() {
        return Err(CliError::usage("--password-stdin", "cannot be combined with --password"));
    }
    if args.username.is_none() {
        return Err(CliError::usage("--password-stdin", "requires --username"));
    }
    let mut password = String::new();
    io::stdin()
        .read_to_string(&mut password)
        .map_err(|source| CliError::io("standard input", source))?;
    let line = password.strip_suffix('\n').unwrap_or(&password);
    let line = line.strip_suffix('\r').unwrap_or(line);
    if line.is_empty() {
        return Err(CliError::refused("login", "standard input has no password"));
    }
    Ok(Some(line.to_owned()))
}

/// Asks the user, who must give an answer.
fn answer(
    context: &mut Context<'_>,
    prompt: &str,
    ask: impl Fn(&mut Context<'_>, &str) -> Result<String>,
) -> Result<String> {
    if !io::stdin().is_terminal() {
        return Err(CliError::refused("login", "cannot ask for a password without a terminal")
            .or_hint("weft login --username USER --password-stdin SERVER"));
    }
    let text = ask(context, prompt)?;
    if text.is_empty() {
        let name = prompt.trim_end_matches(": ").to_lowercase();
        return Err(CliError::refused("login", format!("the {name} is empty")));
    }
    Ok(text)
}

/// `weft logout`; needs no daemon.
pub fn logout(args: &LogoutArgs, context: &mut Context<'_>) -> Result {
    let host = host(args.server.as_deref());
    let file = config_file("logout", context)?;
    let known = file.erase(&host).map_err(|error| CliError::refused("logout", error))?;
    let address = if host == DOCKER_HUB { HUB_URL.to_owned() } else { shown(&host) };
    if known {
        context.line(&format!("Removing login credentials for {address}"))
    } else {
        context.line(&format!("Not logged in to {address}"))
    }
}

fn config_file(command: &str, context: &Context<'_>) -> Result<ConfigFile> {
    context.docker_config.clone().ok_or_else(|| {
        CliError::refused(command, "there is no home directory to store credentials in")
            .or_hint("set HOME or DOCKER_CONFIG")
    })
}

/// Returns the host of a registry given as a host or URL. Docker Hub has several.
fn host(server: Option<&str>) -> String {
    let server = server.unwrap_or_default();
    let rest = server.split_once("://").map_or(server, |(_, rest)| rest);
    match rest.split('/').next().unwrap_or_default() {
        "" | "index.docker.io" | "registry-1.docker.io" => DOCKER_HUB.to_owned(),
        host => host.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hosts_of_registries() {
        for (server, wanted) in [
            (None, "docker.io"),
            (Some(HUB_URL), "docker.io"),
            (Some("registry-1.docker.io"), "docker.io"),
            (Some("reg.example:5000"), "reg.example:5000"),
            (Some("https://reg.example/v2/"), "reg.example"),
        ] {
            assert_eq!(host(server), wanted, "{server:?}");
        }
    }
}
