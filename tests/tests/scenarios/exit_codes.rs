//! Exit code 0 means that the work is done, whatever becomes of the output.

use weft_tests::Lab;

use super::secrets::shell;

#[test]
fn exit_code_follows_the_work() {
    let lab = Lab::cluster("exit-codes", 1, 0);
    failed_backup_of_the_cluster_keeps_the_former_one_with_its_key(&lab);
    scale_and_prune_return_after_a_slow_stop(&lab);
    closed_output_neither_ends_the_work_nor_hides_a_failure(&lab);
}

fn closed_output_neither_ends_the_work_nor_hides_a_failure(lab: &Lab) {
    let sh = |script: &str| shell(lab, 1, script);
    sh(r#"mkfifo pipe
        echo "services: {web: {image: '$IMAGE', command: sleep 1000, init: true, expose: [80]}}" >s.yml"#)
    .ok();
    for (command, code) in [
        ("stack deploy -c s.yml s", 0),
        ("service inspect s_web", 0),
        ("service create --restart-condition none $IMAGE sh -c 'exit 1'", 1),
        ("exec s_web sh -c 'echo failed; exit 3'", 3),
        ("exec s_web sh -c 'while echo more; do sleep 0.1; done'", 141),
        ("events --since 1h", 0),
        ("cluster backup -", 1),
        ("cluster backup saved; test -s saved", 0),
    ] {
        let closed = format!("exec 3<>pipe >pipe 2>&1 3<&-; weft {command}");
        assert_eq!(sh(&closed).code, code, "{command}");
    }
}

fn failed_backup_of_the_cluster_keeps_the_former_one_with_its_key(lab: &Lab) {
    let sh = |script: &str| shell(lab, 1, script);
    sh("mkdir small; mount -t tmpfs -o size=256k none small; echo pass | weft secret create db -
        weft cluster backup small/saved; cp -r small before
        head -c 500000 /dev/urandom | weft config create big -")
    .ok();
    sh("weft cluster backup small/saved").refused(1, &["No space left"]);
    sh("test -s .config/weft/backup-keys/*; diff -r small before").ok();
}

fn scale_and_prune_return_after_a_slow_stop(lab: &Lab) {
    let sh = |script: &str| shell(lab, 1, script);
    sh(r#"slow="{image: '$IMAGE', command: sleep 1000, stop_grace_period: 3s}"
        echo "services: {a: $slow, b: $slow}" >both.yml; echo "services: {a: $slow}" >one.yml
        weft stack deploy -c both.yml s"#)
    .ok();
    assert_eq!(sh("weft stack deploy --prune -c one.yml s >&2; weft ps -q | wc -l").ok(), "1");
    assert_eq!(sh("weft service scale s_a=0 >&2; weft ps -q").ok(), "");
}
