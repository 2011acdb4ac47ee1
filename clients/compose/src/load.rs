//! Reads the files of a stack and those that they name: `.env`, `include`, `extends`, `env_file`.

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    path::{Path, PathBuf},
    rc::Rc,
};

use weft_docker_types::values::env_file::check_visible;

use crate::{
    STANDALONE,
    budget::Budget,
    dotenv::{self, Syntax},
    keys, meaning,
    merge::{merge, remove_reset},
    node::{Diagnostic, Node, Result},
    print, references,
    schema::{Checker, Shape},
    variables::{Interpolator, Variables, look_up},
    yaml,
};

/// Maximum length of a chain of `include` or `extends`.
const CHAIN_MAX: usize = 16;

/// The files to read, and their surroundings.
pub struct Options<'a> {
    /// Later files override earlier ones. Relative paths in them start at the first one.
    pub files: &'a [PathBuf],
    /// Files with variables; by default `.env` beside the first file.
    pub env_files: &'a [PathBuf],
    /// Active profiles; by default those of `COMPOSE_PROFILES`.
    pub profiles: &'a [String],
    pub skip_interpolation: bool,
    pub environment: &'a BTreeMap<String, String>,
    pub current_dir: &'a Path,
    pub read: &'a dyn Fn(&Path) -> io::Result<String>,
}

/// The merged files of a stack.
pub struct Project {
    pub root: Node,
    /// The environment, and the variables of the files.
    pub variables: BTreeMap<String, String>,
    /// Whether it was read by [`load_compose`].
    pub is_compose: bool,
    /// The services that their profiles leave out, by their keys.
    pub inactive: BTreeMap<String, Node>,
    interpolated: bool,
    /// An `include` comes after those that it contains.
    includes: Vec<Include>,
}

/// The variables that an `include` adds, and the files that see them.
struct Include {
    files: BTreeSet<PathBuf>,
    variables: Variables,
}

impl Project {
    /// Returns the value of a variable in the file that `place` comes from.
    pub fn variable(&self, name: &str, place: &Node) -> Option<&str> {
        let file = place.diagnostic("").file;
        let included = || {
            self.includes
                .iter()
                .rev()
                .filter(|include| include.files.contains(Path::new(&*file)))
                .find_map(|include| include.variables.get(name))
        };
        self.variables.get(name).or_else(included).map(String::as_str)
    }

    /// Reads a file that needs no variables and no other files.
    pub fn from_text(name: &str, text: &str, warnings: &mut Vec<Diagnostic>) -> Result<Self> {
        let options = Options {
            files: &[name.into()],
            env_files: &[],
            profiles: &[],
            skip_interpolation: false,
            environment: &Variables::new(),
            current_dir: Path::new("/"),
            read: &|path| match path == Path::new(name) {
                true => Ok(text.to_owned()),
                false => Err(io::ErrorKind::NotFound.into()),
            },
        };
        load(&options, warnings)
    }

    pub fn set_name(&mut self, name: &str) {
        self.root.insert("name", self.root.with_text(name));
    }

    /// Leaves the line numbers out of later messages, for a text that the user cannot open.
    pub fn forget_lines(&mut self) {
        self.root.forget_lines();
    }

    /// Returns a stack file with the same meaning.
    pub fn to_yaml(&self) -> String {
        let mut root = self.root.clone();
        if self.interpolated {
            print::escape_variables(&mut root);
        }
        print::yaml(&root)
    }
}

/// Reads, checks and merges stack files. Warnings are also added if there is an error, which they
/// may explain.
pub fn load(options: &Options<'_>, warnings: &mut Vec<Diagnostic>) -> Result<Project> {
    load_project(options, None, &[], warnings)
}

/// Like [`load`], with the meaning of `docker compose`. Relative paths start at `directory`. The
/// profiles of the `named` services are active.
pub fn load_compose(
    options: &Options<'_>,
    directory: &Path,
    named: &[String],
    warnings: &mut Vec<Diagnostic>,
) -> Result<Project> {
    load_project(options, Some(directory), named, warnings)
}

/// Returns the environment, and the variables of the files of a project in `directory`.
pub fn variables(options: &Options<'_>, directory: &Path) -> Result<Variables> {
    let warnings = &mut Vec::new();
    let mut loader = Loader { compose: Some(directory), ..Loader::new(options, warnings) };
    Ok(loader.surroundings()?.1)
}

fn load_project(
    options: &Options<'_>,
    compose: Option<&Path>,
    named: &[String],
    warnings: &mut Vec<Diagnostic>,
) -> Result<Project> {
    let mut loader = Loader { compose, named, ..Loader::new(options, warnings) };
    let (directory, variables) = loader.surroundings()?;
    let scope = Scope { directory: &directory, variables: &[&variables], depth: 0 };
    let mut root = loader.project(options.files, scope)?;
    let Loader { inactive, includes, .. } = loader;
    if !options.skip_interpolation {
        match compose {
            Some(_) => meaning::rewrite(&mut root, warnings)?,
            None => meaning::warn_of_steps(&root, warnings),
        }
        references::check(&mut root, warnings)?;
    }
    Ok(Project {
        root,
        inactive,
        includes,
        variables,
        is_compose: compose.is_some(),
        interpolated: !options.skip_interpolation,
    })
}

/// Reads and checks the first file, which is not a stack file but has the keys of `shape`.
pub fn load_as(
    options: &Options<'_>,
    shape: &Shape,
    warnings: &mut Vec<Diagnostic>,
) -> Result<Node> {
    let mut loader = Loader::new(options, warnings);
    let (directory, variables) = loader.surroundings()?;
    let scope = Scope { directory: &directory, variables: &[&variables], depth: 0 };
    let path = options.files.first().map_or(Path::new(""), PathBuf::as_path);
    let mut root = loader.file_as(path, shape, scope)?;
    remove_reset(&mut root);
    Ok(root)
}

fn directory_of(files: &[PathBuf]) -> &Path {
    files.first().and_then(|file| file.parent()).unwrap_or(Path::new(""))
}

/// The meaning of relative paths and variables in a file.
#[derive(Clone, Copy)]
struct Scope<'a> {
    directory: &'a Path,
    /// The first set that has a name decides.
    variables: &'a [&'a Variables],
    /// Number of `include` and `extends` that led here.
    depth: usize,
}

impl Scope<'_> {
    fn follow(self, reference: &Node) -> Result<Self> {
        if self.depth == CHAIN_MAX {
            let message = format!("refers to itself, or is nested more than {CHAIN_MAX} deep");
            return Err(reference.diagnostic(message));
        }
        Ok(Self { depth: self.depth + 1, ..self })
    }
}

/// Moves an error about a whole file to the place that names the file.
fn named_by(reference: &Node) -> impl Fn(Diagnostic) -> Diagnostic {
    |error| if error.line == 0 { reference.diagnostic(error) } else { error }
}

/// The services of the files that `extends` has named so far.
type Extended = BTreeMap<PathBuf, Rc<Node>>;

struct Loader<'a> {
    inactive: BTreeMap<String, Node>,
    includes: Vec<Include>,
    /// The stack files that have been read so far.
    files: Vec<PathBuf>,
    options: &'a Options<'a>,
    warnings: &'a mut Vec<Diagnostic>,
    budget: Budget,
    /// The directory of a project of Compose.
    compose: Option<&'a Path>,
    /// Services whose profiles are active.
    named: &'a [String],
}

impl<'a> Loader<'a> {
    fn new(options: &'a Options<'a>, warnings: &'a mut Vec<Diagnostic>) -> Self {
        Self {
            inactive: BTreeMap::new(),
            includes: Vec::new(),
            files: Vec::new(),
            options,
            warnings,
            budget: Budget::default(),
            compose: None,
            named: &[],
        }
    }

    /// Returns the directory of the first file, and the variables.
    fn surroundings(&mut self) -> Result<(PathBuf, Variables)> {
        let options = self.options;
        let directory =
            options.current_dir.join(self.compose.unwrap_or(directory_of(options.files)));
        let mut variables =
            self.variables(&[options.environment], options.env_files, &directory)?;
        variables.extend(options.environment.clone());
        Ok((directory, variables))
    }

    /// Reads a file; one that is missing and not required counts as empty.
    fn read(&mut self, path: &Path, required: bool) -> Result<String> {
        use io::ErrorKind::{IsADirectory, NotFound};
        let text = match (self.options.read)(path) {
            Ok(text) => self.budget.charge_bytes(text.len()).map(|()| text),
            // `.env` is also a common name for a virtual environment of Python.
            Err(error) if !required && matches!(error.kind(), NotFound | IsADirectory) => {
                Ok(String::new())
            }
            Err(error) => Err(error.to_string()),
        };
        text.map_err(|message| Diagnostic::new(&path.to_string_lossy(), 0, message))
    }

    fn interpolate(
        &mut self,
        node: &mut Node,
        variables: &[&Variables],
        in_env_file: bool,
    ) -> Result<()> {
        let (warnings, budget) = (&mut *self.warnings, &mut self.budget);
        Interpolator { variables, warnings, budget, in_env_file }.apply(node)
    }

    fn variables(
        &mut self,
        outer: &[&Variables],
        files: &[PathBuf],
        dir: &Path,
    ) -> Result<Variables> {
        let (default, required) = ([dir.join(".env")], !files.is_empty());
        let mut own = Variables::new();
        for path in if required { files } else { &default } {
            let (file, text) = (path.to_string_lossy(), self.read(path, required)?);
            for (name, mut node) in dotenv::parse(&file, &text, Syntax::Compose, &mut self.budget)?
            {
                self.interpolate(&mut node, &[outer, &[&own]].concat(), true)?;
                own.extend((!node.is_null()).then(|| (name, node.text().to_owned())));
            }
        }
        Ok(own)
    }

    fn project(&mut self, files: &[PathBuf], scope: Scope<'_>) -> Result<Node> {
        let (mut root, mut extended) = (Node::default(), Extended::new());
        for path in files {
            let mut file = self.file(path, scope)?;
            let mut services = file.remove("services").unwrap_or_default();
            let siblings = services.clone();
            for service in services.children_mut() {
                self.extend(service, &siblings, scope, &mut extended)?;
            }
            if !services.is_null() {
                file.insert("services", services);
            }
            for include in file.remove("include").unwrap_or_default().items() {
                let included = self.include(include, scope).map_err(named_by(include))?;
                merge(&mut root, included, "", &mut self.budget)?;
            }
            merge(&mut root, file, "", &mut self.budget)?;
        }
        remove_reset(&mut root);
        if let Some(services) = root.get_mut("services").and_then(Node::map_mut)
            && !self.options.skip_interpolation
        {
            let profiles = match self.options.profiles {
                [] => look_up(scope.variables, "COMPOSE_PROFILES").cloned().unwrap_or_default(),
                given => given.join(","),
            };
            let mut active: BTreeSet<_> = profiles.split(',').map(str::trim).collect();
            let named = self.named.iter().filter_map(|key| services.get(key)?.get("profiles"));
            let implied = Vec::from_iter(named.flat_map(Node::texts));
            active.extend(implied.iter().map(String::as_str));
            services.retain(|key, service| {
                let is_active = self.take_profiles(service, &active);
                if !is_active {
                    self.inactive.insert(key.clone(), std::mem::take(service));
                }
                is_active
            });
            services.values_mut().try_for_each(|service| self.environment(service, scope))?;
        }
        Ok(root)
    }

    /// Reads one file into the long form.
    fn file(&mut self, path: &Path, scope: Scope<'_>) -> Result<Node> {
        self.files.push(path.to_owned());
        self.file_as(path, &keys::FILE, scope)
    }

    fn file_as(&mut self, path: &Path, shape: &Shape, scope: Scope<'_>) -> Result<Node> {
        let text = self.read(path, true)?;
        let mut root = yaml::parse(&path.to_string_lossy(), &text, &mut self.budget)?;
        if let Some(map) = root.map_mut() {
            map.retain(|key, _| !key.starts_with("x-") || key == STANDALONE);
        }
        let has_variables = self.options.skip_interpolation;
        if !has_variables {
            self.interpolate(&mut root, scope.variables, false)?;
        }
        let home = look_up(scope.variables, "HOME").map(String::as_str);
        let (warnings, budget) = (&mut *self.warnings, &mut self.budget);
        Checker {
            directory: scope.directory,
            home,
            has_variables,
            is_compose: self.compose.is_some(),
            warnings,
            budget,
        }
        .check(&mut root, shape)?;
        Ok(root)
    }

    fn include(&mut self, include: &Node, scope: Scope<'_>) -> Result<Node> {
        let paths = |list: &[Node]| list.iter().map(|path| path.text().into()).collect::<Vec<_>>();
        let files = paths(include.require("path")?.items());
        let directory = include.get("project_directory").map(|path| Path::new(path.text()));
        let directory = directory.unwrap_or(directory_of(&files));
        let env_files = paths(include.items_of("env_file"));
        let own = self.variables(scope.variables, &env_files, directory)?;
        let variables = &[scope.variables, &[&own]].concat();
        let scope = Scope { directory, variables, ..scope.follow(include)? };
        let first = self.files.len();
        let mut root = self.project(&files, scope)?;
        let files = self.files[first..].iter().cloned().collect();
        self.includes.push(Include { files, variables: own });
        root.remove("name");
        Ok(root)
    }

    /// Merges a service into the one that it extends.
    fn extend(
        &mut self,
        service: &mut Node,
        siblings: &Node,
        scope: Scope<'_>,
        extended: &mut Extended,
    ) -> Result<()> {
        let Some(extends) = service.remove("extends") else { return Ok(()) };
        let mut scope = scope.follow(&extends)?;
        let mut elsewhere = None;
        if let Some(path) = extends.get("file").map(|file| Path::new(file.text())) {
            scope.directory = path.parent().unwrap_or(path);
            if !extended.contains_key(path) {
                let mut file = self.file(path, scope).map_err(named_by(&extends))?;
                extended.insert(path.into(), Rc::new(file.remove("services").unwrap_or_default()));
            }
            elsewhere = extended.get(path).cloned();
        }
        let siblings = elsewhere.as_deref().unwrap_or(siblings);
        let name = extends.require("service")?;
        let missing = || name.diagnostic(format!("no such service: {}", name.text()));
        let mut base = siblings.get(name.text()).ok_or_else(missing)?.clone();
        self.budget.charge(&base)?;
        self.extend(&mut base, siblings, scope, extended)?;
        merge(&mut base, service.clone(), "", &mut self.budget)?;
        service.value = base.value;
        Ok(())
    }

    /// Removes the profiles of a service, and returns whether it is active.
    fn take_profiles(&mut self, service: &mut Node, active: &BTreeSet<&str>) -> bool {
        let names = service.remove("profiles").unwrap_or_default().texts();
        let is_active = active.contains("*") || names.iter().any(|name| active.contains(&**name));
        let Some(first) = names.first().filter(|_| !is_active) else { return true };
        if self.compose.is_none() {
            self.warnings.push(service.ignored(format!("deployed only with --profile {first}")));
        }
        false
    }

    /// Moves the variables of `env_file` to `environment`, and fills in those without a value.
    fn environment(&mut self, service: &mut Node, scope: Scope<'_>) -> Result<()> {
        let (mut all, mut earlier) = (service.with(Default::default()), Variables::new());
        for file in service.remove("env_file").unwrap_or_default().items() {
            self.env_file(file, &mut all, &mut earlier, scope)?;
        }
        if let Some(given) = service.remove("environment") {
            merge(&mut all, given, "", &mut self.budget)?;
        }
        for (name, node) in all.entries() {
            check_visible(name).map_err(|why| node.diagnostic(why))?;
        }
        let Some(map) = all.map_mut() else { return Ok(()) };
        for (name, node) in map.iter_mut().filter(|(_, node)| node.text().is_empty()) {
            // `docker stack` also fills in empty values, but does not know `.env`.
            let value = match node.is_null() {
                true => look_up(scope.variables, name),
                false => self.options.environment.get(name).filter(|_| self.compose.is_none()),
            };
            if let Some(value) = value {
                self.budget.charge_for(node, value.len())?;
                *node = node.with_text(value);
            }
        }
        service.insert("environment", all);
        Ok(())
    }

    /// Adds the variables of a file to `all`, and their texts to `earlier`.
    fn env_file(
        &mut self,
        file: &Node,
        all: &mut Node,
        earlier: &mut Variables,
        scope: Scope<'_>,
    ) -> Result<()> {
        let path = file.require("path")?.text();
        let required = file.get("required").is_none_or(Node::is_true);
        let text = self.read(Path::new(path), required).map_err(named_by(file))?;
        let syntax = if file.text_of("format") == "raw" { Syntax::Raw } else { Syntax::Compose };
        for (name, mut node) in dotenv::parse(path, &text, syntax, &mut self.budget)? {
            if syntax == Syntax::Compose {
                self.interpolate(&mut node, &[scope.variables, &[&*earlier]].concat(), true)?;
            } else if let Some(part) = dotenv::surprise(node.text()) {
                let advice = "`env_file: [{path: FILE}]` reads it as Compose does";
                self.warnings.push(node.diagnostic(format!("the value includes {part}; {advice}")));
            }
            earlier.insert(name.clone(), node.text().to_owned());
            all.insert(&name, node);
        }
        Ok(())
    }
}
