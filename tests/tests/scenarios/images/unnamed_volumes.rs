//! Warnings of the volume that an image declares, here at /data.

use super::{hosts, publish};
use crate::secrets::shell;

#[test]
#[ignore = "soak: a further case"]
fn each_command_that_starts_or_ends_a_task_warns_first_and_once() {
    let lab = hosts("images-unnamed", 1);
    lab.found(1, 0);
    let registry = lab.registry(5000);
    let image = publish(&lab, lab.host(1), &registry.address);
    let sh = |script: &str| shell(&lab, 1, script);
    let warns = |command: &str| {
        let said = sh(&format!("weft {command} 2>&1 | grep ^warning")).ok();
        assert!(
            said.starts_with("warning: the volume of s_db at /data has no name"),
            "{command}: {said}"
        );
        assert_eq!(said.matches("has no name").count(), 1, "{command}: {said}");
    };
    sh(&format!(
        "weft rmi {image}
         echo 'services: {{db: {{image: \"{image}\", init: true, expose: [80], volumes: [\"v:/v\"]}}}}' >s.yml
         echo 'volumes: {{v: }}' >>s.yml; sed s,v:/v,v:/data/, s.yml >named.yml"
    ))
    .ok();
    assert!(!sh("weft stack deploy --plan -c named.yml s 2>&1").ok().contains("no name"));
    warns("stack deploy --plan -c s.yml s");
    warns("stack deploy -c s.yml s");
    sh("weft exec s_db sh -c 'echo orders >/data/table'; weft volume backup s_v -o saved 2>&1")
        .prints(&["s_db.1 keeps /data in a volume without a name"]);
    for command in [
        "stack deploy --plan -c named.yml s",
        "node drain --plan n1",
        "service rebalance --plan s_db",
        "service update --plan --mount-add dst=/data s_db",
        "service scale s_db=0",
        "service scale s_db=1 >/dev/null 2>&1; weft service rollback s_db",
        "service rollback s_db >/dev/null 2>&1; weft stack rm s",
        &format!("service create --init --name s_db --mount src=kept,dst=/v {image}"),
    ] {
        warns(command);
    }
    sh("weft service update --mount-add dst=/v/inner s_db; weft exec s_db sh -c 'echo >/v/inner/table'").ok();
    sh("weft volume backup --stop kept -o other").refused(1, &["/v/inner", "--stop deletes"]);
    sh("weft service rm s_db 2>&1").prints(&["at /data has no name"]);
}
