//! `diff`, `commit`, `export` and `system df`.

use super::{hosts, load};

const CHANGE: &str = "rm /1 /2 /bin/vi; mkdir /2; echo new >/2/f; chown 33:34 /2/f; chmod 4750 /2/f
    ln /2/f /2/hard; ln -s /etc /2/link; mkfifo /2/pipe; echo volume >/data/v";
const LOOK: &str = "ls /1 /bin/vi 2>&1; stat -c '%N %F %a %u:%g %h' /2/*; cat /2/hard; echo $A";

#[test]
fn changes_of_a_container_are_listed_exported_and_committed() {
    let lab = hosts("image-layers", 1);
    let host = lab.host(1);
    load(&lab, host, "base:1", 2);
    let archive = lab.dir().join("export.tar").display().to_string();
    let exported = || {
        host.weft(&["export", "-o", &archive, "c"]).ok();
        host.run(&["tar", "-tf", &archive]).ok().lines().map(String::from).collect::<Vec<_>>()
    };
    let run =
        |image, script| host.weft(&["run", "--rm", "--pull", "never", image, "sh", "-c", script]);
    host.cli("create --name c -e A=1 base:1").ok();
    assert_eq!(host.cli("diff c").ok(), "");
    assert!(exported().contains(&"1".into()));
    host.cli("start c").ok();
    host.weft(&["exec", "c", "sh", "-ec", CHANGE]).ok();
    let seen = host.weft(&["exec", "c", "sh", "-c", LOOK]).ok();
    host.weft(&["commit", "-c", "RUN true", "c"]).refused(1, &["invalid change", "ENV"]);
    host.cli("commit c Upper").refused(1, &["lowercase"]);
    host.cli("diff missing").refused(1, &["missing"]);

    for state in ["running", "exited"] {
        let diff = host.cli("diff c").ok().replace('\n', ", ");
        let added = "A /2/f, A /2/hard, A /2/link, A /2/pipe";
        assert_eq!(diff, format!("D /1, C /2, {added}, C /bin, D /bin/vi, A /data"), "{state}");
        let files = exported();
        let has =
            ["bin/sh", "2/f", "1", "data/v", "proc/1"].map(|path| files.contains(&path.into()));
        assert_eq!(has, [true, true, false, false, false], "{state}");
        host.weft(&["commit", "-m", "by hand", "-c", "ENV B=2", "c", state]).ok();
        assert_eq!(host.cli("inspect -f {{.State.Status}} c").ok(), state);
        assert_eq!(run(state, LOOK).ok(), seen);
        assert_eq!(run(state, "echo $B; ls /data").ok(), "2");
        let history = host.weft(&["history", "--format", "{{.Comment}}{{.Size}}", state]).ok();
        assert!(history.starts_with("by hand4B\n1.05MB\n"), "{history}");
        host.cli("stop -t 0 c").ok();
    }

    let format = "{{.Type}} {{.TotalCount}} {{.Active}} {{.Reclaimable}}";
    let usage = host.weft(&["system", "df", "--format", format]).ok();
    assert_eq!(usage, "Images 3 1 4B (0%)\nContainers 1 0 8B (100%)\nLocal Volumes 1 1 0B (0%)");
    assert!(host.cli("system df -v").ok().contains("SHARED SIZE"));

    host.weft(&["run", "--name", "plain", &lab.image(), "sh", "-c", "echo kept >/note"]).ok();
    host.cli("commit plain plain").ok();
    assert_eq!(run("plain", "cat /note").ok(), "kept");

    super::settings::check(&lab, host);
}
