//! Runs the Docker, Podman or Buildah of the caller's machine.

use std::{
    fs::{self, File},
    io::{self, Seek as _, Write as _},
    path::PathBuf,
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

    /// Asks the program what it is. Fails if it is missing, or if its daemon does not answer.
    pub async fn identify(self) -> io::Result<Builder> {
        let named = Builder { program: self, kind: self };
        let version = named.run(named.command().arg("version")).await?;
        if version.contains("+weft.") {
            return Err(io::Error::other("docker is connected to Weft, which builds nothing"));
        }
        // Several distributions install Podman under the name of Docker.
        let client = version.lines().next().unwrap_or_default();
        Ok(if client.contains("Podman") { Builder { kind: Self::Podman, ..named } } else { named })
    }
}

#[derive(Clone, Copy)]
pub struct Builder {
    program: Tool,
    kind: Tool,
}

impl Builder {
    pub fn name(self) -> &'static str {
        self.program.name()
    }

    /// Returns the output of a command of Docker; empty for other programs, and if it fails.
    async fn ask_docker(self, args: &[&str]) -> String {
        match self.kind {
            Tool::Docker => self.run(self.command().args(args)).await.unwrap_or_default(),
            Tool::Podman | Tool::Buildah => String::new(),
        }
    }

    /// Returns the directory for the program's files if it is a snap, which may not use our /tmp.
    async fn snap_directory(self) -> Option<PathBuf> {
        let directory = std::env::home_dir()?.join("snap/docker/common");
        let is_snap = async || {
            self.ask_docker(&["info", "--format={{.DockerRootDir}}"])
                .await
                .starts_with("/var/snap/")
        };
        (directory.is_dir() && is_snap().await).then_some(directory)
    }

    /// Returns the ID of an image. A name without a tag would save all its tags.
    pub async fn find(self, image: &str) -> io::Result<String> {
        let id = if self.kind == Tool::Buildah { "{{.FromImageID}}" } else { "{{.Id}}" };
        self.run(self.command().args(["inspect", "--type=image", "--format", id, image])).await
    }

    pub async fn save(self, id: &str) -> io::Result<File> {
        let (archive, mut command) = (
            self.snap_directory().await.map_or_else(scratch, tempfile::tempfile_in)?,
            self.command(),
        );
        // Docker's containerd store needs the algorithm, and the others print IDs without it.
        let id = if self.kind == Tool::Docker { id } else { id.trim_start_matches("sha256:") };
        match self.kind {
            Tool::Docker => command.args(["save", id]),
            Tool::Podman => command.args(["save", "--quiet", id]),
            Tool::Buildah => command.args(["push", "--quiet", id, "docker-archive:/dev/stdout"]),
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
        let (dir, mut command) = (
            self.snap_directory().await.map_or_else(tempfile::tempdir, tempfile::tempdir_in)?,
            self.command(),
        );
        let id = dir.path().join("id");
        command.args(["build", "--tag", &build.image, "--iidfile"]).arg(&id);
        if self.kind != Tool::Docker {
            // The OCI format has no HEALTHCHECK, and Buildah would merge all steps into one layer.
            command.args(["--format=docker", "--layers"]);
        }
        // A builder of Buildx in a container would keep the image in its cache.
        if self.ask_docker(&["build", "--help"]).await.contains("--load") {
            command.arg("--load");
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
