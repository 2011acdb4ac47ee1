//! Builds `weft-shim` as a small static program, which `src/shim.rs` embeds.
//!
//! The nested cargo needs its own target directory, because the outer one holds the lock of the
//! shared directory meanwhile.

use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode};

/// Static and at a fixed address. Without relocations, shims share more of their pages.
const FLAGS: [&str; 4] = ["-C", "target-feature=+crt-static", "-C", "relocation-model=static"];

fn main() -> ExitCode {
    for watched in ["build.rs", "../shim/src", "../shim/Cargo.toml"] {
        println!("cargo::rerun-if-changed={watched}");
    }
    match build() {
        Ok(shim) => {
            println!("cargo::rustc-env=WEFT_SHIM={}", shim.display());
            ExitCode::SUCCESS
        }
        Err(reason) => {
            eprintln!("failed to build weft-shim: {reason}");
            ExitCode::FAILURE
        }
    }
}

fn build() -> Result<PathBuf, String> {
    let var = |name: &str| std::env::var(name).map_err(|e| format!("{name}: {e}"));
    let (cargo, target) = (var("CARGO")?, var("TARGET")?);
    let out = PathBuf::from(var("OUT_DIR")?);
    let manifest = Path::new(&var("CARGO_MANIFEST_DIR")?).join("../shim/Cargo.toml");
    let status = Command::new(cargo)
        .args(["build", "--quiet", "--profile", "shim", "--target", &target, "--manifest-path"])
        .arg(manifest)
        .arg("--target-dir")
        .arg(out.join("shim"))
        .env("CARGO_ENCODED_RUSTFLAGS", FLAGS.join("\u{1f}"))
        // Wrappers such as clippy's are for the outer build only.
        .env_remove("RUSTC_WORKSPACE_WRAPPER")
        .env_remove("RUSTC_WRAPPER")
        .env_remove("RUSTFLAGS")
        .env_remove("CARGO_BUILD_TARGET")
        .status()
        .map_err(|e| format!("failed to run cargo: {e}"))?;
    if !status.success() {
        return Err(format!("cargo exited with {status}"));
    }
    Ok(out.join("shim").join(target).join("shim").join("weft-shim"))
}
