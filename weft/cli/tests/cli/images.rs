//! Runs commands for images, volumes and registries against a fake daemon, and checks requests,
//! output and exit codes.

use crate::fake::{Daemon, NOW};
use tonic::Status;
use weft_cli::commands::Terminal;
use weft_proto::v1::*;
use weft_proto::well_known::Timestamp;

const CONFIG: &str = r#"{
    "architecture": "amd64", "os": "linux",
    "config": {"Cmd": ["nginx"], "Env": ["A=1"], "Labels": {"team": "web"}},
    "rootfs": {"type": "layers", "diff_ids": []},
    "history": [
        {"created": "2027-01-15T07:00:00Z", "created_by": "ADD rootfs.tar / # buildkit"},
        {"created": "2027-01-15T07:30:00Z", "created_by": "CMD [\"nginx\"]", "comment": "buildkit",
         "empty_layer": true}
    ]
}"#;

fn digest(digit: &str) -> String {
    format!("sha256:{}", digit.repeat(64))
}

fn image(digit: &str, tags: &[&str], age: i64) -> Image {
    Image {
        id: digest(digit),
        tags: tags.iter().map(|&tag| tag.to_owned()).collect(),
        created: Some(Timestamp { seconds: NOW - age, nanos: 0 }),
        size: 187_654_321,
        layers: vec![digest("9")],
        ..Default::default()
    }
}

fn daemon() -> Daemon {
    let daemon = Daemon::start();
    let mut nginx = image("a", &["docker.io/library/nginx:1.27"], 3600);
    nginx.digests = vec![format!("docker.io/library/nginx@{}", digest("d"))];
    let other = r#"{"os": "linux", "architecture": "arm64", "rootfs": {}}"#;
    daemon.fake.state().images = vec![
        (image("c", &[], 86_400 * 3), other.to_owned()),
        (nginx, CONFIG.to_owned()),
        (image("b", &["reg.example:5000/team/app:latest"], 60), other.to_owned()),
    ];
    daemon
}

fn layer(name: &str, state: &str) -> PullImageResponse {
    let (layer, state) = (name.to_owned(), state.to_owned());
    let progress = LayerProgress { layer, state, ..Default::default() };
    PullImageResponse { event: Some(pull_image_response::Event::Layer(progress)) }
}

fn pulled(name: &str, new: bool) -> PullImageResponse {
    let pulled = PulledImage { name: name.into(), id: digest("a"), digest: digest("d"), new };
    PullImageResponse { event: Some(pull_image_response::Event::Pulled(pulled)) }
}

#[tokio::test]
async fn lists() {
    let daemon = daemon();
    insta::assert_snapshot!(daemon.run("images").await.out, @r"
    REPOSITORY                  TAG       IMAGE ID       CREATED              SIZE
    reg.example:5000/team/app   latest    bbbbbbbbbbbb   About a minute ago   188MB
    nginx                       1.27      aaaaaaaaaaaa   About an hour ago    188MB
    <none>                      <none>    cccccccccccc   3 days ago           188MB
    ");
    let nginx = digest("a");
    let table: &[(&str, String)] = &[
        ("images -q nginx", "aaaaaaaaaaaa\n".into()),
        ("image ls -q --no-trunc ngin*:1.*", format!("{nginx}\n")),
        ("images -q -f dangling=true", "cccccccccccc\n".into()),
        ("images -q -f label=team=web", "aaaaaaaaaaaa\n".into()),
        ("images -q -f since=nginx:1.27", "bbbbbbbbbbbb\n".into()),
        ("images -q -f before=nginx:1.27", "cccccccccccc\n".into()),
        ("images --format {{.Repository}}:{{.Tag}} nginx", "nginx:1.27\n".into()),
        ("images --format {{.Digest}} nginx", format!("{}\n", digest("d"))),
    ];
    for (line, wanted) in table {
        let found = daemon.run(line).await;
        assert_eq!((found.code, &found.out), (0, wanted), "{line} {}", found.err);
    }
    let found = daemon.run("images --digests nginx").await.out;
    assert!(found.starts_with("REPOSITORY   TAG       DIGEST"), "{found}");
    assert_eq!(daemon.run("images -f size=1").await.code, 2);
}

#[tokio::test]
async fn inspect_and_history() {
    let daemon = daemon();
    let format = "{{index .RepoTags 0}} {{.Id}} {{.Config.Cmd}} {{.Config.User}}{{.Os}}";
    let wanted = format!("nginx:1.27 {} [nginx] linux\n", digest("a"));
    for command in ["image inspect", "inspect"] {
        let found = daemon.run(&format!("{command} -f '{format}' nginx:1.27")).await;
        assert_eq!(found.out, wanted, "{command}");
    }
    insta::assert_snapshot!(daemon.run("history nginx:1.27").await.out, @r#"
    IMAGE          CREATED             CREATED BY                    SIZE      COMMENT
    aaaaaaaaaaaa   30 minutes ago      CMD ["nginx"]                 0B        buildkit
    <missing>      About an hour ago   ADD rootfs.tar / # buildkit   188MB
    "#);
    let found = daemon.run("image inspect nope").await;
    let wanted = "error: image inspect nope: No such image: nope\n";
    assert_eq!((found.code, found.out.as_str(), found.err.as_str()), (1, "[]\n", wanted));
}

#[tokio::test]
async fn pull_progress() {
    let daemon = daemon();
    let name = "docker.io/library/nginx:latest";
    let events = [
        layer("aaaaaaaaaaaa", "Pulling fs layer"),
        layer("bbbbbbbbbbbb", "Already exists"),
        layer("aaaaaaaaaaaa", "Pulling fs layer"),
        layer("aaaaaaaaaaaa", "Pull complete"),
    ];
    for new in [true, false, true, true] {
        let all = events.iter().cloned().chain([pulled(name, new)]).collect();
        daemon.fake.state().pulls.push_back(all);
    }
    let tail = format!("Digest: {}\nStatus: ", digest("d"));
    let found = daemon.run("pull nginx").await;
    let wanted = format!(
        "Using default tag: latest\nlatest: Pulling from library/nginx\n\
         aaaaaaaaaaaa: Pulling fs layer\nbbbbbbbbbbbb: Already exists\naaaaaaaaaaaa: Pull complete\n\
         {tail}Downloaded newer image for nginx:latest\n{name}\n"
    );
    assert_eq!((found.code, found.out, found.err), (0, wanted, String::new()));
    let found = daemon.run("image pull --platform linux/arm64 nginx:latest").await;
    assert!(found.out.contains("Image is up to date for nginx:latest\n"), "{}", found.out);
    assert_eq!(daemon.run("pull -q nginx").await.out, format!("{name}\n"));
    let terminal = Terminal { out: true, err: true };
    let found = daemon.run_on(terminal, "pull nginx:latest").await.out;
    assert!(found.contains("\u{1b}[2A\r\u{1b}[2Kaaaaaaaaaaaa: Pull complete\n"), "{found:?}");
    assert_eq!(daemon.fake.state().pulled[1].platform, "linux/arm64");

    let found = daemon.run("pull nginx:nope").await;
    let wanted = "error: pull nginx:nope: manifest for nginx:nope not found: manifest unknown\n";
    assert_eq!((found.code, found.out.as_str(), found.err.as_str()), (1, "", wanted));
    let found = daemon.run("pull Nginx").await;
    assert!(found.err.contains("(library/Nginx) must be lowercase"), "{}", found.err);
    assert_eq!((found.code, daemon.fake.state().pulled.len()), (1, 5));
}

#[tokio::test]
async fn push_with_stored_credentials() {
    let daemon = daemon();
    // "user:secret"
    let config = r#"{"auths": {"reg.example:5000": {"auth": "dXNlcjpzZWNyZXQ="}}}"#;
    std::fs::write(daemon.docker_config(), config).unwrap();
    let found = daemon.run("push reg.example:5000/team/app").await;
    let wanted = format!(
        "Using default tag: latest\nThe push refers to repository [reg.example:5000/team/app]\n\
         aaaaaaaaaaaa: Preparing\naaaaaaaaaaaa: Pushed\nlatest: digest: {} size: 528\n",
        digest("d")
    );
    assert_eq!((found.code, found.out, found.err), (0, wanted, String::new()));
    let found = daemon.run("push -q -a nginx").await;
    assert_eq!((found.code, found.out.as_str()), (0, "docker.io/library/nginx\n"));
    let state = daemon.fake.state();
    let sent = state.pushed[0].credentials.as_ref().unwrap();
    assert_eq!((sent.username.as_str(), sent.password.as_str()), ("user", "secret"));
    assert_eq!(state.pushed[1].name, "docker.io/library/nginx:1.27");
    assert_eq!(state.pushed[1].credentials, None);
}

#[tokio::test]
async fn unreadable_credentials_are_a_warning() {
    let daemon = daemon();
    std::fs::write(daemon.docker_config(), "{").unwrap();
    daemon.fake.state().pulls.push_back(vec![pulled("docker.io/library/a:1", true)]);
    let found = daemon.run("pull a:1").await;
    assert!(found.code == 0 && found.err.starts_with("warning: "), "{found:?}");
}

#[tokio::test]
async fn tag_remove_and_prune() {
    let daemon = daemon();
    let (a, b) = (digest("a"), digest("b"));
    let table: &[(&str, u8, String, &str)] = &[
        ("tag nginx:1.27 web:1", 0, String::new(), ""),
        ("tag nope web:1", 1, String::new(), "error: tag nope: No such image: nope\n"),
        (
            "rmi nginx:1.27 nope bbbb",
            1,
            format!(
                "Untagged: nginx:1.27\nDeleted: {a}\nUntagged: reg.example:5000/team/app:latest\n\
                 Deleted: {b}\n"
            ),
            "error: rmi nope: No such image: nope\n",
        ),
        ("rmi -f nope", 0, String::new(), "error: rmi nope: No such image: nope\n"),
        (
            "image prune -a -f",
            0,
            "Deleted Images:\nuntagged: old:1\ndeleted: sha256:01\n\n\
             Total reclaimed space: 1.5MB\n"
                .into(),
            "",
        ),
    ];
    for (line, code, out, err) in table {
        let found = daemon.run(line).await;
        assert_eq!((found.code, &found.out, found.err.as_str()), (*code, out, *err), "{line}");
    }
    assert_eq!(daemon.fake.state().operations, ["tag nginx:1.27 web:1"]);
}

#[tokio::test]
async fn load_and_save() {
    let daemon = daemon();
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("images.tar");
    let file = path.to_str().unwrap();
    let archive = vec![7u8; 3 << 20];
    std::fs::write(&path, &archive).unwrap();
    let found = daemon.run(&format!("load -i {file}")).await;
    let wanted = format!(
        "Loaded image ID: {}\nLoaded image: nginx:1.27\n\
         Loaded image: reg.example:5000/team/app:latest\n",
        digest("c")
    );
    assert_eq!((found.code, found.out, found.err), (0, wanted, String::new()));
    assert!(daemon.fake.state().loaded == archive);
    for bad in ["/does/not/exist", dir.path().to_str().unwrap()] {
        let found = daemon.run(&format!("load -i {bad}")).await;
        assert_eq!((found.code, found.out.as_str()), (1, ""), "{}", found.err);
        assert!(found.err.starts_with(&format!("error: load {bad}: ")), "{}", found.err);
    }

    assert_eq!(daemon.run("save nginx:1.27").await.out, "one two");
    assert_eq!(daemon.run(&format!("save -o {file} nginx:1.27")).await.code, 0);
    assert_eq!(std::fs::read(&path).unwrap(), b"one two");
    let other = dir.path().join("other.tar");
    assert_eq!(daemon.run(&format!("save -o {} nope", other.display())).await.code, 1);
    let files = std::fs::read_dir(dir.path()).unwrap().count();
    assert_eq!(files, 1, "a failed command leaves no file");
    let found = daemon.run_on(Terminal { out: true, err: true }, "save nginx:1.27").await;
    assert_eq!((found.code, found.out.as_str()), (1, ""));
    assert!(found.err.contains("cowardly refusing to save to a terminal\nhint: "), "{}", found.err);
}

#[tokio::test]
async fn login_and_logout() {
    let daemon = Daemon::start();
    let login = |password| format!("login -u me -p {password} reg.example");
    let found = daemon.run(&login("wrong")).await;
    assert_eq!(found.code, 1);
    assert!(found.err.contains("incorrect username or password"), "{}", found.err);
    assert!(!daemon.docker_config().exists());

    let found = daemon.run(&login("secret")).await;
    assert_eq!((found.code, found.out.as_str()), (0, "Login Succeeded\n"), "{}", found.err);
    assert!(found.err.contains("stored unencrypted in"), "{}", found.err);
    let stored = std::fs::read_to_string(daemon.docker_config()).unwrap();
    assert!(stored.contains("reg.example") && !stored.contains("secret"), "{stored}");
    assert_eq!(daemon.run("login reg.example").await.out, "Login Succeeded\n");
    let sent: Vec<_> =
        daemon.fake.state().logins.iter().map(|login| login.credentials.clone()).collect();
    assert!(sent.len() == 2 && sent[0] == sent[1], "{sent:?}");

    daemon.fake.state().identity_token = "token".into();
    assert_eq!(daemon.run("login -u me -p x").await.code, 0);
    assert_eq!(daemon.fake.state().logins[2].server, "");
    let stored = std::fs::read_to_string(daemon.docker_config()).unwrap();
    assert!(stored.contains("\"identitytoken\": \"token\""), "{stored}");

    let logout = "logout https://reg.example/v2/";
    assert_eq!(daemon.run(logout).await.out, "Removing login credentials for reg.example\n");
    assert_eq!(daemon.run(logout).await.out, "Not logged in to reg.example\n");
}

#[tokio::test]
async fn run_pulls_missing_images() {
    let missing = || {
        let status = Status::not_found("No such image: nginx:latest");
        weft_proto::convert::status::missing_image(status, "nginx:latest")
    };
    let name = "docker.io/library/nginx:latest";
    let daemon = Daemon::start();
    daemon.fake.state().refuse.push_back(missing());
    daemon.fake.state().pulls.push_back(vec![layer("aaaa", "Pull complete"), pulled(name, true)]);
    let found = daemon.run("run -d nginx").await;
    assert_eq!((found.code, found.out), (0, format!("{}\n", "c".repeat(64))));
    let wanted = format!(
        "Unable to find image 'nginx:latest' locally\nlatest: Pulling from library/nginx\n\
         aaaa: Pull complete\nDigest: {}\nStatus: Downloaded newer image for nginx:latest\n",
        digest("d")
    );
    assert!(found.err.starts_with(&wanted), "{}", found.err);
    let operations = daemon.fake.state().operations.clone();
    assert_eq!(operations[..2], ["pull nginx", "create "]);
    let ids = daemon.fake.state().request_ids.clone();
    assert_ne!(ids[0], ids[1], "the first request was answered");

    daemon.fake.state().pulls.push_back(vec![pulled(name, false)]);
    let found = daemon.run("create -q --pull always nginx").await;
    assert_eq!(found.err, "warning: no memory limit: no cgroup controller\n");
    daemon.fake.state().refuse.push_back(missing());
    let found = daemon.run("run --pull=never nginx").await;
    assert_eq!(
        (found.code, found.err.as_str()),
        (125, "error: run: No such image: nginx:latest\n")
    );
    daemon.fake.state().refuse.push_back(missing());
    let found = daemon.run("run nginx").await;
    assert_eq!(found.code, 125);
    assert!(found.err.ends_with("not found: manifest unknown\n"), "{}", found.err);
}

#[tokio::test]
async fn run_with_another_platform() {
    let daemon = daemon();
    let name = "docker.io/library/nginx:1.27";
    let line = |platform| format!("create --platform {platform} nginx:1.27");
    assert_eq!(daemon.run(&line("linux/amd64")).await.code, 0);
    assert!(daemon.fake.state().pulled.is_empty());
    daemon.fake.state().pulls.push_back(vec![pulled(name, true)]);
    assert_eq!(daemon.run(&line("linux/arm64")).await.code, 0);
    assert_eq!(daemon.fake.state().pulled[0].platform, "linux/arm64");
    let found = daemon.run("run --pull never --platform linux/arm64 nginx:1.27").await;
    let wanted = "error: run: the local image nginx:1.27 is for linux/amd64\n";
    assert_eq!((found.code, found.err.as_str()), (125, wanted));
    let found = daemon.run("run --platform linux/arm64 rootfs:/srv sh").await;
    assert_eq!(found.code, 125);
    assert_eq!(daemon.fake.state().runs.len(), 2);
}

#[tokio::test]
async fn volumes() {
    let daemon = Daemon::start();
    let volume = |name: &str, used_by: &[&str]| Volume {
        name: name.into(),
        mountpoint: format!("/var/lib/weft/volumes/{name}/_data"),
        labels: [("team".to_owned(), name.to_owned())].into(),
        used_by: used_by.iter().map(|&name| name.to_owned()).collect(),
        ..Default::default()
    };
    daemon.fake.state().volumes = vec![volume("data", &[]), volume("busy", &["web"])];
    let path = "/var/lib/weft/volumes/data/_data";
    let table: &[(&str, u8, String)] = &[
        ("volume ls", 0, "DRIVER    VOLUME NAME\nlocal     busy\nlocal     data\n".into()),
        ("volume ls -q -f dangling=true", 0, "data\n".into()),
        ("volume ls -q --filter label=team=busy", 0, "busy\n".into()),
        ("volume inspect -f {{.Mountpoint}} data", 0, format!("{path}\n")),
        ("inspect -f {{.Mountpoint}} data", 0, format!("{path}\n")),
        ("volume inspect nope", 1, "[]\n".into()),
        ("volume create --label a=b -o type=tmpfs db", 0, "db\n".into()),
        ("volume create", 0, format!("{}\n", "f".repeat(64))),
        ("volume create -d rexray db", 0, "db\n".into()),
        ("volume rm data busy", 1, "data\n".into()),
        ("volume prune -f", 0, "Deleted Volumes:\n0123\n\nTotal reclaimed space: 2kB\n".into()),
    ];
    for (line, code, out) in table {
        let found = daemon.run(line).await;
        assert_eq!((found.code, &found.out), (*code, out), "{line} {}", found.err);
    }
    let created = daemon.fake.state().created_volumes.clone();
    assert_eq!((created[0].name.as_str(), created.len()), ("db", 3));
    assert_eq!(created[0].options["type"], "tmpfs");
    assert_eq!((created[1].driver.as_str(), created[2].driver.as_str()), ("", "rexray"));
}

#[tokio::test]
async fn containers_with_volumes() {
    let daemon = Daemon::start();
    let mount = |source: &str| Mount {
        r#type: "volume".into(),
        source: source.into(),
        target: format!("/{source}"),
        ..Default::default()
    };
    let spec = ContainerSpec { entrypoint: vec!["sh".into()], ..Default::default() };
    let volume = |name: &str, anonymous| Volume {
        name: name.into(),
        mountpoint: format!("/volumes/{name}"),
        used_by: vec!["web".into()],
        anonymous,
        ..Default::default()
    };
    {
        let mut state = daemon.fake.state();
        state.volumes = vec![volume("data", false), volume("0123", true)];
        state.containers = vec![Container {
            name: "web".into(),
            image: "nginx".into(),
            image_id: digest("a"),
            mounts: vec![mount("data")],
            args: vec!["sh".into(), "-c".into()],
            run: Some(RunSpec { container: Some(spec), ..Default::default() }),
            ..Default::default()
        }];
    }
    let format = "{{range .Mounts}}{{.Type}} {{.Name}} {{.Source}}{{end}} {{.Config.Entrypoint}} \
                  {{.Config.Cmd}} {{.Config.Image}} {{.Image}}";
    let found = daemon.run(&format!("inspect -f '{format}' web")).await;
    let wanted = format!("volume data /volumes/data [sh] [-c] nginx {}\n", digest("a"));
    assert_eq!(found.out, wanted, "{}", found.err);
    for ancestor in ["nginx", "nginx:latest", "aaaaaaaaaaaa"] {
        let line =
            "ps -a --format '{{.Names}} {{.LocalVolumes}}' -f ancestor=".to_owned() + ancestor;
        assert_eq!(daemon.run(&line).await.out, "web 1\n", "{ancestor}");
    }
    assert_eq!(daemon.run("rm -v web").await.out, "web\n");
    assert_eq!(daemon.fake.state().operations, ["rm web", "volume rm 0123"]);
}
