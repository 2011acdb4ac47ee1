//! `weft secret ...` and `weft config ...`, and the flags that give them to containers.

use std::path::PathBuf;

use clap::{Args, Subcommand};
use weft_docker_types::{text::escape::shown, values};
use weft_proto::v1;

use super::{ListArgs, rollout::WaitArgs};

// `crate::help` describes these commands, with the right noun.
#[derive(Debug, Subcommand)]
pub enum SecretCommand {
    Create(SecretCreateArgs),
    #[command(visible_alias = "list")]
    Ls(ListArgs),
    Inspect(SecretInspectArgs),
    Update(SecretUpdateArgs),
    #[command(visible_alias = "remove")]
    Rm {
        #[arg(required = true, value_name = "NAME")]
        names: Vec<String>,
    },
    Prune {
        /// Do not prompt for confirmation
        #[arg(short, long)]
        force: bool,
    },
}

#[derive(Debug, Args)]
pub struct SecretCreateArgs {
    /// Set metadata
    #[arg(short, long, value_name = "K=V", value_parser = values::label)]
    pub label: Vec<(String, String)>,
    /// Expand the content as a template for each task
    #[arg(long, value_name = "DRIVER", value_parser = ["golang"], ignore_case = true)]
    pub template_driver: Option<String>,
    pub name: String,
    /// File with the content, or - for standard input
    pub file: PathBuf,
}

#[derive(Debug, Args)]
pub struct SecretInspectArgs {
    #[arg(required = true, value_name = "NAME")]
    pub names: Vec<String>,
    /// Format output as json or with a Go template
    #[arg(short, long, value_name = "FORMAT")]
    pub format: Option<String>,
    /// Print the information in a human-friendly format
    #[arg(long, conflicts_with = "format")]
    pub pretty: bool,
}

#[derive(Debug, Args)]
pub struct SecretUpdateArgs {
    /// Add or update a label
    #[arg(long, value_name = "K=V", value_parser = values::label)]
    pub label_add: Vec<(String, String)>,
    /// Remove a label by its key
    #[arg(long, value_name = "K")]
    pub label_rm: Vec<String>,
    #[command(flatten)]
    pub wait: WaitArgs,
    pub name: String,
    /// File with the new content, or - for standard input
    #[arg(required_unless_present_any = ["label_add", "label_rm"])]
    pub file: Option<PathBuf>,
}

/// Secrets and configs of a new service or container.
#[derive(Debug, Clone, Default, Args)]
pub struct SecretFlags {
    /// Provide a secret in /run/secrets: NAME or source=NAME[,target=FILE,uid=N,gid=N,mode=0400]
    #[arg(long, value_parser = reference)]
    pub secret: Vec<v1::SecretReference>,
    /// Provide a config in /: NAME or source=NAME[,target=FILE,uid=N,gid=N,mode=0400]
    #[arg(long, value_parser = reference)]
    pub config: Vec<v1::SecretReference>,
}

/// Changes to the secrets and configs of a service.
#[derive(Debug, Default, PartialEq, Args)]
pub struct SecretChanges {
    /// Add a secret, or replace the one with the same target
    #[arg(long, value_name = "SECRET", value_parser = reference)]
    pub secret_add: Vec<v1::SecretReference>,
    /// Remove a secret
    #[arg(long, value_name = "NAME")]
    pub secret_rm: Vec<String>,
    /// Add a config, or replace the one with the same target
    #[arg(long, value_name = "CONFIG", value_parser = reference)]
    pub config_add: Vec<v1::SecretReference>,
    /// Remove a config
    #[arg(long, value_name = "NAME")]
    pub config_rm: Vec<String>,
}

/// Parses `NAME` or `source=NAME,target=FILE,uid=N,gid=N,mode=OCTAL`.
fn reference(text: &str) -> Result<v1::SecretReference, String> {
    let mut reference = v1::SecretReference::default();
    for (index, field) in values::mount::fields(text)?.iter().enumerate() {
        let bare = if index == 0 { "source" } else { "" };
        let (key, value) = field.split_once('=').unwrap_or((bare, field));
        let id = || value.parse().map_err(|_| format!("{key} must be a number"));
        match key.trim().to_ascii_lowercase().as_str() {
            "source" | "src" => reference.source = value.into(),
            "target" | "dst" | "destination" => reference.target = value.into(),
            "uid" => reference.uid = id()?,
            "gid" => reference.gid = id()?,
            "mode" => {
                let mode = values::mount::mode(value.trim_start_matches("0o"));
                reference.mode = Some(mode.map_err(|_| "mode must be octal, such as 0400")?);
            }
            _ => {
                let field = shown(field);
                return Err(format!("{field}: expected source=, target=, uid=, gid= or mode="));
            }
        }
    }
    if reference.source.is_empty() { Err("source=NAME is required".into()) } else { Ok(reference) }
}
