//! The progress of several services, with one line for each.

use super::track::{Line, Verdict, View};

pub(super) fn of<'a>(services: impl Iterator<Item = (&'a str, &'a View)>) -> View {
    let mut all = View { verdict: Verdict::Converged, ..View::default() };
    for (name, view) in services {
        all.wanted += 1;
        match view.verdict {
            Verdict::Converged => all.running += 1,
            Verdict::Waiting | Verdict::Failed { .. } => all.verdict = Verdict::Waiting,
        }
        all.lines.push(line(name, view));
    }
    all
}

fn line(name: &str, view: &View) -> Line {
    // A task with a reason tells more than one that is only slow.
    let behind = view.lines.iter().filter(|line| line.step < Line::STEPS);
    let behind = behind.min_by_key(|line| (line.reason.is_empty(), line.step));
    let (state, step, reason) = match (&view.verdict, behind) {
        (Verdict::Converged, _) => ("converged", Line::STEPS, ""),
        (Verdict::Failed { why, .. }, _) => ("failed", 0, why.as_str()),
        (Verdict::Waiting, behind) => {
            let steps: usize = view.lines.iter().map(|line| line.step).sum();
            let step = (steps / view.wanted.max(1)).min(Line::STEPS - 1);
            behind.map_or(("waiting", step, ""), |it| (it.state.as_str(), step, it.reason.as_str()))
        }
    };
    let state = match view.verdict {
        Verdict::Failed { .. } => state.to_owned(),
        _ => format!("{}/{} {state}", view.running, view.wanted),
    };
    Line { name: name.to_owned(), state, step, reason: reason.to_owned() }
}
