//! Installs the Python package as its users do, and runs its tests and the guide with etcd.

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
};

use tempfile::TempDir;
use weft_proto::convert::reason::Reason;
use weft_tests::{Lab, Output, python, weft_binary};

const GUIDE: &str = include_str!("../../../docs/guides/pytest.md");
/// Options of pip that take the tools of the build and the dependencies from the tests' Python.
const OFFLINE: &str = "-q --no-index --no-deps --no-build-isolation --no-cache-dir";

#[test]
fn package_from_a_git_url_passes_its_tests() {
    let user = User::new();
    user.sh(
        "cd source; git init -q; git add .; git -c user.name=test -c user.email= commit -qm all",
    );
    user.sh(&format!(
        "pip install {OFFLINE} -t site \"git+file://$PWD/source#subdirectory=clients/python\""
    ));
    let installed = user.sh("ls site site/weft site/weft/v1");
    let dist_info = format!("weft-{}.dist-info", env!("CARGO_PKG_VERSION"));
    for name in [&dist_info, "py.typed", "api_pb2.pyi", "fault_pb2_grpc.pyi"] {
        assert!(installed.lines().any(|line| line == name), "no {name} in {installed}");
    }
    let known = user.sh("python -c 'import weft; print(*weft.errors.CallError.by_reason)'");
    for reason in Reason::ALL {
        assert!(known.split(' ').any(|it| it == reason.word()), "no exception for {reason:?}");
    }
    let stubs = user.sh(r#"python -c 'import weft; print(*map(type, vars(weft.connect("unix:///none")).values()))'"#);
    let headings = include_str!("../../../docs/reference/methods.md")
        .lines()
        .filter_map(|line| line.strip_prefix("## "));
    let without_stub =
        Vec::from_iter(headings.filter(|service| !stubs.contains(&format!(".{service}Stub'"))));
    assert_eq!(without_stub, ["Types"]);
    let lab = Lab::new("python", 0);
    user.pytest(&format!("WEFT_TEST_IMAGE={} pytest source/clients/python/tests", lab.image()));
}

#[test]
#[ignore = "soak: builds a wheel, and runs a cluster of etcd"]
fn guide_with_etcd_passes_with_the_package_from_a_wheel() {
    let user = User::new();
    user.sh(&format!(
        "pip wheel {OFFLINE} ./source/clients/python; pip install {OFFLINE} -t site *.whl"
    ));
    let mut steps = Vec::new();
    for block in GUIDE.split("```").skip(1).step_by(2) {
        match block.split_once('\n').expect("a block has lines") {
            ("sh", script) => steps.push(script),
            (_, text) => {
                let name = text.lines().next().and_then(|line| line.strip_prefix("# "));
                let path = user.dir.path().join(name.expect("the first line names the file"));
                fs::write(path, text).expect("the directory can be written");
            }
        }
    }
    let [image, test] = steps[..] else { panic!("unexpected steps: {steps:?}") };
    user.sh(image);
    let validate = |kind: &str, file: &str| {
        let code = "import sys, jsonschema, yaml; jsonschema.validate(yaml.safe_load(open(sys.argv[1])), yaml.safe_load(sys.stdin))";
        user.run(&["sh", "-c", &format!("weft schema {kind} | python -c '{code}' {file}")])
    };
    validate("lab", "lab.yml").ok();
    validate("stack", "etcd.yml").ok();
    validate("stack", concat!(env!("CARGO_MANIFEST_DIR"), "/../clients/stackfile/src/full.yml"))
        .ok();
    assert!(validate("stack", "lab.yml").stderr.contains("'nodes', 'stacks' do not match"));
    user.pytest(test);
}

#[test]
fn lines_of_the_manual_generate_a_client() {
    let blocks = || include_str!("../../../docs/reference/api.md").lines();
    let generate =
        blocks().find(|it| it.starts_with("python -m grpc_tools")).expect("the page has it");
    let import = blocks().find(|it| it.starts_with("from weft.v1")).expect("the page has it");
    User::new().run(&["bash", "-ec", &format!("cd source; {generate}; python -c '{import}'")]).ok();
}

/// A directory with the sources of the package in `source`; Python imports from its `site`.
struct User {
    dir: TempDir,
}

impl User {
    fn new() -> Self {
        let user = Self { dir: tempfile::tempdir_in("/tmp").expect("a temporary directory") };
        let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
        user.sh(&format!(
            "mkdir source; tar -cC '{}' --exclude python/src/weft/v1 .gitignore clients proto/weft | tar -xC source",
            root.display()
        ));
        user
    }

    #[track_caller]
    fn sh(&self, script: &str) -> String {
        self.run(&["sh", "-ec", script]).ok()
    }

    /// Runs pytest without the machine's network, and checks that its labs are gone.
    #[track_caller]
    fn pytest(&self, script: &str) {
        let said = self
            .run(&["unshare", "--net", "sh", "-ec", &format!("ip link set lo up; {script}")])
            .ok();
        assert!(said.contains(" passed") && !said.contains("skipped"), "{said}");
        assert_eq!(self.sh("weft lab ls -q"), "");
    }

    fn run(&self, argv: &[&str]) -> Output {
        let dir = self.dir.path();
        let python = PathBuf::from(python("grpc_tools, hatchling, mypy_protobuf, pytest"));
        let programs = [python, weft_binary()].map(|it| it.with_file_name(""));
        let inherited = std::env::var_os("PATH").unwrap_or_default();
        let path = programs.into_iter().chain(std::env::split_paths(&inherited));
        let mut command = Command::new(argv[0]);
        command.args(&argv[1..]).current_dir(dir);
        command.env("PATH", std::env::join_paths(path).expect("no directory has a colon"));
        command.env("PYTHONPATH", dir.join("site")).env("WEFT_LAB_DIR", dir.join("labs"));
        command.env("TMPDIR", dir);
        Output::of(&mut command, argv)
    }
}
