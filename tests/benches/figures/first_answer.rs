//! Time from three empty hosts to the first answer over HTTPS.

use std::time::Instant;

use weft_tests::{Lab, setting};

use crate::{figure::Bench, image, stats::Sample};

pub fn run(bench: &Bench) {
    let runs = setting("RUNS").unwrap_or(3);
    let (mut up, mut deploy, mut all) = (Sample::default(), Sample::default(), Sample::default());
    for _ in 0..runs {
        let lab = Lab::new("first-answer", 3);
        let laptop = lab.servers();
        laptop.runs(&image::release());
        for host in lab.hosts() {
            // Real servers lack the faster one of the tests.
            host.sh("rm /usr/local/bin/sha256sum").ok();
        }
        let ca = laptop.prepare_shop(&lab, &["10.99.0.1", "10.99.0.2", "10.99.0.3"]);
        let start = Instant::now();
        laptop.sh("weft cluster up root@n1 root@n2 me@n3").prints(&["All links work."]);
        let formed = start.elapsed().as_secs_f64();
        laptop.choose_authority(&ca);
        laptop.deploy_shop();
        let answered = start.elapsed().as_secs_f64();
        up.add(formed);
        deploy.add(answered - formed);
        all.add(answered);
    }
    let rows = [
        ("`weft cluster up`", up),
        ("`weft stack deploy --build`, then `curl`", deploy),
        ("in all", all),
    ];
    let rows = rows.map(|(what, sample)| [what.to_owned(), sample.show("s")]);
    let method = format!(
        "{runs} runs. Three hosts in namespaces, with OpenSSH, without systemd, and with /usr in memory. Buildah \
         adds a page to an image of 2 MB, which runs as three tasks. Pebble issues the certificate."
    );
    bench.page.put_table("first-answer", &["", "Weft"], &rows, &[method]);
}
