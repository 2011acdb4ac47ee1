//! Tables of `docs/reference/benchmarks.md`. Each is between two markers, so that the manually written text
//! around it remains when a figure is measured again.

use std::{
    fs,
    path::{Path, PathBuf},
};

use crate::stats::Sample;

/// Goal of a figure.
#[derive(Debug, Clone, Copy)]
pub enum Goal {
    AtLeast(f64),
    AtMost(f64),
    /// No goal: the figure is for information.
    None,
}

impl Goal {
    pub fn show(self, value: f64) -> String {
        let (words, met) = match self {
            Self::AtLeast(bound) => (format!("at least {bound}"), value >= bound),
            Self::AtMost(bound) => (format!("at most {bound}"), value <= bound),
            Self::None => return String::new(),
        };
        // Without a peer there is no ratio.
        let judged = if value.is_nan() {
            ""
        } else if met {
            ": met"
        } else {
            ": **short**"
        };
        format!("{words}{judged}")
    }
}

/// A table row: a value of Weft and the value that it is compared with.
pub struct Row {
    cells: [String; 5],
}

impl Row {
    /// Compares Weft with a peer run by run. The goal applies to the median of the ratios.
    pub fn ratio(what: &str, unit: &str, ours: &Sample, peer: &Sample, goal: Goal) -> Self {
        let ratio = ours.ratio_to(peer);
        Self {
            cells: [
                what.to_owned(),
                ours.show(unit),
                peer.show(unit),
                ratio.show(""),
                goal.show(ratio.median()),
            ],
        }
    }

    /// Compares Weft with a limit in the same unit. The peer's value is shown if it is known.
    pub fn bound(what: &str, unit: &str, ours: &Sample, peer: &Sample, goal: Goal) -> Self {
        let ratio = ours.ratio_to(peer).show("");
        let goal = goal.show(ours.median());
        Self { cells: [what.to_owned(), ours.show(unit), peer.show(unit), ratio, goal] }
    }
}

/// The page on disk.
pub struct Page {
    path: PathBuf,
    mode: PageMode,
}

/// Handling of the page. A run without the peer must not remove its numbers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PageMode {
    Update,
    PrintOnly,
}

impl Page {
    pub fn new(mode: PageMode) -> Self {
        let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs/reference/benchmarks.md");
        Self { path, mode }
    }

    /// Prints a table that compares Weft with a peer, and writes it between its markers or to the
    /// end of the page.
    pub fn put(&self, name: &str, rows: &[Row], notes: &[String]) {
        let rows: Vec<&[String]> = rows.iter().map(|row| &row.cells[..]).collect();
        self.put_table(name, &["", "ours", "peer", "ratio", "goal"], &rows, notes);
    }

    /// Prints and writes a table with other columns.
    pub fn put_table(
        &self,
        name: &str,
        head: &[&str],
        rows: &[impl AsRef<[String]>],
        notes: &[String],
    ) {
        let rule = "---|".repeat(head.len());
        let mut text = format!("| {} |\n|{rule}\n", head.join(" | ")).replace("|  |", "| |");
        for row in rows {
            text += &format!("| {} |\n", row.as_ref().join(" | "));
        }
        for note in notes {
            text += &format!("\n{note}\n");
        }
        println!("\n{name}\n{text}");
        if self.mode == PageMode::PrintOnly {
            return;
        }
        let (begin, end) = (format!("<!-- {name} -->\n"), format!("<!-- /{name} -->"));
        let page = fs::read_to_string(&self.path).unwrap_or_default();
        let parts = page.split_once(&begin).and_then(|(before, rest)| {
            rest.split_once(&end).map(|(_, after)| (before.to_owned(), after.to_owned()))
        });
        let (before, after) = parts.unwrap_or_else(|| (format!("{page}\n"), "\n".to_owned()));
        fs::write(&self.path, format!("{before}{begin}{text}{end}{after}"))
            .expect("docs/reference/benchmarks.md can be written");
    }
}
