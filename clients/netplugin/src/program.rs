//! Plugins that a runtime starts for each request, with JSON on standard input and output.

use std::{
    fs,
    io::{self, Read as _, Write as _},
    os::unix::fs::PermissionsExt as _,
    path::Path,
};

use serde::de::DeserializeOwned;
use serde_json::Value;
use weft_client::{Connection, Error};

use crate::REQUEST_MAX;

/// Start of an installed script.
const HEADER: &str = "#!/bin/sh\n# Installed by weft network plugin.\n";

/// Writes a script that runs this program as a plugin for the daemon of `connection`.
pub fn install(directory: &Path, kind: &str, connection: &Connection) -> Result<(), Error> {
    let path = directory.join("weft");
    let what = format!("--install {}", directory.display());
    if fs::read(&path).is_ok_and(|old| !old.starts_with(HEADER.as_bytes())) {
        let error = Error::refused(what, "it contains another program named weft");
        return Err(error.or_hint("specify the runtime's plugin directory, such as /opt/cni/bin"));
    }
    let write = || {
        let program = std::env::current_exe()?.display().to_string();
        let words = [program.as_str(), "-H", &connection.host, "network", "plugin", kind, "--"];
        let command = shlex::try_join(words).map_err(io::Error::other)?;
        fs::create_dir_all(directory)?;
        fs::write(&path, format!("{HEADER}exec {command} \"$@\"\n"))?;
        fs::set_permissions(&path, fs::Permissions::from_mode(0o755))
    };
    write().map_err(|source| Error::Io { what, source })?;
    writeln!(io::stdout(), "{}", path.display())
        .map_err(|source| Error::Io { what: "output".into(), source })
}

pub(crate) fn read<T: DeserializeOwned>() -> Result<T, Error> {
    serde_json::from_reader(io::stdin().lock().take(REQUEST_MAX as u64))
        .map_err(|error| Error::usage("invalid configuration", error))
}

/// Prints the result, unless it is null, or the error.
pub fn print(result: &Result<Value, Value>) -> io::Result<()> {
    let (Ok(output) | Err(output)) = result;
    if output.is_null() { Ok(()) } else { writeln!(io::stdout(), "{output}") }
}
