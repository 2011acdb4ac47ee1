//! Finds the files and the name of a project as Compose does.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::{Component, Path, PathBuf},
    sync::OnceLock,
};

use weft_compose::{Diagnostic, Options, load_compose, variables};

use crate::{
    args::{
        compose::ProjectFlags,
        stack::{StackFiles, stack_name},
    },
    commands::stack::files::with_options,
    error::{CliError, Result},
    stack_file::{Converter, Deployment, Purpose, compose_name},
};

const FILES: [&str; 4] =
    ["compose.yaml", "compose.yml", "docker-compose.yml", "docker-compose.yaml"];
const OVERRIDES: [&str; 4] = [
    "compose.override.yml",
    "compose.override.yaml",
    "docker-compose.override.yml",
    "docker-compose.override.yaml",
];
const NAME: &str = "COMPOSE_PROJECT_NAME";

pub(super) struct Project {
    pub name: String,
    /// Whether a flag, a variable or the file gives the name, and not the folder.
    pub is_named: bool,
    /// An absolute path.
    pub directory: PathBuf,
    pub file: weft_compose::Project,
}

impl Project {
    /// The services of the deployment have the order of those in the file.
    pub(super) fn convert(
        &self,
        purpose: Purpose,
        warnings: &mut Vec<Diagnostic>,
    ) -> Result<Deployment> {
        let (mut all, project, stack) = (Deployment::default(), &self.file, Some(&*self.name));
        Converter { project, stack, purpose, deployment: &mut all, warnings }.convert()?;
        Ok(all)
    }

    /// Gives the mount of a volume the name and the settings that the files declare for it.
    pub(super) fn apply_definition(&self, mount: &mut weft_proto::v1::Mount) -> Result {
        let mut converter = Converter {
            project: &self.file,
            stack: Some(&self.name),
            purpose: Purpose::Check,
            deployment: &mut Deployment::default(),
            warnings: &mut Vec::new(),
        };
        Ok(converter.apply_definition(mount)?)
    }

    /// Returns the names in the cluster of the services whose profiles are active.
    pub(super) fn active(&self) -> BTreeSet<String> {
        self.file
            .root
            .entries_of("services")
            .map(|(key, _)| compose_name(&self.name, key))
            .collect()
    }

    pub(super) fn inactive(&self) -> BTreeSet<String> {
        self.file.inactive.keys().map(|key| compose_name(&self.name, key)).collect()
    }

    /// Returns the names of the declared volumes that are not external, by their keys.
    pub(super) fn own_volumes(&self) -> BTreeMap<&str, String> {
        let own =
            self.file.root.entries_of("volumes").filter(|(_, volume)| !volume.flag("external"));
        own.map(|(key, volume)| match volume.text_of("name") {
            "" => (key, format!("{}_{key}", self.name)),
            name => (key, name.to_owned()),
        })
        .collect()
    }
}

/// The files and the name that a command line refers to.
pub(super) struct Source {
    pub flags: ProjectFlags,
    /// Whether the target of a symbolic link names the project.
    pub follows_links: bool,
    pub skip_interpolation: bool,
    /// The file `-`, which can be read only once.
    input: OnceLock<String>,
}

impl Source {
    pub(super) fn new(flags: ProjectFlags) -> Self {
        Self { flags, follows_links: false, skip_interpolation: false, input: OnceLock::new() }
    }

    /// Returns the name that is known without the files.
    pub(super) fn given_name(&self) -> Option<String> {
        self.flags.project_name.clone().or(std::env::var(NAME).ok()).filter(|name| !name.is_empty())
    }

    /// Returns the name of the project, and reads the files only if that is not given.
    pub(super) fn name(&self) -> Result<String> {
        match self.given_name() {
            Some(name) => Ok(name),
            None => Ok(self.load(&[], &mut Vec::new())?.name),
        }
    }

    /// Returns whether a variable of the project is true.
    pub(super) fn is_set(&self, variable: &str) -> bool {
        self.load(&[], &mut Vec::new()).is_ok_and(|project| {
            project
                .file
                .variables
                .get(variable)
                .is_some_and(|text| weft_docker_types::values::boolean(text) == Ok(true))
        })
    }

    /// Reads the project, with the profiles of the `named` services.
    pub(super) fn load(&self, named: &[String], warnings: &mut Vec<Diagnostic>) -> Result<Project> {
        let Self { flags, input, .. } = self;
        let given = StackFiles {
            compose_file: Vec::new(),
            env_file: env_files(flags),
            profile: flags.profile.clone(),
        };
        with_options(&given, |options| {
            let start = flags.project_directory.as_deref().unwrap_or(Path::new(""));
            let listed = match &flags.file[..] {
                [] => listed_in_variable(options, start)?,
                given => given.to_vec(),
            };
            let typed = flags
                .project_directory
                .as_deref()
                .or(listed.first().and_then(|file| file.parent()))
                .unwrap_or(start);
            let files = if listed.is_empty() { find(options, start)? } else { listed.clone() };
            let directory =
                flags.project_directory.as_deref().or(files.first().and_then(|it| it.parent()));
            let directory = options.current_dir.join(directory.unwrap_or(start));
            let directory = directory
                .canonicalize()
                .map_err(|error| CliError::io(directory.display(), error))?;
            // The files are read again if they have a name, which is also a variable.
            let read = &|path: &Path| match (path == Path::new("-"), input.get()) {
                (true, Some(text)) => Ok(String::clone(text)),
                (true, None) => (options.read)(path).map(|text| input.get_or_init(|| text).clone()),
                (false, _) => (options.read)(path),
            };
            let mut load = |name: &str| {
                let environment = &BTreeMap::from_iter(
                    options.environment.clone().into_iter().chain([(NAME.into(), name.into())]),
                );
                warnings.clear();
                load_compose(
                    &Options {
                        files: &files,
                        environment,
                        read,
                        skip_interpolation: self.skip_interpolation,
                        ..*options
                    },
                    &directory,
                    named,
                    warnings,
                )
            };
            let chosen = flags
                .project_name
                .clone()
                .or(variables(options, &directory)?.remove(NAME))
                .filter(|it| !it.is_empty());
            let mut name = chosen.clone().unwrap_or_else(|| {
                let link = path_as_typed(&directory, typed, options.current_dir)
                    .filter(|_| !self.follows_links);
                normal(
                    &link
                        .as_ref()
                        .unwrap_or(&directory)
                        .file_name()
                        .unwrap_or_default()
                        .to_string_lossy(),
                )
            });
            let mut file = load(&name)?;
            if chosen.is_none() && !file.root.text_of("name").is_empty() {
                name = normal(file.root.text_of("name"));
                file = load(&name)?;
            }
            stack_name(&name).map_err(|why| {
                CliError::refused(format!("project name {name:?}"), why)
                    .or_hint("choose one with -p NAME")
            })?;
            let is_named = chosen.is_some() || !file.root.text_of("name").is_empty();
            file.set_name(&name);
            Ok(Project { name, is_named, directory, file })
        })
    }
}

/// Returns the path by which the user has reached `directory`, which is `typed` or lies above it.
fn path_as_typed(directory: &Path, typed: &Path, current: &Path) -> Option<PathBuf> {
    let leads_to =
        |path: &Path, target: &Path| path.canonicalize().is_ok_and(|real| real == target);
    let of_shell = std::env::var_os("PWD")
        .map(PathBuf::from)
        .filter(|path| path.is_absolute() && leads_to(path, current));
    let mut path = PathBuf::new();
    for part in of_shell.as_deref().unwrap_or(current).join(typed).components() {
        match part {
            Component::ParentDir => drop(path.pop()),
            other => path.push(other),
        }
    }
    path.ancestors().find(|path| leads_to(path, directory)).map(Path::to_owned)
}

fn env_files(flags: &ProjectFlags) -> Vec<PathBuf> {
    if !flags.env_file.is_empty() {
        return flags.env_file.clone();
    }
    let list = std::env::var("COMPOSE_ENV_FILES").unwrap_or_default();
    list.split(',').filter(|file| !file.is_empty()).map(PathBuf::from).collect()
}

fn listed_in_variable(options: &Options<'_>, start: &Path) -> Result<Vec<PathBuf>> {
    let variables = variables(options, start)?;
    let value = |name| variables.get(name).map(String::as_str).filter(|it| !it.is_empty());
    let separator = value("COMPOSE_PATH_SEPARATOR").unwrap_or(":");
    Ok(value("COMPOSE_FILE")
        .into_iter()
        .flat_map(|list| list.split(separator))
        .map(PathBuf::from)
        .collect())
}

fn find(options: &Options<'_>, start: &Path) -> Result<Vec<PathBuf>> {
    let found = options.current_dir.join(start).ancestors().find_map(|directory| {
        let directory = directory.strip_prefix(options.current_dir).unwrap_or(directory);
        let first = |names: [&str; 4]| {
            names.into_iter().map(|it| directory.join(it)).find(|it| it.is_file())
        };
        Some([first(FILES)?].into_iter().chain(first(OVERRIDES)).collect())
    });
    let why = "no compose.yaml or docker-compose.yml in this directory or above";
    found.ok_or_else(|| CliError::refused("compose", why).or_hint("name the file with -f FILE"))
}

fn normal(name: &str) -> String {
    let kept =
        name.to_lowercase().replace(|c: char| !c.is_ascii_alphanumeric() && !"_-".contains(c), "");
    kept.trim_start_matches(['_', '-']).to_owned()
}
