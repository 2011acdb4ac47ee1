//! `weft plugin ...`

use clap::{Args, Subcommand};

use super::ListArgs;

#[derive(Debug, Subcommand)]
pub enum ManagedPluginCommand {
    /// Install a plugin from a registry, and enable it
    Install(InstallArgs),
    /// List plugins
    #[command(visible_alias = "list")]
    Ls(ListArgs),
    /// Display detailed information on one or more plugins
    Inspect(InspectArgs),
    /// Change the settings of a disabled plugin
    Set(SetArgs),
    /// Start a plugin, and keep it running
    Enable(EnableArgs),
    /// Stop a plugin
    Disable(DisableArgs),
    /// Replace a disabled plugin by another version
    Upgrade(UpgradeArgs),
    /// Remove one or more plugins
    #[command(visible_alias = "remove")]
    Rm(RmArgs),
}

#[derive(Debug, Args)]
pub struct InstallArgs {
    /// Local name for the plugin
    #[arg(long, value_name = "NAME")]
    pub alias: Option<String>,
    /// Do not enable the plugin
    #[arg(long)]
    pub disable: bool,
    /// Grant all privileges that the plugin asks for
    #[arg(long)]
    pub grant_all_permissions: bool,
    #[arg(value_name = "PLUGIN")]
    pub plugin: String,
    /// Settings, as for weft plugin set
    #[arg(value_name = "KEY=VALUE")]
    pub settings: Vec<String>,
}

#[derive(Debug, Args)]
pub struct InspectArgs {
    #[arg(required = true, value_name = "PLUGIN")]
    pub plugins: Vec<String>,
    /// Format output as json or with a Go template
    #[arg(short, long, value_name = "FORMAT")]
    pub format: Option<String>,
}

#[derive(Debug, Args)]
pub struct SetArgs {
    #[arg(value_name = "PLUGIN")]
    pub plugin: String,
    /// VARIABLE=VALUE, MOUNT.source=PATH, DEVICE.path=PATH or ARGS=WORDS
    #[arg(required = true, value_name = "KEY=VALUE")]
    pub settings: Vec<String>,
}

#[derive(Debug, Args)]
pub struct EnableArgs {
    /// Seconds to wait until the plugin listens
    #[arg(long, default_value_t = 30, value_name = "SECONDS")]
    pub timeout: u32,
    #[arg(value_name = "PLUGIN")]
    pub plugin: String,
}

#[derive(Debug, Args)]
pub struct DisableArgs {
    /// Disable the plugin even if it is in use
    #[arg(short, long)]
    pub force: bool,
    #[arg(value_name = "PLUGIN")]
    pub plugin: String,
}

#[derive(Debug, Args)]
pub struct UpgradeArgs {
    /// Grant all privileges that the plugin asks for
    #[arg(long)]
    pub grant_all_permissions: bool,
    /// Do not ask if the plugin came from another name
    #[arg(long)]
    pub skip_remote_check: bool,
    #[arg(value_name = "PLUGIN")]
    pub plugin: String,
    /// Name in a registry [default: the one that the plugin came from]
    pub remote: Option<String>,
}

#[derive(Debug, Args)]
pub struct RmArgs {
    /// Remove the plugin even if it is enabled or in use
    #[arg(short, long)]
    pub force: bool,
    #[arg(required = true, value_name = "PLUGIN")]
    pub plugins: Vec<String>,
}
