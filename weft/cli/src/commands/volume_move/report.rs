//! The lines and the progress bar that tell how moves go.

use std::collections::BTreeSet;

use weft_docker_types::text::{escape::one_line, size::human};
use weft_proto::v1::VolumeMove;

use crate::{
    commands::Context,
    error::Result,
    output::progress::{Screen, bar},
};

const BAR: usize = 30;

pub(super) fn subject(found: &VolumeMove) -> String {
    found.volumes.join(",")
}

fn route(found: &VolumeMove) -> String {
    format!("{}  {} -> {}", subject(found), found.source, found.target)
}

pub(super) fn has_failed(found: &VolumeMove) -> bool {
    found.state == "failed"
}

/// Returns whether there is nothing left to wait for. The source may set its copy aside much later.
pub(super) fn is_over(found: &VolumeMove) -> bool {
    !found.error.is_empty()
        || (matches!(found.state.as_str(), "arrived" | "done") && found.waiting.is_empty())
}

pub(super) fn planned(found: &VolumeMove) -> String {
    let size = found.progress.map_or_else(|| "size unknown".to_owned(), |it| human(it.size));
    one_line(&match found.tasks.join(", ") {
        _ if found.target.is_empty() => format!("{}  waits: {}", subject(found), found.waiting),
        tasks if tasks.is_empty() => format!("{}  {size}", route(found)),
        tasks => format!("{}  {size}, with a short stop of {tasks}", route(found)),
    })
}

#[derive(Default)]
pub(super) struct Report {
    /// The lines that must not be repeated.
    printed: BTreeSet<String>,
    screen: Screen,
}

impl Report {
    pub fn show(&mut self, found: &VolumeMove, context: &mut Context<'_>) -> Result {
        self.clear(context)?;
        let (route, tasks) = (route(found), found.tasks.join(", "));
        let progress = found.progress.unwrap_or_default();
        let size = human(progress.size);
        if !matches!(found.state.as_str(), "copying" | "failed")
            && self.printed.insert(found.id.clone())
        {
            let during =
                if tasks.is_empty() { String::new() } else { format!(" while {tasks} ran") };
            context.line(&one_line(&format!("{route}  {size} copied{during}")))?;
        }
        let status = match found.state.as_str() {
            _ if !found.error.is_empty() => return Ok(()),
            _ if is_over(found) => return context.line(&one_line(&ending(found))),
            _ if !found.hint.is_empty() => {
                // A status is cut to the width of the terminal.
                let line = one_line(&format!("{route}  {}; {}", found.waiting, found.hint));
                if self.printed.insert(line.clone()) {
                    context.out.flush()?;
                    writeln!(context.err, "{line}")?;
                }
                "waiting; the move goes on without this command".to_owned()
            }
            _ if !found.waiting.is_empty() => found.waiting.clone(),
            "copying" if progress.size == 0 => "preparing".to_owned(),
            "copying" if progress.copied >= progress.size => "copying the changes".to_owned(),
            "copying" if context.terminal.err => {
                let bar = bar(progress.copied, progress.size, BAR);
                format!("{bar} {}/{size}", human(progress.copied))
            }
            "copying" => {
                let tenths = u128::from(progress.copied) * 10 / u128::from(progress.size);
                format!("{} % of {size}", tenths * 10)
            }
            "copied" | "stopping" if !tasks.is_empty() => format!("stopping {tasks}"),
            "copied" | "stopping" | "finishing" => "copying the last changes".to_owned(),
            _ => format!("waiting for {}", found.target),
        };
        self.status(&route, &status, context)
    }

    /// Replaces the status on a terminal, and prints each new one on a line of its own otherwise.
    pub fn status(&mut self, head: &str, text: &str, context: &mut Context<'_>) -> Result {
        let line = one_line(&format!("{head}  {text}"));
        self.clear(context)?;
        context.out.flush()?;
        if context.terminal.err {
            self.screen.draw(&[line], context.err)?;
        } else if self.printed.insert(line.clone()) {
            writeln!(context.err, "{line}")?;
        }
        Ok(context.err.flush()?)
    }

    pub fn clear(&mut self, context: &mut Context<'_>) -> Result {
        Ok(self.screen.draw(&[], context.err)?)
    }
}

fn ending(found: &VolumeMove) -> String {
    let (names, tasks, target) = (subject(found), found.tasks.join(", "), &found.target);
    let Some(time) = found.downtime else { return format!("{names}  moved to {target}") };
    let seconds = time.seconds as f64 + f64::from(time.nanos) / 1e9;
    let more = human(found.progress.unwrap_or_default().copied_last);
    format!("{names}  {tasks} stopped, {more} more, running on {target} after {seconds:.1}s")
}
