//! New contents of secrets that meet releases, jobs and one-off commands.

use std::fs;

use weft_tests::{Lab, Output, TIMEOUT, eventually};

use super::shell;

/// Release 2 fails when the file `gate/STACK` appears.
const SHOP: &str = r#"
x-base: &base
  image: ${IMAGE}
  stop_signal: KILL
  configs: [code]
  secrets: [pw]
  volumes: ["${PWD}/gate:/gate:ro"]
x-migrated: &migrated {migrate: {condition: service_completed_successfully}}
services:
  migrate:
    <<: *base
    command: [sh, /code, migration]
    deploy: {mode: replicated-job, restart_policy: {delay: 100ms}}
  nightly:
    <<: *base
    command: cat /code
    depends_on: *migrated
    x-weft-schedule: "@yearly"
    deploy: {mode: replicated-job}
  web:
    <<: *base
    command: [sh, -c, "sh /code program && exec sleep 1000"]
    depends_on: *migrated
    deploy:
      restart_policy: {delay: 100ms}
      update_config: {failure_action: "${ACTION}", monitor: "${MONITOR}", order: start-first}
      rollback_config: {monitor: 100ms}
configs: {code: {file: "${STACK}.code"}}
secrets: {pw: {file: "${STACK}.pw"}}
"#;

#[derive(Clone, Copy, Debug, PartialEq)]
enum Moment {
    Before,
    During,
    After,
}

struct Story<'a> {
    lab: &'a Lab,
    stack: String,
    /// The part of release 2 that fails: `migration` or `program`.
    broken: &'static str,
    action: &'static str,
}

impl Story<'_> {
    fn sh(&self, script: &str) -> Output {
        let Self { stack, action, .. } = self;
        shell(self.lab, 1, &format!("export IMAGE STACK={stack} ACTION={action}; {script}"))
    }

    fn shows(&self, script: &str, part: &str) {
        eventually(&format!("{}: {part}", self.stack), TIMEOUT, || self.sh(script).has(part));
    }

    fn deploy(&self, release: u32, flags: &str) {
        let Self { stack, broken, .. } = self;
        let fail = format!("until [ -e /gate/{stack} ]; do sleep 0.1; done; false");
        let code = match release {
            2 => format!("# code-2\n[ $1 != {broken} ] || {{ {fail}; }}\n"),
            _ => format!("# code-{release}\n"),
        };
        fs::write(self.lab.dir().join(format!("{stack}.code")), code).expect("the lab is writable");
        let monitor = if release == 2 { "1h" } else { "100ms" };
        self.sh(&format!("MONITOR={monitor} weft stack deploy {flags} -c shop.yml $STACK")).ok();
    }

    fn play(&self, rotation: Moment) {
        let pass = |moment: Moment, flags: &str| {
            if moment == rotation {
                let update = format!("weft secret update {flags} ${{STACK}}_pw $STACK.pw");
                self.sh(&format!("echo new >$STACK.pw; {update}")).ok();
            }
        };
        self.sh("echo old >$STACK.pw").ok();
        self.deploy(1, "-q");
        pass(Moment::Before, "-q");
        self.deploy(2, "-d");
        pass(Moment::During, "-d");
        self.sh("touch gate/$STACK").ok();
        let state = "weft service inspect -f '{{.UpdateStatus.State}}' ${STACK}_web";
        let end = if self.action == "pause" { "paused" } else { "rollback_completed" };
        self.shows(state, end);
        // A release that is held back keeps the new content back, too.
        pass(Moment::After, if self.action == "pause" { "-d" } else { "-q" });
        if self.action == "pause" {
            self.shows(state, end);
        } else {
            self.sh("weft service scale -q ${STACK}_web=0; weft service scale -q ${STACK}_web=1")
                .ok();
        }

        self.sh("weft exec ${STACK}_web cat /code").prints(&["code-1"]);
        let bad = if rotation == Moment::Before { "3 failed" } else { "2 failed" };
        self.sh("weft stack history --format '{{.Release}} {{.State}}' $STACK").prints(&[bad]);
        if self.broken == "migration" {
            self.sh("weft service run -q ${STACK}_nightly").ok();
            self.shows("weft service logs ${STACK}_nightly", "code-1");
        }
        if self.broken == "migration" && self.action == "rollback" {
            let tasks =
                self.sh("weft service ps --format '{{.DesiredState}}' ${STACK}_migrate").ok();
            assert!(!tasks.contains("Running") && !tasks.contains("Ready"), "{tasks}");
        }
        self.deploy(3, "-q");
        self.sh("weft stack rollback -q $STACK").ok();
        self.sh("weft exec ${STACK}_web cat /code /run/secrets/pw").prints(&["code-1", "new"]);
        self.sh("weft service run -q ${STACK}_nightly").ok();
        let runs = self.sh("weft service logs ${STACK}_nightly").ok();
        assert!(!runs.contains("code-2") && !runs.contains("code-3"), "{}: {runs}", self.stack);
    }
}

#[test]
#[ignore = "soak: takes over half a minute"]
fn rotation_at_any_moment_leaves_a_bad_release_as_it_is() {
    let lab = &Lab::cluster("rotations", 1, 0);
    fs::write(lab.dir().join("shop.yml"), SHOP).unwrap();
    fs::create_dir(lab.dir().join("gate")).unwrap();
    let failures = [("migration", "rollback"), ("migration", "pause"), ("program", "rollback")];
    for (broken, action) in failures {
        std::thread::scope(|scope| {
            for rotation in [Moment::Before, Moment::During, Moment::After] {
                let stack = format!("{broken}-{action}-{rotation:?}").to_lowercase();
                scope.spawn(move || Story { lab, stack, broken, action }.play(rotation));
            }
        });
    }
}

const FUSSY: &str = "sh -c '! grep -q bad /run/secrets/pw && exec sleep 1000'";

#[test]
#[ignore = "soak: a further case"]
fn slots_that_two_updates_have_not_reached_keep_their_content() {
    let lab = Lab::cluster("second-rotation", 1, 0);
    let sh = |script: &str| shell(&lab, 1, script);
    sh(&format!(
        "echo jan | weft secret create pw -
         weft service create -q --name web --replicas 3 --secret pw --stop-signal KILL --restart-delay 100ms $IMAGE {FUSSY}
         weft service update -d --update-delay 1h web
         echo feb | weft secret update -d pw -"
    ))
    .ok();
    let contents = "for slot in 1 2 3; do weft exec web.$slot cat /run/secrets/pw || true; done";
    eventually("one slot has the second content", TIMEOUT, || sh(contents).has("feb"));
    assert_eq!(sh("echo bad | weft secret update -q pw -").code, 1);
    let repeated = sh("echo bad | weft secret update -q pw -");
    assert!(repeated.code == 1 && repeated.stderr.contains("paused"), "{repeated}");

    let before = sh(contents).ok().matches("jan").count();
    assert!(before > 0);
    sh("weft kill $(weft ps -q) || true").ok();
    eventually("the old tasks are back", TIMEOUT, || match sh(contents).text()? {
        shown if shown.matches("jan").count() == before => Ok(()),
        shown => Err(shown),
    });
}

#[test]
#[ignore = "soak: a further case"]
fn deployment_judges_the_other_users_of_its_secret_and_rolls_back_without_it() {
    let lab = Lab::cluster("shared-secret", 1, 0);
    let sh = |script: &str| shell(&lab, 1, script);
    let file = |secret: &str| {
        format!(
            "services:
  web:
    image: {}
    command: {FUSSY}
    stop_signal: KILL
    secrets: [pw]
    deploy: {{update_config: {{failure_action: rollback, monitor: 2s}}}}
secrets: {{pw: {secret}}}",
            lab.image()
        )
    };
    fs::write(lab.dir().join("db.yml"), file("{file: pw}")).unwrap();
    fs::write(lab.dir().join("shop.yml"), file("{external: true, name: db_pw}")).unwrap();
    sh("echo jan >pw; weft stack deploy -q -c db.yml db; weft stack deploy -q -c shop.yml shop")
        .ok();
    sh("echo bad >pw; weft stack deploy --plan -c db.yml db").prints(&["~ service shop_web"]);
    sh("! weft stack deploy -q -c db.yml db 2>&1").prints(&["service shop_web: rolled back"]);
    sh("weft stack rollback -q db; weft exec db_web cat /run/secrets/pw").prints(&["jan"]);
}

#[test]
#[ignore = "soak: a further case"]
fn stale_file_is_refused_also_after_a_rollback() {
    let lab = Lab::cluster("stale-file", 1, 0);
    let sh = |script: &str| shell(&lab, 1, script);
    let file = "services:
  web: {image: '${IMAGE}', command: 'sleep ${RELEASE}', secrets: [pw], deploy: {replicas: 0}}
secrets: {pw: {content: jan}}";
    fs::write(lab.dir().join("s.yml"), file).unwrap();
    sh("export IMAGE; for release in 1 2; do RELEASE=$release weft stack deploy -q -c s.yml s; done
        echo feb | weft secret update -q s_pw -
        weft stack rollback -q s")
    .prints(&["Release 1 of s"]);
    sh("IMAGE=$IMAGE RELEASE=3 weft stack deploy -c s.yml s")
        .refused(1, &["would overwrite secret s_pw"]);
}

#[test]
#[ignore = "soak: a further case"]
fn one_off_command_from_an_old_checkout_changes_nothing_for_the_services() {
    let lab = Lab::cluster("old-checkout", 1, 0);
    let sh = |script: &str| shell(&lab, 1, script);
    let file = format!(
        "name: s
x-base: &base {{image: '{}', init: true, secrets: [pw], configs: [code]}}
services:
  web: {{<<: *base, command: sleep 1000, deploy: {{update_config: {{monitor: 100ms}}}}}}
  nightly:
    <<: *base
    command: sh -c 'echo $$(cat /code /run/secrets/pw)'
    x-weft-schedule: '@yearly'
    deploy: {{mode: replicated-job}}
secrets: {{pw: {{file: pw}}}}
configs: {{code: {{file: code}}}}",
        lab.image()
    );
    fs::write(lab.dir().join("compose.yaml"), file).unwrap();
    let old = "echo one >code; echo jan >pw";
    let new = "echo two >code; echo feb >pw";
    sh(&format!("{old}; weft compose up -q; {new}; weft compose up -q")).ok();
    let run = sh(&format!("{old}; weft compose run web cat /code /run/secrets/pw 2>&1"));
    run.prints(&["one", "feb", "secret s_pw differs from the files"]);

    sh("weft service run -q s_nightly").ok();
    eventually("the job has run", TIMEOUT, || sh("weft service logs s_nightly").has("two feb"));
    assert_eq!(sh("weft stack history --format '{{.Release}}' s").ok(), "1\n2");
    let plan = sh(&format!("{new}; weft compose up --plan 2>&1")).ok();
    assert!(!plan.contains("by hand"), "{plan}");

    sh("echo mar | weft secret update -q s_pw -").ok();
    sh("weft service run s_nightly -- cat /run/secrets/pw").prints(&["mar"]);
}
