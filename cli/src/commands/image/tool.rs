//! Runs the Docker, Podman or Buildah of the caller's machine.

use std::{
    fs::{self, File},
    io::{self, Seek as _, Write as _},
    process::Stdio,
};

use tokio::process::Command;
use weft_docker_types::text::escape::one_line;

use crate::{args::image::Tool, stack_file::Build};

/// Returns a file without a name, for an archive. `/tmp` is often in memory.
pub fn scratch() -> io::Result<File> {
    match std::env::var_os("TMPDIR") {
        Some(_) => tempfile::tempfile(),
        None => tempfile::tempfile_in("/var/tmp").or_else(|_| tempfile::tempfile()),
    }
}

impl Tool {
    pub const ALL: [Self; 3] = [Self::Docker, Self::Podman, Self::Buildah];

    pub fn name(self) -> &'static str {
        match self {
            Self::Docker => "docker",
            Self::Podman => "podman",
            Self::Buildah => "buildah",
        }
    }

    /// Fails if the program is missing, or if its daemon does not answer.
    pub async fn check(self) -> io::Result<()> {
        self.run(self.command().arg("version")).await.map(drop)
    }

    /// Returns the ID of an image. A name without a tag would save all its tags.
    pub async fn find(self, image: &str) -> io::Result<String> {
        let id = if self == Self::Buildah { "{{.FromImageID}}" } else { "{{.Id}}" };
        self.run(self.command().args(["inspect", "--type=image", "--format", id, image])).await
    }

    pub async fn save(self, id: &str) -> io::Result<File> {
        let (archive, mut command) = (scratch()?, self.command());
        // Docker's containerd store needs the algorithm, and the others print IDs without it.
        let id = if self == Self::Docker { id } else { id.trim_start_matches("sha256:") };
        match self {
            Self::Docker => command.args(["save", id]),
            Self::Podman => command.args(["save", "--quiet", id]),
            Self::Buildah => command.args(["push", "--quiet", id, "docker-archive:/dev/stdout"]),
        };
        self.run(command.stdout(archive.try_clone()?)).await.map(|_| archive)
    }

    /// Returns the ID of the new image. The output goes to standard error.
    pub async fn build(
        self,
        build: &Build,
        platform: Option<&str>,
        quiet: bool,
    ) -> io::Result<String> {
        let (dir, mut command) = (tempfile::tempdir()?, self.command());
        let id = dir.path().join("id");
        command.args(["build", "--tag", &build.image, "--iidfile"]).arg(&id);
        if self != Self::Docker {
            // The OCI format has no HEALTHCHECK, and Buildah would merge all steps into one layer.
            command.args(["--format=docker", "--layers"]);
        }
        if let Some(text) = &build.inline {
            let mut file = tempfile::tempfile()?;
            file.write_all(text.as_bytes())?;
            file.rewind()?;
            command.arg("--file=-").stdin(file);
        }
        command.args(platform.map(|platform| format!("--platform={platform}")));
        if quiet {
            command.arg("--quiet");
        } else {
            command.stdout(io::stderr());
        }
        command.args(&build.flags).envs(&build.environment).arg(&build.context);
        self.run(command.stderr(Stdio::inherit())).await?;
        Ok(fs::read_to_string(id)?.trim().to_owned())
    }

    fn command(self) -> Command {
        let mut command = Command::new(self.name());
        command
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .kill_on_drop(true);
        command
    }

    async fn run(self, command: &mut Command) -> io::Result<String> {
        let why = match command.spawn() {
            Ok(child) => {
                let output = child.wait_with_output().await?;
                if output.status.success() {
                    return Ok(String::from_utf8_lossy(&output.stdout).trim().to_owned());
                }
                let said = String::from_utf8_lossy(&output.stderr);
                said.trim().lines().last().map_or_else(|| output.status.to_string(), str::to_owned)
            }
            Err(error) if error.kind() == io::ErrorKind::NotFound => "not installed".to_owned(),
            Err(error) => error.to_string(),
        };
        Err(io::Error::other(format!("{}: {}", self.name(), one_line(&why))))
    }
}
