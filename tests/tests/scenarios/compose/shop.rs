//! A project goes from a laptop to three servers, and takes four releases under load.

use std::{thread, time::Instant};

use weft_tests::{Lab, Laptop, Output, TIMEOUT, eventually};

const FILES: &str = r#"
    unpacked=/usr/local/lib/weft-tests/servers
    mkdir -p base root/etc root/opt; install -d -m 1777 root/tmp; install -d -o 999 -m 700 root/data
    ln -s usr/bin usr/lib usr/lib64 root
    ln -s "$(PATH=$unpacked/usr/bin:$PATH command -v redis-check-rdb)" root/opt/redis-server
    printf 'root:x:0:0::/:\npostgres:x:999:999::/:\n' >root/etc/passwd; echo root:x:0: >root/etc/group
    tar -C root -cf base/root.tar .
    printf 'FROM scratch\nADD root.tar /\n' >base/Dockerfile
    printf 'FROM scratch\nADD base/root.tar /\nCOPY app.py release /\n' >Dockerfile
    { echo PATH=/opt $unpacked/usr/lib/postgresql/*/bin /usr/lib/postgresql/*/bin $unpacked/usr/sbin /usr/sbin /usr/bin
      echo LD_LIBRARY_PATH=$(echo $unpacked/usr/lib/*-linux-gnu)
      echo PYTHONPATH=$unpacked/usr/lib/python3/dist-packages; } | tr ' ' : >programs.env
    echo "daemon off; user root root; pid /tmp/pid; events {} http { access_log off;
        $(printf '%s_temp_path /tmp;' client_body proxy fastcgi uwsgi scgi)
        server { location / { proxy_pass http://app:8000; } location /uploads { root /; } } }" >nginx.conf
    echo one >release"#;

/// Runs a command under load. Returns the answers that differ from the one before, in their order.
fn under_load(laptop: &Laptop, script: &str) -> (Output, Vec<String>) {
    let (began, mut answers) = (Instant::now(), Vec::<String>::new());
    let batch =
        "curl -s -m 20 --rate 50/s -w ' %{http_code}\n' 'https://shop.example.com/?[1-25]' || true";
    let mut command = laptop.command(&format!("cd shop; {script}"));
    let output = thread::scope(|scope| {
        let (command, mut is_last) = (scope.spawn(|| Output::of(&mut command, &[script])), false);
        while !is_last {
            is_last = command.is_finished();
            let text = laptop.sh(batch).ok();
            if text.contains("500") {
                eprintln!("errors after {:.1?}", began.elapsed());
            }
            answers.extend(text.lines().map(str::to_owned));
        }
        command.join().expect("the command ran")
    });
    eprintln!("{output}{} requests", answers.len());
    answers.dedup();
    (output, answers)
}

#[track_caller]
fn check(answers: &[String], others: &str, last: &str) {
    assert!(answers.iter().all(|it| it == others || it == last), "{answers:?}");
    assert_eq!(answers.last().map(String::as_str), Some(last));
}

#[test]
#[ignore = "soak: needs all processors for a minute"]
fn project_takes_four_releases_under_load() {
    let lab = Lab::new("compose-shop", 3);
    let laptop = lab.servers();
    let ca = laptop.prepare_shop(&lab, &["10.99.0.1", "10.99.0.2", "10.99.0.3"]);
    laptop.sh("weft cluster up root@n1 root@n2 root@n3").ok();
    laptop.choose_authority(&ca);
    let project = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/scenarios/compose/shop");
    eprintln!("{}", laptop.sh(&format!("cd shop; cp {project}/* .{FILES}; weft compose up")).ok());
    eventually("the site serves", TIMEOUT, || {
        laptop.sh("curl -fsS https://shop.example.com").is("one")
    });
    let release =
        |name: &str| under_load(&laptop, &format!("echo {name} >release; weft compose up -q"));

    laptop.sh("echo '# changed' >>shop/nginx.conf").ok();
    let (good, answers) = release("two");
    good.prints(&["Updating service shop_app", "Updating service shop_nginx"]);
    check(&answers, "one 200", "two 200");

    let (unmigrated, answers) = release("not-a-table");
    unmigrated.refused(1, &["syntax error", "rolled back: shop_migrate.1 failed"]);
    assert_eq!(answers, ["two 200"]);

    let (rollback, answers) = under_load(&laptop, "weft stack rollback shop 1");
    rollback.ok();
    check(&answers, "two 200", "one 200");

    let (failing, answers) = release("failing");
    failing
        .refused(1, &["shop_app: rolled back", "gets 500", "shop_migrate is a job that has run"]);
    check(&answers, "failing 500", "one 200");

    laptop.sh("curl -fsS https://shop.example.com/uploads/two").ok();
    laptop.sh("weft route logs --errors -n 1").prints(&["shop.example.com GET / 500"]);
    eprintln!(
        "{}",
        laptop
            .sh("weft route stats; weft stack history shop; weft top; cd shop; weft compose ps")
            .ok()
    );
}
