//! Completed commands with their output.

use std::{
    path::{Path, PathBuf},
    process::Command,
};

#[derive(Debug, Clone)]
pub struct Output {
    /// Command line, for messages.
    pub command: String,
    /// Exit code; 128 plus the signal number if the command was killed, as in a shell.
    pub code: i32,
    pub stdout: String,
    pub stderr: String,
}

impl Output {
    /// Runs `command`. Messages show it as `argv`.
    pub fn of(command: &mut Command, argv: &[&str]) -> Self {
        use std::os::unix::process::ExitStatusExt as _;
        let output = command.output().expect("the command can be started");
        let code =
            output.status.code().unwrap_or_else(|| 128 + output.status.signal().unwrap_or(0));
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        Self {
            command: argv.join(" "),
            code,
            stdout: text(&output.stdout),
            stderr: text(&output.stderr),
        }
    }

    /// Returns the trimmed standard output if the command succeeded, otherwise its complete output
    /// as an error.
    pub fn text(&self) -> Result<String, String> {
        if self.code == 0 { Ok(self.stdout.trim().to_owned()) } else { Err(self.to_string()) }
    }

    /// Returns the trimmed standard output of a command that must have succeeded.
    #[track_caller]
    pub fn ok(&self) -> String {
        self.text().unwrap_or_else(|output| panic!("command failed: {output}"))
    }

    /// Succeeds if the command did, with exactly this output. For [`crate::eventually`].
    pub fn is(&self, expected: &str) -> Result<(), String> {
        let text = self.text()?;
        if text == expected { Ok(()) } else { Err(text) }
    }

    /// Like [`Self::is`], for a part of the output.
    pub fn has(&self, part: &str) -> Result<(), String> {
        let text = self.text()?;
        if text.contains(part) { Ok(()) } else { Err(text) }
    }

    /// Checks that the command succeeded, and that its output contains all these parts.
    #[track_caller]
    pub fn prints(&self, parts: &[&str]) {
        let text = self.ok();
        for part in parts {
            assert!(text.contains(part), "output without {part:?}: {self}");
        }
    }

    /// Checks that the command succeeded, and that its warnings contain all these parts.
    #[track_caller]
    pub fn warns(&self, parts: &[&str]) {
        self.ok();
        for part in parts {
            assert!(self.stderr.contains(part), "no warning with {part:?}: {self}");
        }
    }

    /// Checks that the command failed with this exit code, and that its error contains all these
    /// words.
    #[track_caller]
    pub fn refused(&self, code: i32, words: &[&str]) -> &Self {
        assert_eq!(self.code, code, "exit code of {self}");
        let error = self.stderr.to_lowercase();
        for word in words {
            assert!(error.contains(&word.to_lowercase()), "error without {word:?}: {self}");
        }
        if code != 2 {
            assert!(
                self.stderr.lines().any(|l| l.starts_with("error: ")),
                "no `error: ` line: {self}"
            );
        }
        self
    }

    /// Returns the JSON output of a command that must have succeeded.
    #[track_caller]
    pub fn json(&self) -> serde_json::Value {
        let text = self.ok();
        serde_json::from_str(&text).unwrap_or_else(|error| panic!("invalid JSON: {error}: {self}"))
    }
}

impl std::fmt::Display for Output {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "`{}` -> {}\n{}{}", self.command, self.code, self.stdout, self.stderr)
    }
}

/// Returns the path of the program under test: `$WEFT_PROGRAM`, or `target/PROFILE/weft`.
pub fn weft_binary() -> PathBuf {
    let path = std::env::var_os("WEFT_PROGRAM").map_or_else(|| built("weft"), PathBuf::from);
    assert!(path.exists(), "program {} is missing: build it with `make build`", path.display());
    path
}

/// Returns the path of the previous release's program, which it builds unless it exists.
pub fn previous_binary() -> PathBuf {
    let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("../deploy/release.sh");
    let made = Output::of(&mut Command::new(script), &["release.sh"]);
    made.ok().lines().last().expect("the script prints a path").into()
}

/// Returns the Python that has the packages from PyPI, and panics unless it can import `modules`.
pub fn python(modules: &str) -> &'static str {
    const PYTHON: &str = "/usr/local/lib/weft-tests/python/bin/python";
    let said = Command::new(PYTHON).args(["-c", &format!("import {modules}")]).output();
    assert!(
        said.as_ref().is_ok_and(|said| said.status.success()),
        "{PYTHON} cannot import {modules}: {said:?}\nhint: deploy/setup.sh test"
    );
    PYTHON
}

/// Returns the path of nginx. `deploy/setup.sh` unpacks it only if the machine has none.
pub fn nginx() -> &'static str {
    ["/usr/local/lib/weft-tests/servers/usr/sbin/nginx", "/usr/sbin/nginx"]
        .into_iter()
        .find(|path| Path::new(path).exists())
        .expect("nginx is missing: deploy/setup.sh test")
}

/// Returns the path of a program of this workspace, which is built with the tests.
pub fn built(name: &str) -> PathBuf {
    profile_directory().join(name)
}

/// Returns `target/PROFILE`. Cargo keeps tests and benches in its `build/PACKAGE/HASH/out`.
pub fn profile_directory() -> PathBuf {
    let own = std::env::current_exe().expect("the program has a path");
    let build = own.ancestors().find(|directory| directory.ends_with("build"));
    build.and_then(Path::parent).expect("the program is in target/PROFILE/build").to_owned()
}
