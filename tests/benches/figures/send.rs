//! The bytes and the time of `weft image send`, for a new image and after a small change.

use std::{fs, time::Instant};

use weft_tests::{ARCHITECTURE, Lab};

use crate::{figure::Bench, image, stats::Sample};

const MEGABYTES: usize = 400;
const CHANGES: usize = 3;

pub fn run(bench: &Bench) {
    let lab = Lab::new("bench-send", 2);
    for host in lab.hosts() {
        host.runs(&image::release());
        host.start();
        host.wait_until_ready();
    }
    lab.found(1, 1);
    let (host, dir, weft) = (lab.host(1), lab.dir().display(), image::release());
    // In the place of ssh, this counts all that the client writes.
    let ssh =
        format!("#!/bin/sh\n[ $1 = -G ] || tee {dir}/sent | {} system dial-stdio", weft.display());
    fs::write(lab.dir().join("ssh"), ssh).expect("the lab is writable");
    let layer =
        |size, name| format!("head -c {size}MB /dev/urandom >data; tar -cf {name} data; rm data");
    host.sh(&format!("cd {dir}; chmod +x ssh; {}", layer(MEGABYTES - 1, "base"))).ok();

    let mut samples: [[Sample; 2]; 2] = Default::default();
    for round in 0..=CHANGES {
        let script = format!("ln ../base 0.tar; {}", layer(1, "1.tar"));
        let archive = lab.build_image("app:1", ARCHITECTURE, &script);
        let send =
            format!("{} -H ssh://server image send -i {}", weft.display(), archive.display());
        let ([bytes, time], start) = (&mut samples[round.min(1)], Instant::now());
        host.sh(&format!("PATH={dir}:$PATH {send}")).prints(&[&lab.host(2).name()]);
        time.add(start.elapsed().as_secs_f64());
        bytes.add(fs::metadata(lab.dir().join("sent")).expect("ssh has run").len() as f64 / 1e6);
        fs::remove_file(archive).expect("the archive exists");
    }
    let labels =
        [format!("a new image of {MEGABYTES} MB"), "its last layer of 1 MB has changed".into()];
    let rows = labels
        .into_iter()
        .zip(samples)
        .map(|(label, [bytes, time])| [label, bytes.show("MB"), time.show("s")]);
    let note = "The files are random, so compression saves nothing. The image is read from an archive; an export from \
                Docker adds the time of `docker save`.";
    let head = ["", "sent by the client", "until two nodes have it"];
    bench.page.put_table("send", &head, &Vec::from_iter(rows), &[note.into()]);
}
