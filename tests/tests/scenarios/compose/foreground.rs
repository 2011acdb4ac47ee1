//! `compose up` with the flags that keep it in the foreground.

use super::{project, sh};

#[test]
fn pipeline_gets_the_whole_log_and_the_code_of_each_run() {
    let lab = project(
        "compose-pipeline",
        "
services:
  db: *base
  test:
    <<: *base
    depends_on: [db]
    restart: 'no'
    entrypoint: [sh, -c, 'seq 3000; echo >>/runs; exit $$((40 + $$(wc -l </runs)))']
",
    );
    sh(&lab, "weft compose up --exit-code-from tset").refused(1, &["no such service"]);
    for code in [41, 42] {
        let output = sh(&lab, "weft compose up --exit-code-from test || echo $?").ok();
        assert!(output.ends_with(&format!("\n{code}")), "{output}");
        assert_eq!(output.matches(" | ").count(), 3000);
        assert_eq!(sh(&lab, "weft ps -q").ok(), "");
    }
    sh(&lab, "weft compose up --attach test").prints(&["myapp_test.1 exited with code 43"]);
    sh(&lab, "weft compose exec db true").ok();
}

#[test]
#[ignore = "soak: a further case"]
fn pipeline_fails_if_its_service_cannot_start() {
    let lab = project(
        "compose-stuck",
        "
services:
  test: {<<: *base, deploy: {placement: {constraints: [node.hostname==none]}}}
",
    );
    sh(&lab, "weft compose up --exit-code-from test >/dev/null").refused(1, &["no suitable node"]);
}
