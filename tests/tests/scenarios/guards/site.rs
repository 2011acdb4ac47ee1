//! A stack with one guard on a worker, and the connections that the guard allows and forbids.

use std::{fs, path::Path};

use serde_json::{Value, json};
use weft_model::access::Guard;
use weft_tests::{Lab, MockRegistry, Output, TIMEOUT, eventually, weft_binary};

const REGISTRY: &str = "10.99.0.254:5000";

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Setting {
    Absent,
    Empty,
    Given,
}

/// A version of the stack file.
#[derive(Clone, Copy)]
pub struct File {
    /// The key of the guarded service.
    pub name: &'static str,
    pub version: u32,
    pub setting: Setting,
}

impl File {
    pub const OPEN: Self = Self { name: "subject", version: 1, setting: Setting::Absent };
    pub const CLOSED: Self = Self { setting: Setting::Given, ..Self::OPEN };
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Caller {
    Friend,
    Stranger,
}

pub struct Site {
    pub guard: Guard,
    image: String,
    _registry: MockRegistry,
    pub lab: Lab,
}

impl Site {
    pub fn new(guard: Guard) -> Self {
        let lab = Lab::new("guards", 2);
        lab.hosts().for_each(weft_tests::Host::use_real_timers);
        lab.hosts().for_each(|host| host.start_with(&["--insecure-registry", REGISTRY]));
        lab.hosts().for_each(|host| host.wait_until_ready());
        lab.found(1, 1);
        let registry = lab.mock_registry(5000, Default::default());
        let image = lab.publish(&registry, "app:1");
        lab.outside(&format!(
            "cd {}; echo me:sesame >logins; openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 90 \
             -subj /CN=shop -addext subjectAltName=DNS:shop.test -addext basicConstraints=CA:FALSE -keyout key -out tls; cat key >>tls",
            lab.dir().display())).ok();
        let site = Self { guard, image, _registry: registry, lab };
        // A deployment waits for the name of its route.
        site.sh("echo 10.99.0.1 shop.test shop.test. >hosts; mount --bind hosts /etc/hosts").ok();
        site.admin("secret create tls tls").ok();
        site.admin("secret create logins logins").ok();
        site
    }

    fn sh(&self, script: &str) -> Output {
        self.lab.host(1).sh(&format!("cd {}; export HOME=$PWD; {script}", self.lab.dir().display()))
    }

    pub fn run(&self, program: &Path, line: &str) -> Output {
        self.sh(&format!("{} {line}", program.display()))
    }

    pub fn admin(&self, line: &str) -> Output {
        self.run(&weft_binary(), line)
    }

    pub fn at_terminal(&self, line: &str, answer: &str) -> Output {
        self.sh(&format!(
            "echo {answer} | script -qec '{} {line}' /dev/null",
            weft_binary().display()
        ))
    }

    pub fn write(&self, file: File) {
        let quickly = json!({ "monitor": "100ms", "parallelism": 0 });
        let plain = json!({
            "image": self.image, "command": "httpd -f -h /etc", "stop_grace_period": "0s", "x-weft-drain-timeout": "0s",
            "deploy": { "placement": { "constraints": ["node.hostname==n2"] }, "update_config": quickly, "rollback_config": quickly },
        });
        let mut subject = plain.clone();
        subject["environment"] = json!([format!("VERSION={}", file.version)]);
        subject["deploy"]["replicas"] = json!(2);
        let mut route = json!({ "name": "shop.test", "port": 80, "certificate": "tls" });
        let value = |given: Value| if file.setting == Setting::Given { given } else { Value::Null };
        match self.guard {
            Guard::Confinement if file.setting == Setting::Absent => {
                subject["labels"] = json!(["weft.confined=false"])
            }
            _ if file.setting == Setting::Absent => {}
            Guard::Accept => subject["x-weft-accept"] = value(json!(["friend:80"])),
            Guard::Egress => subject["x-weft-egress"] = value(json!([REGISTRY])),
            Guard::Allow => route["allow"] = value(json!(["10.99.0.1"])),
            Guard::Password => route["basic-auth"] = value(json!("logins")),
            // The limits come with a change of the container.
            Guard::Confinement => subject["labels"] = json!(["by=user"]),
            Guard::Policy => {}
        }
        if self.guard.is_at_edge() {
            subject["x-weft-routes"] = json!([route]);
        }
        let stack = json!({
            "services": { file.name: subject, "friend": plain, "stranger": plain },
            "secrets": { "tls": { "external": true }, "logins": { "external": true } },
        });
        fs::write(self.lab.dir().join("stack.yml"), stack.to_string())
            .expect("the lab is writable");
    }

    /// Deploys a file as an administrator.
    pub fn deploy(&self, file: File, flags: &str) -> Output {
        self.write(file);
        self.admin(&format!("stack deploy -q --prune -c stack.yml {flags} shop"))
    }

    /// Deploys a file, and sets or removes the guards that are not in files.
    pub fn set(&self, file: File, flags: &str) -> Output {
        if self.guard == Guard::Confinement && file.setting == Setting::Given {
            self.write(file);
            let weft = weft_binary().display().to_string();
            return self.sh(&format!(
                "key=$({weft} user add ci --key --deploy shop || {weft} user renew ci) &&
                env -u WEFT_HOST WEFT_KEY=$key {weft} stack deploy -q --prune -c stack.yml {flags} shop"));
        }
        let deployed = self.deploy(file, flags);
        if self.guard != Guard::Policy {
            return deployed;
        }
        match (file.setting, self.admin("policy ls -q").ok().as_str()) {
            (Setting::Given, "") => self.admin("policy create --network shop_default --from service=shop_friend --to service=shop_subject"),
            (Setting::Absent, name) if !name.is_empty() => self.admin(&format!("policy rm {name}")),
            _ => deployed,
        }
    }

    /// Removes the guard, and shows that the forbidden connections can succeed.
    pub fn open(&self) {
        self.set(File::OPEN, "--open-access").ok();
        eventually("all is open", TIMEOUT, || self.expect(Caller::Stranger, true));
    }

    pub fn close(&self) {
        self.set(File::CLOSED, "").ok();
        self.holds();
    }

    /// The forbidden connections must fail at once: the command has waited for that.
    #[track_caller]
    pub fn holds(&self) {
        self.expect(Caller::Stranger, false).expect("the guard holds");
        eventually("friends get through", TIMEOUT, || self.expect(Caller::Friend, true));
    }

    /// Checks that a command has either left the guard in force, or rightly said that it has not.
    #[track_caller]
    pub fn holds_unless(&self, command: &Output, warning: &str) {
        command.ok();
        if !command.stderr.contains(warning) {
            return self.holds();
        }
        eventually("the warning is true", TIMEOUT, || {
            self.expect(Caller::Stranger, false).err().ok_or_else(|| command.to_string())
        });
    }

    pub fn verdict(&self) -> Result<(), String> {
        self.lab.host(2).cli("ps").text()?;
        self.expect(Caller::Friend, true).and(self.expect(Caller::Stranger, false))
    }

    fn expect(&self, caller: Caller, passes: bool) -> Result<(), String> {
        let results = self.connect(caller);
        let agree = results.len() >= 2 && results.iter().all(|result| *result == passes);
        agree.then_some(()).ok_or_else(|| format!("connections have passed: {results:?}"))
    }

    /// Returns the process and the address of each container whose name matches.
    fn containers(&self, pattern: &str) -> Vec<(u32, String)> {
        let worker = self.lab.host(2);
        let ids = worker.cli(&format!("ps -q -f name={pattern}")).ok();
        let format = "{{.State.Pid}},{{.NetworkSettings.Networks.shop_default.IPAddress}}";
        let lines = worker.cli(&format!("inspect -f {format} {}", ids.replace('\n', " "))).stdout;
        let pairs = lines.lines().filter_map(|line| line.split_once(','));
        pairs.map(|(pid, address)| (pid.parse().expect("a number"), address.to_owned())).collect()
    }

    /// Tries each task of the subject, or each node for a route.
    pub fn connect(&self, caller: Caller) -> Vec<bool> {
        let is_friend = caller == Caller::Friend;
        let subjects = || self.containers("shop_(subject|renamed)").into_iter();
        let reaches = |pid: u32, to: &str| {
            let probe = format!(
                "nsenter -t {pid} -n timeout 0.7 busybox nc {} -e true",
                to.replace(':', " ")
            );
            self.lab.host(2).sh(&probe).code == 0
        };
        match self.guard {
            Guard::Accept | Guard::Policy => {
                let clients =
                    self.containers(if is_friend { "shop_friend" } else { "shop_stranger" });
                let Some((client, _)) = clients.first() else { return Vec::new() };
                subjects().map(|(_, address)| reaches(*client, &format!("{address}:80"))).collect()
            }
            Guard::Egress | Guard::Confinement => subjects()
                .map(|(pid, _)| reaches(pid, if is_friend { REGISTRY } else { "10.99.0.1:2377" }))
                .collect(),
            Guard::Allow | Guard::Password => {
                let visit = |node: &weft_tests::Host| {
                    let curl = format!(
                        "curl -fsk -m 10 --noproxy '*' --connect-to ::{}: https://shop.test/hosts",
                        node.ip()
                    );
                    let output = if is_friend {
                        self.sh(&format!("{curl} -u me:sesame"))
                    } else {
                        self.lab.outside(&curl)
                    };
                    output.code == 0
                };
                self.lab.hosts().map(visit).collect()
            }
        }
    }
}
