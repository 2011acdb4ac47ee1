//! Image of the containers of both clusters: the root directory of the lab with the measuring
//! tools.

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
};

use weft_tests::Lab;

/// Tools of the distribution that are copied into the image; `deploy/bench.sh` installs them.
const TOOLS: [&str; 2] = ["iperf3", "dnsperf"];
/// Watch program of this workspace, built with the tests.
pub const WATCH: &str = "weft-bench-watch";

/// Adds the tools to the root directory of a lab's image, and returns the directory.
pub fn make(lab: &Lab) -> PathBuf {
    let image = lab.image();
    let root =
        PathBuf::from(image.strip_prefix("rootfs:").expect("the lab's image is a directory"));
    for tool in TOOLS {
        add(&root, &find(tool), tool);
    }
    add(&root, &built().join(WATCH), WATCH);
    root
}

/// Returns the program that is measured. The benchmark itself is built like the tests.
pub fn release() -> PathBuf {
    let path = std::env::var_os("PROGRAM").map_or_else(
        || built().with_file_name("dist").join(format!("weft-{}", std::env::consts::ARCH)),
        PathBuf::from,
    );
    assert!(path.exists(), "{} is missing: use `make bench`", path.display());
    path
}

/// Returns the build directory of the tests, target/debug.
pub fn built() -> PathBuf {
    weft_tests::profile_directory()
}

fn find(tool: &str) -> PathBuf {
    let path = std::env::var_os("PATH").unwrap_or_default();
    let mut places = std::env::split_paths(&path).map(|dir| dir.join(tool));
    places.find(|at| at.exists()).unwrap_or_else(|| panic!("{tool} is missing: use `make bench`"))
}

fn add(root: &Path, program: &Path, name: &str) {
    copy(program, &root.join("bin").join(name));
    let said = Command::new("ldd").arg(program).output().expect("ldd runs");
    let text = String::from_utf8_lossy(&said.stdout).into_owned();
    for library in text.split_whitespace().filter(|word| word.starts_with('/')) {
        copy(Path::new(library), &root.join(library.trim_start_matches('/')));
    }
}

fn copy(from: &Path, to: &Path) {
    fs::create_dir_all(to.parent().expect("the target is in a directory"))
        .expect("the image directory is writable");
    fs::copy(from, to).unwrap_or_else(|error| panic!("{}: {error}", from.display()));
}
