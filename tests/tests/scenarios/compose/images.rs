//! A service changes its image only after `pull`, or as its `pull_policy` says.

use super::{sh, write};
use crate::docker_api::ScriptLab;

#[test]
#[ignore = "soak: a further case"]
fn pulled_image_is_used_by_run_and_the_next_up() {
    let scripts = ScriptLab::new("compose-pull", 1, &[]);
    let lab = &scripts.lab;
    let image = "10.99.0.254:5000/app:1";
    let publish = |layers| {
        let archive = lab.random_image(image, weft_tests::ARCHITECTURE, layers);
        sh(lab, &format!("weft load -i {}; weft push {image}", archive.display())).ok();
    };
    write(
        lab,
        &format!(
            "
x-base: &base {{image: '{image}', init: true, deploy: {{update_config: {{monitor: 100ms}}}}}}
services:
  app: *base
  eager: {{<<: *base, pull_policy: always}}
"
        ),
    );
    publish(1);
    sh(lab, "weft cluster init --advertise-addr 10.99.0.1; weft compose up").ok();
    publish(2);
    sh(lab, "weft compose up; weft compose exec eager ls /2").ok();
    sh(lab, "weft compose pull; weft compose run app ls /2").ok();
    sh(lab, "weft compose restart app; weft compose exec app test ! -e /2").ok();
    sh(lab, "weft compose up; weft compose exec app ls /2").ok();
}
