//! Generates completion scripts and man pages.

use std::path::Path;

use crate::error::{CliError, Result};

/// Prints a completion script.
pub fn completion(mut weft: clap::Command, shell: clap_complete::Shell) -> Result {
    let mut text = Vec::new();
    clap_complete::generate(shell, &mut weft, "weft", &mut text);
    std::io::Write::write_all(&mut std::io::stdout(), &text)?;
    Ok(())
}

/// Writes one man page per command into a directory, creating it if missing.
pub fn man(weft: clap::Command, dir: &Path) -> Result {
    let failed = |source| CliError::io(dir.display(), source);
    std::fs::create_dir_all(dir).map_err(failed)?;
    clap_mangen::generate_to(weft, dir).map_err(failed)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn weft() -> clap::Command {
        crate::parse::command(std::convert::identity)
    }

    #[test]
    fn man_pages_for_all_visible_commands() {
        let dir = tempfile::tempdir().unwrap();
        man(weft(), dir.path()).unwrap();
        let pages: Vec<String> = std::fs::read_dir(dir.path())
            .unwrap()
            .map(|entry| entry.unwrap().file_name().into_string().unwrap())
            .collect();
        for page in [
            "weft.1",
            "weft-service-create.1",
            "weft-cluster-join.1",
            "weft-exec.1",
            "weft-run.1",
            "weft-container-run.1",
        ] {
            assert!(pages.iter().any(|found| found == page), "{page} in {pages:?}");
        }
    }

    #[test]
    fn completion_for_each_shell() {
        for shell in
            [clap_complete::Shell::Bash, clap_complete::Shell::Zsh, clap_complete::Shell::Fish]
        {
            let mut text = Vec::new();
            clap_complete::generate(shell, &mut weft(), "weft", &mut text);
            let text = String::from_utf8(text).unwrap();
            assert!(text.contains("service") && text.contains("join-token"), "{shell}");
        }
    }
}
