//! Tests of the choice of parent cgroups, and of containers that move between them.

use super::*;

const UNIFIED: &str = "5 1 0:5 / /sys/fs/cgroup rw - cgroup2 cgroup2 rw,nsdelegate";
const SERVICE: &str = "0::/system.slice/weft.service\n";

fn planned(parents: &Parents) -> Vec<String> {
    let id = ContainerId::new("c1").expect("id");
    parents.planned(&id).iter().map(|dir| dir.display().to_string()).collect()
}

#[test]
fn containers_are_outside_the_service_cgroup() {
    let parents = Parents::parse(UNIFIED, SERVICE);
    assert_eq!(planned(&parents), ["/sys/fs/cgroup/weft/weft-c1"]);
}

#[test]
fn containers_are_in_the_daemons_cgroup_without_service_manager_or_writable_top() {
    let parents = Parents::parse(UNIFIED, "0::/lab/n1\n");
    assert_eq!(planned(&parents), ["/sys/fs/cgroup/lab/n1/weft-c1"]);
    let parents = Parents::choose(Mounted::parse(UNIFIED, SERVICE), NAME, |_| false);
    assert_eq!(planned(&parents), ["/sys/fs/cgroup/system.slice/weft.service/weft-c1"]);
}

#[test]
fn each_run_directory_has_its_own_cgroup() {
    assert_eq!(name(Path::new("/run/weft")), "weft");
    let other = name(Path::new("/tmp/lab/run"));
    assert!(other.starts_with("weft-") && other.len() == 13, "{other}");
    assert_ne!(other, name(Path::new("/tmp/lab2/run")));
}

#[test]
fn limit_without_a_controller_is_reported_missing() {
    let mut limits = limited();
    limits.limits.memory = 1 << 30;
    let id = ContainerId::new("c1").expect("id");
    let applied = Parents::default().create(&id, &limits, &Devices::Only(Vec::new()));
    assert!(applied.dirs.is_empty() && !applied.devices);
    assert!(applied.missing[0].contains("1073741824"), "{applied:?}");
}

/// A cgroup for one test in every hierarchy, used as the top.
struct Scratch(Dirs);

impl Scratch {
    fn new(test: &str) -> Self {
        let read = |path| fs::read_to_string(path).expect("/proc");
        let here = Mounted::parse(&read("/proc/self/mountinfo"), &read("/proc/self/cgroup"));
        let dirs = here.own.below(&format!("weft-test-{test}-{}", std::process::id()));
        dirs.all().iter().for_each(|dir| fs::create_dir(dir).expect("cgroups can be made"));
        Self(dirs)
    }

    /// With the daemon in the cgroup of a service.
    fn parents(&self, managed: bool) -> Parents {
        let own = self.0.below("weft.service");
        own.all().iter().for_each(|dir| make(dir).expect("cgroups can be made"));
        Parents::choose(Mounted { top: self.0.clone(), own, managed }, NAME, |_| true)
    }

    fn remove(dir: &Path) {
        for entry in fs::read_dir(dir).into_iter().flatten().flatten() {
            if entry.file_type().is_ok_and(|kind| kind.is_dir()) {
                Self::remove(&entry.path());
            }
        }
        // An error here must not hide the test's own failure.
        let _ = super::super::remove(&[dir.to_owned()]);
    }
}

impl Drop for Scratch {
    fn drop(&mut self) {
        self.0.all().iter().for_each(|dir| Self::remove(dir));
    }
}

struct Sleeper(std::process::Child);

impl Sleeper {
    fn new() -> Self {
        Self(std::process::Command::new("sleep").arg("1000").spawn().expect("sleep"))
    }

    fn pid(&self) -> i32 {
        self.0.id().cast_signed()
    }
}

impl Drop for Sleeper {
    fn drop(&mut self) {
        // It may have been killed with its cgroup.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

fn limited() -> ContainerSpec {
    let mut spec = ContainerSpec::new("web", &[]);
    (spec.limits.memory, spec.limits.pids) = (64 << 20, 50);
    spec
}

fn pids_limit(applied: &Applied) -> PathBuf {
    let dir = applied.v1.get(&Controller::Pids).or(applied.v2.as_ref());
    dir.expect("a pids controller").join("pids.max")
}

#[test]
fn lost_limits_are_restored() {
    let scratch = Scratch::new("restore");
    let parents = scratch.parents(true);
    let id = ContainerId::new("c1").expect("id");
    let applied = parents.create(&id, &limited(), &Devices::Only(Vec::new()));
    let file = pids_limit(&applied);
    assert_eq!(fs::read_to_string(&file).expect("a limit"), "50\n", "{applied:?}");
    fs::write(&file, "max").expect("writable");
    assert_eq!(parents.restore_limits(&applied, &limited()), Vec::<String>::new());
    assert_eq!(fs::read_to_string(&file).expect("a limit"), "50\n");
}

#[test]
fn cgroups_outside_of_the_service_stay_while_they_are_used() {
    let scratch = Scratch::new("move");
    let id = ContainerId::new("c1").expect("id");
    let (main, shim) = (Sleeper::new(), Sleeper::new());
    let parents = scratch.parents(true);
    let new = parents.create(&id, &limited(), &Devices::Only(Vec::new()));
    assert!(!new.dirs.is_empty(), "no cgroup was created");
    for dir in &new.dirs {
        fs::write(dir.join("cgroup.procs"), main.pid().to_string()).expect("it joins");
    }
    assert!(new.dirs.iter().all(|dir| processes(dir) == [main.pid()]), "{new:?}");
    assert_eq!(fs::read_to_string(pids_limit(&new)).expect("a limit"), "50\n");

    parents.hold(shim.pid());
    assert!(parents.helpers().iter().all(|dir| processes(dir) == [shim.pid()]));
    parents.remove_unused(None);
    assert!(parents.dirs.all().iter().all(|dir| dir.exists()), "it is in use");
    super::super::remove(&new.dirs).expect("removed");
    let pid = shim.pid();
    drop((main, shim));
    parents.remove_unused(Some(pid));
    assert!(parents.dirs.all().iter().all(|dir| !dir.exists()));
}
