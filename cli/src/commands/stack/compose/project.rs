//! Finds the files and the name of a project as Compose does.

use std::{
    cell::OnceCell,
    collections::BTreeMap,
    path::{Path, PathBuf},
};

use weft_compose::{Diagnostic, Options, load_compose, variables};

use crate::{
    args::{
        compose::ProjectFlags,
        stack::{StackFiles, stack_name},
    },
    commands::stack::files::with_options,
    error::{CliError, Result},
    stack_file::{Converter, Deployment, Purpose},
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
}

/// Returns the name of the project, and reads the files only if that is not given.
pub(super) fn name(flags: &ProjectFlags) -> Result<String> {
    match flags.project_name.clone().or(std::env::var(NAME).ok()).filter(|it| !it.is_empty()) {
        Some(name) => Ok(name),
        None => Ok(load(flags, &[], &mut Vec::new())?.name),
    }
}

/// Reads a project, with the profiles of the `named` services.
pub(super) fn load(
    flags: &ProjectFlags,
    named: &[String],
    warnings: &mut Vec<Diagnostic>,
) -> Result<Project> {
    let given = StackFiles {
        compose_file: Vec::new(),
        env_file: flags.env_file.clone(),
        profile: flags.profile.clone(),
    };
    with_options(&given, |options| {
        let start = flags.project_directory.as_deref().unwrap_or(Path::new(""));
        let files = match &flags.file[..] {
            [] => find(options, start)?,
            given => given.to_vec(),
        };
        let directory =
            flags.project_directory.as_deref().or(files.first().and_then(|it| it.parent()));
        let directory = options.current_dir.join(directory.unwrap_or(start));
        let directory =
            directory.canonicalize().map_err(|error| CliError::io(directory.display(), error))?;
        // The files are read again if they have a name, which is also a variable.
        let input = OnceCell::new();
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
                &Options { files: &files, environment, read, ..*options },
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
            normal(&directory.file_name().unwrap_or_default().to_string_lossy())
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
        file.set_name(&name);
        Ok(Project { name, directory, file })
    })
}

fn find(options: &Options<'_>, start: &Path) -> Result<Vec<PathBuf>> {
    let variables = variables(options, start)?;
    let value = |name| variables.get(name).map(String::as_str).filter(|it| !it.is_empty());
    if let Some(list) = value("COMPOSE_FILE") {
        return Ok(list
            .split(value("COMPOSE_PATH_SEPARATOR").unwrap_or(":"))
            .map(PathBuf::from)
            .collect());
    }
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
