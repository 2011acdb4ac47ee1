//! Tables of `docs/reference/benchmarks.md`. Each is between two markers, so that the text around it
//! remains when a figure is measured again.

use std::{
    fs,
    path::{Path, PathBuf},
};

use crate::stats::Sample;

/// A table row: a value of Weft, the value that it is compared with, and their ratio.
pub struct Row([String; 4]);

impl Row {
    /// Compares Weft with a peer run by run.
    pub fn ratio(what: &str, unit: &str, ours: &Sample, peer: &Sample) -> Self {
        Self([what.to_owned(), ours.show(unit), peer.show(unit), ours.ratio_to(peer).show("")])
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
    pub fn put(&self, name: &str, peer: &str, rows: &[Row], notes: &[String]) {
        let rows: Vec<&[String]> = rows.iter().map(|row| &row.0[..]).collect();
        self.put_table(name, &["", "Weft", peer, "ratio"], &rows, notes);
    }

    /// Prints and writes a table without a peer.
    pub fn put_alone(&self, name: &str, rows: &[(&str, String)]) {
        let rows =
            Vec::from_iter(rows.iter().map(|(what, value)| [(*what).to_owned(), value.clone()]));
        self.put_table(name, &["", "Weft"], &rows, &[]);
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
