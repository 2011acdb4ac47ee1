//! Commands for the writable layers of containers, and `weft system df`.

use std::path::PathBuf;

use clap::{ArgAction, Args, Subcommand};

#[derive(Debug, Subcommand)]
pub enum LayerVerb {
    /// Create an image from a container's changes
    Commit(CommitArgs),
    /// List the files that a container has added, changed or deleted
    Diff { container: String },
    /// Export a container's file system as a tar archive
    Export {
        /// Write to a file instead of STDOUT
        #[arg(short, long, value_name = "FILE")]
        output: Option<PathBuf>,
        container: String,
    },
}

#[derive(Debug, Args)]
pub struct CommitArgs {
    /// Author of the image
    #[arg(short, long)]
    pub author: Option<String>,
    /// Apply a Dockerfile instruction to the image, such as "ENV DEBUG=1"
    #[arg(short, long, value_name = "INSTRUCTION")]
    pub change: Vec<String>,
    /// Comment in the image's history
    #[arg(short, long)]
    pub message: Option<String>,
    /// Pause the container while its files are read
    #[arg(short, long, action = ArgAction::Set, default_value_t = true)]
    pub pause: bool,
    /// The same as --pause=false
    #[arg(long)]
    pub no_pause: bool,
    pub container: String,
    #[arg(value_name = "REPOSITORY[:TAG]")]
    pub name: Option<String>,
}

#[derive(Debug, Args)]
pub struct DiskUsageArgs {
    /// List each image, container and volume
    #[arg(short, long)]
    pub verbose: bool,
    /// Format output as json, "table TEMPLATE" or with a Go template
    #[arg(long, value_name = "FORMAT")]
    pub format: Option<String>,
}
