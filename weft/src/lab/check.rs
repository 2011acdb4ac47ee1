//! Reads a lab file, and checks the flags, stack files and images that it names.

use std::{collections::BTreeMap, ffi::OsString, path::Path};

use weft_cli::{
    args::{
        Cli, Command,
        stack::{StackCommand, StackFiles},
    },
    commands::{
        image::pin::image_of,
        stack::files::{self, with_options, with_warnings},
    },
    error::{CliError, Result},
    parse::{self, ParseError},
    process::block_on,
};
use weft_compose::Node;
use weft_daemon::settings::check_flags;
use weft_lab::{
    Helper,
    file::{self, Images, LabFile, Stack, Unchecked},
};

use super::failed;

pub(super) fn all(path: &Path) -> Result<LabFile> {
    if path != Path::new("-") && !path.exists() {
        let hint = "write one with `nodes: {n1: {}, n2: {}}`, or name another with --file";
        return Err(CliError::refused(path.display().to_string(), "no such file").or_hint(hint));
    }
    let read = |warnings: &mut _| with_options(&files(path), |it| Ok(file::read(it, warnings)?));
    let mut file = block_on(async |context| with_warnings(context, read))?;
    let helper = Helper::own().map_err(failed)?;
    for part in &file.unchecked {
        match part {
            Unchecked::Flags { command, flags } => command_line(command, flags)?,
            Unchecked::Image(place) => stored(&helper, place.text(), place)?,
        }
    }
    file.stacks.iter().try_for_each(|it| stack(&helper, it, &mut file.images))?;
    Ok(file)
}

/// Returns the name in a lab file.
pub(super) fn name(path: &Path) -> Result<Option<String>> {
    with_options(&files(path), |options| Ok(file::read(options, &mut Vec::new())?.name))
}

/// Returns whether a variable of the environment has given a lab file this name.
pub(super) fn is_named_by_variable(path: &Path, name: &str) -> bool {
    let without = with_options(&files(path), |options| {
        let options = weft_compose::Options { environment: &BTreeMap::new(), ..*options };
        Ok(file::read(&options, &mut Vec::new())?.name)
    });
    without.ok().flatten().as_deref() != Some(name)
}

fn files(path: &Path) -> StackFiles {
    StackFiles { compose_file: vec![path.to_owned()], ..StackFiles::default() }
}

/// Checks flags together, because one may need another, and reports the one that is to blame.
fn command_line(command: &str, flags: &[(String, Node)]) -> Result {
    let mistake = |flags: &[(String, Node)]| {
        let words = command.split(' ').chain(flags.iter().map(|(flag, _)| flag.as_str()));
        let settings = |cli: Cli| crate::daemon::args(&cli).map_or(Ok(()), check_flags);
        let checked = parsed(words.map(Into::into));
        checked.and_then(|cli| settings(cli).map_err(|error| format!("{error:#}"))).err()
    };
    let Some(why) = mistake(flags) else { return Ok(()) };
    let count = (1..flags.len()).find(|count| mistake(&flags[..*count]).as_ref() == Some(&why));
    let (_, place) = &flags[count.unwrap_or(flags.len()) - 1];
    Err(place.diagnostic(why).hint(format!("the keys are the flags of `weft {command}`")).into())
}

fn parsed(words: impl IntoIterator<Item = OsString>) -> Result<Cli, String> {
    let argv = Vec::from_iter([OsString::from("weft")].into_iter().chain(words));
    parse::read(&argv, weft_daemon::args::add_to).map_err(|error| {
        let why = match error {
            ParseError::Clap(command, error) => parse::usage_message(&command, &error),
            ParseError::Unsupported(error) => error.to_string(),
        };
        why.lines().next().unwrap_or_default().trim_start_matches("error: ").to_owned()
    })
}

/// Checks a stack file as its deployment would, and adds its images.
fn stack(helper: &Helper, stack: &Stack, images: &mut Images) -> Result {
    let cli = parsed(["stack", "deploy", &stack.name, "--compose-file=-"].map(OsString::from));
    let command = cli.map_err(|why| stack.place.diagnostic(why))?.command;
    let Command::Stack(StackCommand::Deploy(mut args)) = command else { return Ok(()) };
    // The flag would split the path at its commas.
    args.files.compose_file = vec![stack.file.clone()];
    // The deployment prints the warnings.
    let deployment = files::read_deployment(&args, &mut Vec::new())?;
    for image in deployment.request.services.iter().map(image_of) {
        if let Some(dir) = image.strip_prefix("rootfs:") {
            if !Path::new(dir).is_dir() {
                let error = stack.place.diagnostic(format!("the image {image} is not a directory"));
                return Err(error.hint("create the directory before the lab").into());
            }
            images.directories.push(dir.to_owned());
        } else if let Some(layout) = image.strip_prefix("oci:") {
            let candidates = [layout, layout.split([':', '@']).next().unwrap_or(layout)];
            let dir = candidates.into_iter().find(|dir| Path::new(dir).is_dir());
            images.directories.extend(dir.map(str::to_owned));
        } else if !images.names.iter().any(|name| name == image) {
            match stored(helper, image, &stack.place) {
                Ok(()) => images.names.push(image.to_owned()),
                // An archive may have it.
                Err(_) if !images.archives.is_empty() => {}
                Err(error) => return Err(error),
            }
        }
    }
    Ok(())
}

/// Checks that the machine's own daemon has an image.
fn stored(helper: &Helper, image: &str, place: &Node) -> Result {
    helper.find_image(image).map_err(|error| {
        let why = format!("cannot take the image {image} from this machine: {}", error.why);
        let hint = format!("list an archive under `images`, or first run: weft pull {image}");
        place.diagnostic(why).hint(hint).into()
    })
}
