//! Warnings that come with the answers of a daemon.

use std::cell::RefCell;

use super::Context;
use weft_docker_types::text::escape::one_line;

use crate::error::Result;

pub fn warn(text: &str, context: &mut Context<'_>) -> Result {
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
