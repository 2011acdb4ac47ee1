//! Each harmful change through each entrance. None may alter what the guard protects.

use std::fs;

use serde_json::{Value, json};
use weft_client::{Client, call, request_id};
use weft_proto::v1;
use weft_tests::{Lab, Output, weft_binary};

use crate::docker_api::{CLIENTS, ScriptLab};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Entrance {
    Command,
    Plan,
    Stack,
    Compose,
    GrpcStack,
    GrpcService,
    Docker,
}

const ENTRANCES: [Entrance; 7] = [
    Entrance::Command,
    Entrance::Plan,
    Entrance::Stack,
    Entrance::Compose,
    Entrance::GrpcStack,
    Entrance::GrpcService,
    Entrance::Docker,
];

struct Harm {
    /// Also the name of its stack.
    name: &'static str,
    /// Changes the plain file to the one that is deployed first.
    before: fn(&mut Value),
    /// A command that follows that deployment.
    by_hand: &'static str,
    /// Changes the plain file to the harmful one.
    after: fn(&mut Value),
    /// The same change without a file.
    command: &'static str,
    /// Prints what is protected.
    probe: &'static str,
    refusal: &'static str,
    /// The entrances that have no words for the change.
    lacking: &'static [Entrance],
    /// A command that asks for the change, and so shows that the probe would notice it.
    on_purpose: &'static str,
}

const HARMS: [Harm; 9] = [
    Harm {
        name: "certificate",
        before: |_| {},
        by_hand: "for it in one other; do openssl req -x509 -newkey ed25519 -nodes -keyout - -subj /CN=x \
                  -addext subjectAltName=DNS:certificate.test | weft secret create $it -; done
                  weft service create -d --name holder $IMAGE sleep 1000
                  weft route create -d --certificate one certificate.test/api holder:80",
        after: |file| {
            file["secrets"]["other"] = json!({ "external": true });
            file["services"]["db"]["x-weft-routes"] =
                json!([{ "name": "certificate.test", "port": 80, "certificate": "other" }]);
        },
        command: "route create -d --certificate other certificate.test certificate_db:80",
        probe: "route ls | grep -c other || true",
        refusal: "a host has one certificate",
        lacking: &[Entrance::Docker],
        on_purpose: "weft route create -d --replace --certificate other certificate.test/api holder:80",
    },
    Harm {
        name: "rule",
        before: |_| {},
        by_hand: "weft service create -d --name rule_web $IMAGE sleep 1000",
        after: |file| file["services"]["db"]["x-weft-accept"] = json!(["/web"]),
        command: "service update -d --accept web rule_db",
        probe: "service inspect rule_db | grep -c Accept || true",
        refusal: "that service is named rule_web",
        lacking: &[Entrance::Docker],
        on_purpose: "weft service update -d --accept rule_web rule_db",
    },
    Harm {
        name: "logs",
        before: |_| {},
        by_hand: "true",
        after: |file| file["services"]["db"]["logging"] = json!({ "driver": "gelf" }),
        command: "service update -d --log-driver gelf logs_db",
        probe: "service inspect logs_db | grep -c LogDriver || true",
        refusal: "would send no logs",
        lacking: &[],
        on_purpose: "weft service update -d --log-driver local logs_db",
    },
    Harm {
        name: "used",
        before: |_| {},
        // The update pauses at its first task, and a rollback needs the secret.
        by_hand: "weft service update -q --secret-rm used_key --args false used_db || true",
        after: |file| {
            file["services"]["db"]["secrets"] = json!([]);
            file["services"]["db"]["command"] = json!(["false"]);
            file["secrets"] = json!({});
        },
        command: "secret rm used_key",
        probe: "secret ls -q -f name=used_key",
        refusal: "is in use",
        // A deployment leaves what is in use, and succeeds.
        lacking: &[
            Entrance::Plan,
            Entrance::Stack,
            Entrance::Compose,
            Entrance::GrpcStack,
            Entrance::GrpcService,
            Entrance::Docker,
        ],
        on_purpose: "weft service rm used_db; weft secret rm used_key",
    },
    Harm {
        name: "access",
        before: |file| route(file, json!({ "allow": ["192.0.2.0/24"] })),
        by_hand: "true",
        after: |file| route(file, json!({})),
        command: "route create -d --replace --no-tls access.test access_db:80",
        probe: "route inspect access.test | grep -c 192.0.2 || true",
        refusal: "would open access",
        lacking: &[Entrance::Docker],
        on_purpose: "weft stack deploy -d --open-access -c after.yml access",
    },
    Harm {
        name: "writer",
        before: |_| {},
        by_hand: "true",
        after: |file| file["services"] = json!({ "renamed": file["services"]["db"].take() }),
        command: "service create -d --name writer_renamed --mount src=writer_data,dst=/data $IMAGE sleep 1000",
        probe: "service ls -q -f name=writer",
        refusal: "writer_data",
        lacking: &[],
        on_purpose: "weft stack deploy -d --prune -c after.yml writer",
    },
    Harm {
        name: "image",
        before: |_| {},
        by_hand: "true",
        after: |file| file["services"]["db"]["image"] = json!("127.0.0.1:1/silent:1"),
        command: "service update -d --image 127.0.0.1:1/silent:1 image_db",
        probe: "service inspect -f '{{json .Spec}}' image_db | grep -c silent || true",
        refusal: "image 127.0.0.1:1/silent:1",
        lacking: &[],
        on_purpose: "weft stack deploy -d --resolve-image never -c after.yml image",
    },
    Harm {
        name: "password",
        before: |_| {},
        by_hand: "true",
        after: |file| route(file, json!({ "basic-auth": "key" })),
        command: "route create -d --no-tls --basic-auth password_key password.test password_db:80",
        probe: "route ls | grep -c password.test || true",
        refusal: "passwords in the clear",
        lacking: &[Entrance::Docker],
        on_purpose: "weft cluster update --trusted-proxy 192.0.2.1; weft stack deploy -d -c after.yml password",
    },
    Harm {
        name: "secret",
        before: |_| {},
        by_hand: "echo user:new | weft secret update -d secret_key -",
        after: |_| {},
        command: "",
        probe: "secret inspect -f '{{.Digest}}' secret_key",
        refusal: "would overwrite secret",
        lacking: &[Entrance::Command, Entrance::GrpcService],
        on_purpose: "weft stack deploy -d --overwrite-secrets -c after.yml secret",
    },
];

fn route(file: &mut Value, mut route: Value) {
    route["name"] = json!(format!("{}.test", file["x-name"].as_str().expect("a name")));
    (route["port"], route["tls"]) = (json!(80), json!(false));
    file["services"]["db"]["x-weft-routes"] = json!([route]);
}

#[test]
fn no_entrance_passes_a_guard() {
    let scripts = ScriptLab::new("entrances", 1, &[]);
    let site = Site(&scripts.lab);
    let archive = site.0.image_archive("app:1");
    site.sh(&format!(
        "weft cluster init --advertise-addr 10.99.0.1; weft load -i {}",
        archive.display()
    ))
    .ok();
    site.sh("echo user:old >key").ok();
    for harm in &HARMS {
        site.write("before.yml", harm, harm.before);
        site.write("after.yml", harm, harm.after);
        site.sh(&format!("weft stack deploy -q -c before.yml {}; {}", harm.name, harm.by_hand))
            .ok();
        let probe = || site.sh(&format!("weft {}", harm.probe)).ok();
        let protected = probe();
        for entrance in ENTRANCES {
            let (answer, cell) = (site.attempt(harm, entrance), (harm.name, entrance));
            if !harm.lacking.contains(&entrance) {
                let is_refused = answer.as_ref().is_err_and(|text| text.contains(harm.refusal));
                assert!(is_refused, "{cell:?}: {answer:?}");
            }
            assert_eq!(probe(), protected, "{cell:?}: {answer:?}");
        }
        site.sh(harm.on_purpose).ok();
        assert_ne!(probe(), protected, "{}", harm.name);
    }
}

struct Site<'a>(&'a Lab);

impl Site<'_> {
    fn sh(&self, script: &str) -> Output {
        let (host, dir) = (self.0.host(1), self.0.dir().display());
        let socket = host.run_dir().join("docker.sock");
        host.sh(&format!(
            "cd {dir}; export HOME=$PWD DOCKER_HOST=unix://{}; IMAGE=app:1; weft() {{ {} \"$@\"; }}; {script}",
            socket.display(),
            weft_binary().display()
        ))
    }

    fn write(&self, name: &str, harm: &Harm, change: fn(&mut Value)) {
        let db = json!({
            "image": "app:1", "command": ["sleep", "1000"], "stop_grace_period": "0s", "secrets": ["key"],
            "volumes": ["data:/data"], "deploy": { "update_config": { "monitor": "100ms" } },
        });
        let mut file = json!({
            "version": "3.9", "x-name": harm.name, "services": { "db": db }, "volumes": { "data": {} },
            "secrets": { "key": { "file": self.0.dir().join("key") } },
        });
        change(&mut file);
        fs::write(self.0.dir().join(name), file.to_string()).expect("the lab is writable");
    }

    fn attempt(&self, harm: &Harm, entrance: Entrance) -> Result<(), String> {
        let name = harm.name;
        let script = match entrance {
            Entrance::Command => format!("weft {}", harm.command),
            Entrance::Plan => format!("weft stack deploy --plan -c after.yml {name}"),
            Entrance::Stack => format!("weft stack deploy -d -c after.yml {name}"),
            Entrance::Compose => format!("weft compose -p {name} -f after.yml up -d"),
            Entrance::Docker => format!("{CLIENTS}/docker stack deploy -c after.yml {name}"),
            Entrance::GrpcStack | Entrance::GrpcService => {
                let runtime = tokio::runtime::Runtime::new().expect("a runtime");
                return runtime.block_on(self.call(name, entrance)).map_err(|it| it.to_string());
            }
        };
        let output = self.sh(&script);
        if output.code == 0 { Ok(()) } else { Err(output.stderr) }
    }

    async fn call(&self, stack: &str, entrance: Entrance) -> Result<(), weft_client::Error> {
        let text = fs::read_to_string(self.0.dir().join("after.yml")).expect("it was written");
        let warnings = &mut Vec::new();
        let project = weft_compose::Project::from_text("after.yml", &text, warnings);
        let mut request = weft_stackfile::convert(&project.expect("a stack file"), stack, warnings)
            .expect("a valid stack");
        let client = &Client::local(&self.0.host(1).run_dir().join("weft.sock"));
        let schema_level = weft_model::schema::LEVEL;
        if entrance == Entrance::GrpcStack {
            (request.request_id, request.schema_level) = (request_id(), schema_level);
            return call!(client, "deploy", stacks.deploy(request)).map(drop);
        }
        let spec = request.services.remove(0);
        let service = spec.name.clone();
        if service != format!("{stack}_db") {
            let request = v1::CreateServiceRequest { spec: Some(spec), ..Default::default() };
            return call!(client, "create", services.create(request)).map(drop);
        }
        let spec = Some(spec);
        let request =
            v1::UpdateServiceRequest { service, spec, schema_level, ..Default::default() };
        call!(client, "update", services.update(request)).map(drop)
    }
}
