//! Reads the stack files of a command. Needs no daemon.

use std::{io, path::Path};

use weft_client::text_file;
use weft_compose::{Diagnostic, Options, Project, STANDALONE};

use crate::{
    args::stack::{StackConfigArgs, StackDeployArgs, StackFiles, stack_name},
    commands::{Context, notices::warn},
    error::{CliError, Result},
    stack_file::{Converter, Deployment, Purpose},
};

pub fn config(args: &StackConfigArgs, context: &mut Context<'_>) -> Result {
    let text = with_warnings(context, |warnings| {
        let project = &load(&args.files, args.skip_interpolation, warnings)?;
        if !args.skip_interpolation {
            let stack = (!project.root.flag(STANDALONE)).then_some("STACK");
            let deployment = &mut Deployment::default();
            Converter { project, stack, purpose: Purpose::Check, deployment, warnings }
                .convert()?;
        }
        Ok(project.to_yaml())
    })?;
    Ok(context.out.write_all(text.as_bytes())?)
}

pub(super) fn deployment(args: &StackDeployArgs, context: &mut Context<'_>) -> Result<Deployment> {
    with_warnings(context, |warnings| read_deployment(args, warnings))
}

/// Reads and checks the files of a deployment.
pub fn read_deployment(
    args: &StackDeployArgs,
    warnings: &mut Vec<Diagnostic>,
) -> Result<Deployment> {
    let mut all = Deployment::default();
    let project = &load(&args.files, false, warnings)?;
    let name = name(args, project)?;
    all.request.prune = name.clone().filter(|_| args.prune).unwrap_or_default();
    let (stack, deployment) = (name.as_deref(), &mut all);
    let purpose = if args.build { Purpose::Build } else { Purpose::Deploy };
    Converter { project, stack, purpose, deployment, warnings }.convert()?;
    let request = &all.request;
    if request.services.is_empty() && request.networks.is_empty() && request.secrets.is_empty() {
        let hint = "add `services`, or remove the stack: weft stack rm NAME";
        return Err(project.root.diagnostic("there is nothing to deploy").hint(hint).into());
    }
    Ok(all)
}

fn name(args: &StackDeployArgs, project: &Project) -> Result<Option<String>> {
    match (project.root.get(STANDALONE).filter(|key| key.is_true()), &args.stack) {
        (Some(_), None) if !args.prune => Ok(None),
        (Some(key), _) => {
            let error = key.diagnostic("the objects of this file belong to no stack");
            Err(error.hint("deploy it without a name and without --prune").into())
        }
        (None, Some(name)) => Ok(Some(name.clone())),
        (None, None) => match project.root.parse_key("name", stack_name)? {
            None => Err(CliError::usage("STACK", "missing, and the file has no `name`")),
            name => Ok(name),
        },
    }
}

/// Prints the warnings of `work`, also if it fails.
pub fn with_warnings<T>(
    context: &mut Context<'_>,
    work: impl FnOnce(&mut Vec<Diagnostic>) -> Result<T>,
) -> Result<T> {
    let mut warnings = Vec::new();
    let result = work(&mut warnings);
    warnings.sort();
    warnings.dedup();
    warnings.iter().try_for_each(|warning| warn(&warning.to_string(), context))?;
    result
}

fn load(
    files: &StackFiles,
    skip_interpolation: bool,
    warnings: &mut Vec<Diagnostic>,
) -> Result<Project> {
    with_options(files, |options| {
        Ok(weft_compose::load(&Options { skip_interpolation, ..*options }, warnings)?)
    })
}

/// Runs `work` with the files, the environment and the directory of this process.
pub fn with_options<T>(
    files: &StackFiles,
    work: impl FnOnce(&Options<'_>) -> Result<T>,
) -> Result<T> {
    let environment = std::env::vars_os()
        .filter_map(|(name, value)| name.into_string().ok().zip(value.into_string().ok()));
    let current_dir =
        std::env::current_dir().map_err(|source| CliError::io("current directory", source))?;
    let options = Options {
        files: &files.compose_file,
        env_files: &files.env_file,
        profiles: &files.profile,
        skip_interpolation: false,
        environment: &environment.collect(),
        current_dir: &current_dir,
        read: &|path| match path == Path::new("-") {
            true => text_file::read_from(io::stdin()),
            false => text_file::read(path),
        },
    };
    work(&options)
}
