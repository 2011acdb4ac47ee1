//! Warnings that come with the answers of a daemon.

use std::{cell::RefCell, collections::BTreeSet};

use super::Context;
use weft_docker_types::text::escape::one_line;

use crate::error::Result;

/// Puts the warnings of lost data first, and prints each of them once.
#[derive(Default)]
pub struct Warnings {
    losses: BTreeSet<String>,
    given: BTreeSet<String>,
    held: Option<Vec<String>>,
}

pub fn warn(text: &str, context: &mut Context<'_>) -> Result {
    context.warnings.given.insert(text.to_owned());
    match &mut context.warnings.held {
        _ if context.warnings.losses.contains(text) => {}
        Some(held) => held.push(text.to_owned()),
        None => print(text, context)?,
    }
    Ok(())
}

pub(super) fn warn_once(text: &str, context: &mut Context<'_>) -> Result {
    if context.warnings.given.contains(text) { Ok(()) } else { warn(text, context) }
}

pub(super) fn warn_of_loss(mut texts: Vec<String>, context: &mut Context<'_>) -> Result {
    texts.retain(|text| context.warnings.losses.insert(text.clone()));
    texts.iter().try_for_each(|text| print(text, context))
}

/// Holds back all warnings but those of lost data, until [`release`] or the end of the command.
pub(super) fn hold(context: &mut Context<'_>) {
    context.warnings.held.get_or_insert_default();
}

pub(super) fn release(context: &mut Context<'_>) -> Result {
    context.warnings.held.take().iter().flatten().try_for_each(|text| warn(text, context))
}

fn print(text: &str, context: &mut Context<'_>) -> Result {
    Ok(writeln!(context.err, "warning: {}", one_line(text))?)
}

/// Prints what the managers have to say about the data in volumes.
pub fn print_notices(notices: &[String], context: &mut Context<'_>) -> Result {
    context.out.flush()?;
    notices.iter().try_for_each(|text| warn(text, context))
}

/// Runs `one` for each name and prints the name, then the notices that the calls have returned.
pub(super) async fn each_with_notices(
    names: &[String],
    one: impl AsyncFn(&str) -> Result<Vec<String>>,
    context: &mut Context<'_>,
) -> Result {
    let (one, all) = (&one, &RefCell::new(Vec::new()));
    let done = context.each(names, |name| async move {
        let notices = one(name).await?;
        all.borrow_mut().extend(notices);
        Ok(name.to_owned())
    });
    let done = done.await;
    print_notices(&all.take(), context)?;
    done
}
