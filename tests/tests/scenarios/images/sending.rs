//! `weft image send` and `weft stack deploy --build`, with real builders.

use std::collections::BTreeSet;

use weft_tests::{ARCHITECTURE, Docker, Host, Lab, Output, eventually, weft_binary};

use super::{TIMEOUT, load, shows, start};

const FOREIGN: &str = "s390x";

/// The user's machine. It sees only the builders that a test installs, and none of their state on
/// this machine.
struct Laptop<'a> {
    host: &'a Host,
    setup: String,
}

impl<'a> Laptop<'a> {
    /// The last host of the lab, connected to the first.
    fn new(lab: &'a Lab) -> Self {
        let (host, home) = (lab.hosts().last().expect("a host"), lab.dir().join("laptop"));
        let (home, weft) = (home.display(), weft_binary());
        host.sh(&format!(
            r#"mkdir -p {home}/bin {home}/lib; cd {home}
            for tool in buildah umoci; do ln -s $(command -v $tool) bin; done
            /bin/busybox --install -s bin; ln -s {} bin/weft
            printf '#!/bin/sh\n[ $1 = -G ] && exit; for last; do :; done; exec sh -c "$last"' >bin/ssh; chmod +x bin/ssh"#,
            weft.display()
        ))
        .ok();
        let setup = format!(
            "cd {home}; mount -t tmpfs none /run; mount --bind lib /var/lib; ln -s {} /run/weft
            export HOME={home} TMPDIR={home} PATH={home}/bin WEFT_HOST=ssh://server{}
            export STORAGE_DRIVER=vfs BUILDAH_ISOLATION=chroot DOCKER_HOST=unix://{}/sock",
            host.run_dir().display(),
            lab.host(1).uri().trim_start_matches("unix://"),
            Docker::dir(host).display(),
        );
        Self { host, setup }
    }

    fn sh(&self, script: &str) -> Output {
        self.host.run(&["unshare", "-m", "sh", "-ec", &format!("{}\n{script}", self.setup)])
    }

    fn write(&self, path: &str, text: &str) {
        self.sh(&format!("mkdir -p \"$(dirname '{path}')\"; cat >'{path}' <<'END'\n{text}\nEND"))
            .ok();
    }
}

/// Returns a cluster, and one more host without a daemon.
fn cluster(name: &str, managers: usize, workers: usize) -> Lab {
    let lab = Lab::new(name, managers + workers + 1);
    lab.hosts().take(managers + workers).for_each(start);
    lab.found(managers, workers);
    lab
}

const DOCKERFILE: &str = r#"FROM scratch AS app
COPY busybox /bin/
ARG WORD=default
ARG UNSET=default
ENV WORDS="$WORD $UNSET"
COPY version /
STOPSIGNAL SIGKILL
CMD ["/bin/busybox", "sleep", "1000000"]
FROM scratch
COPY missing /"#;

/// The Dockerfile is relative to the context: containers/podman-compose#1340 and #1550.
const SHOP: &str = "services:
  web:
    build: {context: my app, dockerfile: web.Dockerfile, target: app, args: [WORD, UNSET]}
    deploy: {mode: global, update_config: {monitor: 1ms, parallelism: 0}}";

fn builds_and_deploys(lab: &Lab, laptop: &Laptop<'_>) {
    laptop.write("shop/my app/web.Dockerfile", DOCKERFILE);
    laptop.write("shop/shop.yml", SHOP);
    laptop.write("shop/.env", "WORD='a; $(b)'");
    laptop.sh("cd shop/my*; cp /bin/busybox .; echo one >version").ok();
    let deploy =
        |flags: &str| laptop.sh(&format!("weft stack deploy {flags} -c shop/shop.yml Shop"));
    let runs = |expected: &str| {
        let script = "read version </version; echo $version $WORDS";
        let web = lab.host(2).container("Shop_web");
        assert_eq!(web.exec(&["/bin/busybox", "sh", "-c", script]).ok(), expected);
    };
    deploy("").refused(1, &["has no image yet", "--build"]);
    deploy("--build --plan").prints(&["+ service Shop_web"]);
    assert_eq!(lab.host(1).cli("images -q").ok(), "");
    deploy("--build").prints(&["Shop_web: built; sent 2 of 2 layers"]);
    runs("one a; $(b) default");
    deploy("--build").prints(&["sent 0 of 2 layers", "No changes"]);
    deploy("").prints(&["No changes"]);
    laptop.sh("rm shop/my*/version").ok();
    deploy("--build").refused(1, &["build Shop_web"]);
    laptop.write("shop/my app/version", "two");
    deploy("--build -q").prints(&["sent 1 of 2 layers"]);
    runs("two a; $(b) default");
    laptop.sh("weft image send shop_web").prints(&["shop_web:latest: sent 0 of 2 layers"]);
}

#[test]
fn buildah_builds_when_docker_does_not_answer() {
    let lab = cluster("build-buildah", 1, 1);
    let laptop = Laptop::new(&lab);
    laptop.sh("ln -s /usr/bin/docker bin").ok();
    builds_and_deploys(&lab, &laptop);
}

#[test]
#[ignore = "manual: needs Podman"]
fn podman_builds() {
    let lab = cluster("build-podman", 1, 1);
    let laptop = Laptop::new(&lab);
    laptop.sh("ln -s /usr/bin/podman bin; rm bin/buildah").ok();
    builds_and_deploys(&lab, &laptop);
}

#[test]
#[ignore = "soak: a further case"]
fn docker_builds() {
    let lab = cluster("build-docker", 1, 1);
    let laptop = Laptop::new(&lab);
    let _docker = Docker::start(laptop.host);
    // Debian's Docker lacks the containerd image store, which saves no image by its bare digits.
    let strict = r#"#!/bin/sh
        if echo "$*" | grep -Eqx 'save [0-9a-f]{64}'; then echo invalid name >&2; exit 1; fi
        exec /usr/bin/docker "$@""#;
    laptop.write("bin/docker", strict);
    laptop.sh("chmod +x bin/docker; rm bin/buildah").ok();
    builds_and_deploys(&lab, &laptop);
}

#[test]
fn keys_of_builds_are_used_or_refused() {
    let lab = cluster("build-keys", 1, 0);
    let laptop = Laptop::new(&lab);
    laptop.sh("mkdir app more; cp /bin/busybox app; echo TOKEN=t0 >app/.env; touch more/file").ok();
    let deploy = |build: &str, flags: &str| {
        let services = format!(
            "services:\n  a: {{image: app, scale: 0, build: {build}}}\n  b: {{image: 'app:latest', scale: 0}}"
        );
        laptop
            .write("app/s.yml", &format!("{services}\nsecrets: {{token: {{environment: TOKEN}}}}"));
        laptop.sh(&format!("weft stack deploy -d -c app/s.yml {flags} s"))
    };
    let inline = |steps: &str, keys: &str| {
        let start = r"FROM scratch\nCOPY busybox /bin/sh\n";
        deploy(&format!(r#"{{dockerfile_inline: "{start}{steps}", {keys}}}"#), "--build")
    };
    deploy("nowhere", "--build").refused(1, &["s.yml:2", "app/nowhere is not a directory"]);
    deploy("{contxt: .}", "--build").refused(1, &["build.contxt: unknown key"]);
    deploy(".", "--build --builder podman").refused(1, &["podman: not installed"]);
    inline("", &format!("platforms: [linux/{FOREIGN}]")).refused(1, &[FOREIGN, ARCHITECTURE]);
    assert_eq!(laptop.sh("weft images -q; weft service ls -q").ok(), "");
    deploy("{contxt: .}", "--resolve-image never").ok();

    let steps = r"RUN --mount=type=secret,id=token grep t0 /run/secrets/token\nCOPY --from=more file /\nHEALTHCHECK CMD checked";
    let keys = "secrets: [token], additional_contexts: [more=../more], labels: [made=here], no_cache: true, network: host";
    inline(steps, keys).prints(&["s_a: built", "s_b"]);
    laptop.sh("weft image inspect app").prints(&["checked", r#""made": "here""#]);
    let both =
        inline("", &format!("no_cache: true, platforms: [linux/{ARCHITECTURE}, linux/{FOREIGN}]"));
    assert_eq!(both.ok().matches("s_a: built").count(), 2, "{both}");
    laptop.sh("weft image inspect app").prints(&[ARCHITECTURE]);
}

#[test]
#[ignore = "soak: a further case"]
fn sent_image_takes_layers_from_nodes_and_survives_the_first() {
    let lab = cluster("send-copies", 3, 0);
    let laptop = Laptop::new(&lab);
    start(laptop.host);
    let id = load(&lab, laptop.host, "app:1", 2);
    let holders = format!("stored on {}, {}", lab.host(1).name(), lab.host(2).name());
    laptop.sh("weft image send app:1").prints(&["app:1: sent 3 of 3 layers", &holders]);
    assert_eq!(lab.host(3).cli("images -q").ok(), "");

    // The third manager has the name for another image.
    load(&lab, lab.host(3), "app:1", 1);
    let archive = laptop
        .sh(&format!("weft -H {} save app:1 | weft image send -i - other", lab.host(3).uri()));
    archive.prints(&["other:latest: sent 0 of 2 layers"]);
    laptop.sh("weft image send --from weft app:1").prints(&["sent 0 of 3 layers"]);
    shows(lab.host(3), &["image", "inspect", "app:1"], &id);

    lab.host(1).kill9();
    lab.host(2).cli("run --rm --pull never --network none app:1 echo runs").prints(&["runs"]);
}

#[test]
#[ignore = "soak: a further case"]
fn image_without_a_registry_outlives_the_nodes_that_had_it() {
    let lab = cluster("send-drained", 1, 2);
    let empty = lab.registry(5000);
    let deploy = |name: &str, holder: usize, layers: usize| {
        let image = format!("{}/{name}:1", empty.address);
        let id = load(&lab, lab.host(holder), &image, layers);
        let line = format!("service create -d --name {name} --replicas 0 {image} sleep 1000");
        lab.host(1).cli(&line).ok();
        id
    };
    let id = deploy("app", 3, 2);
    lab.host(1).cli("node update --availability drain n3").ok();
    for holder in [1, 2] {
        shows(lab.host(holder), &["images", "-aq", "--no-trunc"], &id);
    }
    let later = deploy("later", 2, 1);
    eventually("a new image gets its second copy", TIMEOUT, || {
        lab.host(1).cli("images -aq --no-trunc").has(&later)
    });
    lab.host(3).kill9();
    lab.host(1).cli("service scale app=1").ok();
}

#[test]
fn archives_are_sent_or_refused() {
    let lab = Lab::new("send-archives", 2);
    start(lab.host(1));
    let laptop = Laptop::new(&lab);
    let layers = "for n in 1 2; do yes content$n | head -c 3000000 >f; tar -cf $n.tar f; done";
    let [good, foreign] = [ARCHITECTURE, FOREIGN].map(|it| lab.build_image("app:1", it, layers));
    laptop.sh(&format!("cp {} good; cp {} foreign", good.display(), foreign.display())).ok();
    for (script, words) in [
        ("weft image send -i foreign", &["is for linux/s390x", ARCHITECTURE][..]),
        ("head -c 4000000 good | weft image send -i -", &["cut off"]),
        ("weft image send -i /bin/busybox", &["not a tar archive"]),
        ("weft image send ./good", &["-i FILE"]),
        ("weft image send absent", &["docker: not installed", "weft: no daemon"]),
        (
            "cp good bad; echo x | dd of=bad bs=1 seek=5000000 conv=notrunc 2>/dev/null; weft image send -qi bad",
            &["digest"],
        ),
    ] {
        laptop.sh(script).refused(1, words);
    }
    assert_eq!(lab.host(1).cli("images -q").ok(), "");
    // The first layer has arrived before the damaged one.
    let sent = laptop.sh("gzip good; weft image send -i good.gz").ok();
    assert!(sent.starts_with("app:1: sent 1 of 2 layers") && !sent.contains("MB"), "{sent}");

    let layout = "umoci init --layout oci; umoci new --image oci:1; umoci insert --image oci:1 /bin/busybox /echo";
    laptop.sh(&format!("{layout}; tar -C oci -c . | weft image send -i - echo")).ok();
    lab.host(1).cli("run --rm --pull never --network none echo /echo runs").prints(&["runs"]);
}

/// psviderski/uncloud#350, moby/moby#36295 and basecamp/kamal#270.
#[test]
#[ignore = "soak: builds or pulls several images"]
fn builds_are_collected_and_the_last_needed_copy_stays() {
    let lab = Lab::new("build-needs", 3);
    let (manager, worker) = (lab.host(1), lab.host(2));
    let store = format!("{}/images", worker.state_dir().display());
    worker.sh(&format!("mkdir -p {store}; mount -t tmpfs -o size=20m weft {store}")).ok();
    [manager, worker].into_iter().for_each(start);
    lab.found(1, 1);
    let laptop = Laptop::new(&lab);
    laptop.write("app/Dockerfile", "FROM scratch\nCOPY version /");
    laptop.write(
        "s.yml",
        "services: {web: {build: app, image: 'app:$TAG', hostname: h$R, scale: 0}}",
    );
    let deploy = "echo $n >app/version; TAG=$n weft stack deploy -d --build -c s.yml s";
    laptop.sh(&format!("n=1; for R in $(seq 10); do export R; {deploy}; n=2; done")).ok();
    let tags = |host: &Host| {
        let list = host.cli("images --format {{.Tag}}").ok();
        Vec::from_iter(BTreeSet::from_iter(list.lines())).join(" ")
    };
    worker.cli("image prune -af").ok();
    assert_eq!(tags(worker), "1 2", "the history has ten releases");
    laptop.sh(&format!("export n=3 R=11; {deploy}")).ok();
    worker.sh(&format!("cd {store}; touch -d '-1 hour' images/*; fallocate -l 18m fill")).ok();
    worker.restart();
    eventually("the oldest build is removed", TIMEOUT * 3, || {
        if tags(worker) == "2 3" { Ok(()) } else { Err(tags(worker)) }
    });

    load(&lab, manager, "loose:4", 1);
    manager.cli("service create -d --name loose --replicas 0 --no-resolve-image loose:4").ok();
    for prune in ["image prune -af --filter label!=a", "image prune -af", "system prune -af"] {
        manager.cli(prune).ok();
        assert_eq!(tags(manager), "2 3 4", "{prune}");
    }
    manager.cli("rmi -f loose:4").refused(1, &["needed by service loose"]);
    manager.cli("rmi app:2").prints(&["Deleted"]);
    worker.cli("rmi app:2").refused(1, &["needed by a service"]);
    assert_eq!(worker.cli("rmi -f app:2").ok(), "Untagged: app:2");

    manager.kill9();
    let blind = worker.cli("image prune -af");
    assert!(blind.code == 0 && blind.stderr.contains("no manager"), "{blind}");
    assert_eq!(tags(worker), "3 <none>");
}
