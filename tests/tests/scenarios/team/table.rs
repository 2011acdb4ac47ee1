//! What users may do: every method, for every role, on their own objects and on those of others.

use std::{collections::BTreeSet, fs, time::Duration};

use prost::{
    Message as _,
    bytes::{Buf as _, BufMut as _},
};
use prost_reflect::{
    DescriptorPool, DynamicMessage, Kind, MessageDescriptor, MethodDescriptor, Value,
};
use serde_json::json;
use tonic::{
    Code, Status,
    client::Grpc,
    codec::{Codec, DecodeBuf, Decoder, EncodeBuf, Encoder},
    transport::Channel,
};
use weft_manager::gate::{Users, rule_of};
use weft_mock_registry::Rules;
use weft_tests::{Lab, Output, TIMEOUT, eventually, inside, weft_binary};

/// In the names, variables, files and logs of the other stack.
const MARKER: &str = "zzmarker";

/// Passes encoded messages.
struct Raw;

impl Codec for Raw {
    type Encode = Vec<u8>;
    type Decode = Vec<u8>;
    type Encoder = Self;
    type Decoder = Self;
    fn encoder(&mut self) -> Self {
        Self
    }
    fn decoder(&mut self) -> Self {
        Self
    }
}

impl Encoder for Raw {
    type Item = Vec<u8>;
    type Error = Status;
    fn encode(&mut self, item: Vec<u8>, to: &mut EncodeBuf<'_>) -> Result<(), Status> {
        to.put_slice(&item);
        Ok(())
    }
}

impl Decoder for Raw {
    type Item = Vec<u8>;
    type Error = Status;
    fn decode(&mut self, from: &mut DecodeBuf<'_>) -> Result<Option<Vec<u8>>, Status> {
        Ok(Some(from.copy_to_bytes(from.remaining()).to_vec()))
    }
}

/// Returns one request for each field that can name an object.
fn requests(of: &MessageDescriptor, name: &str) -> Vec<DynamicMessage> {
    let (mut plain, text) =
        (DynamicMessage::new(of.clone()), |it: &str| Value::String(it.to_owned()));
    let usual = [
        ("args", Value::List(vec![text("env")])),
        ("path", text("/file")),
        ("port", Value::U32(80)),
        ("force", Value::Bool(true)),
        ("stats", Value::Bool(true)),
    ];
    usual.into_iter().for_each(|(field, value)| drop(plain.try_set_field_by_name(field, value)));
    let mut all = Vec::from_iter(name.is_empty().then(|| plain.clone()));
    for field in
        of.fields().filter(|it| !name.is_empty() && it.name() != "request_id" && !it.is_map())
    {
        let values = match field.kind() {
            Kind::String => vec![text(name)],
            Kind::Message(inner) if field.containing_oneof().is_some() => {
                requests(&inner, name).into_iter().map(Value::Message).collect()
            }
            _ => continue,
        };
        for value in values {
            let mut request = plain.clone();
            request
                .set_field(&field, if field.is_list() { Value::List(vec![value]) } else { value });
            all.push(request);
        }
    }
    all
}

/// Returns the status of a call, and all that it has said.
async fn call(
    channel: &Channel,
    method: &MethodDescriptor,
    request: DynamicMessage,
) -> (Code, String) {
    let (mut grpc, mut said) = (Grpc::new(channel.clone()), Vec::new());
    grpc.ready().await.expect("a channel");
    let read = async {
        let mut answers = grpc
            .server_streaming(
                tonic::Request::new(request.encode_to_vec()),
                path(method).parse().expect("a valid path"),
                Raw,
            )
            .await?
            .into_inner();
        let patience = if ["Watch", "Attach", "Forward"].contains(&method.name()) {
            Duration::from_millis(300)
        } else {
            TIMEOUT
        };
        while let Some(answer) =
            tokio::time::timeout(patience, answers.message()).await.unwrap_or(Ok(None))?
        {
            said.extend(answer);
        }
        Ok(())
    };
    let status = read.await.err().unwrap_or(Status::ok(""));
    (
        status.code(),
        String::from_utf8_lossy(&[&said, status.message().as_bytes(), status.details()].concat())
            .into_owned(),
    )
}

fn path(method: &MethodDescriptor) -> String {
    format!("/{}/{}", method.parent_service().full_name(), method.name())
}

/// Deploys a stack with an object of each kind, and returns their IDs and the names that lack `word`.
fn deploy(lab: &Lab, image: &str, stack: &str, word: &str) -> Vec<String> {
    let service = json!({ "image": image, "command": ["sh", "-c", format!("echo {word}; exec peer serve 80")], "environment": { word: word },
        "deploy": { "placement": { "constraints": ["node.hostname==n2"] } },
        "networks": [word], "secrets": [word], "configs": [{ "source": word, "target": "/file" }] });
    let mut file = json!({ "services": { "web": service, word: service }, "networks": { word: {} }, "volumes": { word: {} },
        "secrets": { word: { "file": word } }, "configs": { word: { "file": word } } });
    file["services"][word]["volumes"] = json!([format!("{word}:/d")]);
    let (host, path) = (lab.host(1), lab.dir().join("stack.json"));
    fs::write(&path, file.to_string())
        .and_then(|()| fs::write(lab.dir().join(word), word))
        .expect("the lab is writable");
    host.cli(&format!("stack deploy -c {} {stack}", path.display())).ok();
    host.cli(&format!("route create -d --no-tls {word}.test {stack}_web:80")).ok();
    host.eventually("the task with the route runs", 60, |it| {
        it.cli(&format!("service inspect -f {{{{.UpdateStatus.State}}}} {stack}_web"))
            .is("completed")
    });
    lab.host(2)
        .container(&format!("{stack}_web"))
        .eventually("there is a flow", 30, |it| it.tcp(word, 80));
    let ids = ["service", "network", "secret", "config"]
        .map(|kind| host.cli(&format!("{kind} inspect -f {{{{.ID}}}} {stack}_{word}")).ok());
    let task = host.cli(&format!("service ps -q --no-trunc {stack}_{word}")).ok();
    [
        &ids[..],
        &[
            task[..12].to_owned(),
            task,
            stack.to_owned(),
            format!("{stack}_web"),
            format!("{stack}_web.1"),
        ],
    ]
    .concat()
}

/// Returns the methods that have succeeded, and those that have shown the marker.
fn call_all(lab: &Lab, key: &str, names: &[String]) -> [BTreeSet<String>; 2] {
    let pool = DescriptorPool::decode(weft_proto::v1::FILE_DESCRIPTOR_SET).expect("a valid schema");
    let mut methods = Vec::from_iter(pool.services().flat_map(|it| Vec::from_iter(it.methods())));
    methods.sort_by_key(|it| {
        ["Remove", "Stop", "Kill", "Deploy", "Update", "Rollback"].contains(&it.name())
    });
    let all = async {
        let (_, identity) =
            weft_client::login::with_token("login", &key.parse().expect("a key"), true)
                .await
                .expect("the key is valid");
        // A follower, so that forwarded calls are covered.
        let channel = weft_identity::channel(
            &weft_identity::LiveIdentity::new(identity),
            &"10.99.0.2:2377".parse().expect("an address"),
        );
        let [mut done, mut shown] = [BTreeSet::new(), BTreeSet::new()];
        for method in &methods {
            let (is_closed, short) = (
                rule_of(&path(method)).is_none_or(|it| it.users == Users::Closed),
                path(method).replace("/weft.v1.", ""),
            );
            for request in names
                .iter()
                .flat_map(|it| requests(&method.input(), it))
                .take(if is_closed { 2 } else { usize::MAX })
            {
                let (code, said) = call(&channel, method, request).await;
                assert!(
                    !is_closed || [Code::PermissionDenied, Code::Unimplemented].contains(&code),
                    "{short}: {code:?} {said}"
                );
                done.extend((code == Code::Ok).then(|| short.clone()));
                shown.extend(said.contains(MARKER).then(|| short.clone()));
            }
        }
        [done, shown]
    };
    inside(lab.outside_pid(), || {
        tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()
            .expect("a runtime")
            .block_on(all)
    })
}

pub(crate) fn cluster(name: &str) -> (Lab, impl Sized + use<>, String) {
    let lab = Lab::new(name, 2);
    lab.hosts().for_each(|it| it.start_with(&["--insecure-registry", "10.99.0.254:5000"]));
    lab.hosts().for_each(|it| it.wait_until_ready());
    lab.found(2, 0);
    let registry = lab.mock_registry(5000, Rules::default());
    let image = lab.publish(&registry, "app:1");
    (lab, registry, image)
}

#[test]
#[ignore = "soak: takes over half a minute"]
fn no_method_shows_or_changes_another_stack() {
    let (lab, _registry, image) = cluster("team-table");
    let weft = |line: &str| lab.host(1).cli(line).ok();
    let (own, mut others) =
        (deploy(&lab, &image, "shop", "own"), deploy(&lab, &image, "shop_x", MARKER));
    others.push(String::new());
    let state = |stack: &str| {
        weft(&format!("stack ps --format {{{{.ID}}}}{{{{.DesiredState}}}} {stack}"))
            + &weft(&format!("service inspect -f {{{{.Spec}}}} {stack}_web"))
    };
    let before = ["shop", "shop_x"].map(state);
    // The same requests find the marker for a user of that stack.
    let [_, shown] = call_all(&lab, &weft("user add owner --key --exec shop_x"), &others);
    for method in "ServiceService/List ServiceService/Logs TaskService/Get WatchService/Watch TaskContainerService/Exec RuntimeService/CopyFrom StackService/History StackService/Wait AuditService/List FlowService/List RouteService/List BindingService/List".split(' ') {
        assert!(shown.contains(method), "{method} is not among {shown:?}");
    }
    for role in ["read", "exec", "deploy"] {
        // The rights on a third stack open all methods.
        let key = weft(&format!(
            "user add {role} --key --managers --{role} shop --deploy third --exec third"
        ));
        let [_, shown] = call_all(&lab, &key, &others);
        assert!(shown.is_empty(), "{role}: {shown:?}");
        let [done, shown] = call_all(&lab, &key, &own);
        assert!(shown.is_empty() && done.contains("ServiceService/Logs"), "{role}: {shown:?}");
        for (method, needs) in [
            ("TaskContainerService/Exec", "exec"),
            ("RuntimeService/CopyFrom", "exec"),
            ("ServiceService/Remove", "deploy"),
        ] {
            assert_eq!(done.contains(method), role == needs, "{role}: {method}");
        }
        assert_eq!(state("shop_x"), before[1], "{role}");
        assert!(role == "deploy" || state("shop") == before[0], "{role}");
    }
}

#[test]
#[ignore = "soak: types some sixty commands as a user"]
fn no_command_gives_a_user_a_refused_setting() {
    let (lab, _registry, image) = cluster("team-settings");
    let admin = |line: &str| lab.host(1).cli(line).ok();
    deploy(&lab, &image, "shop_x", MARKER);
    let key = admin("user add ci --key --managers --deploy shop --exec shop --route shop.test");
    let user = |line: &str| -> Output {
        lab.outside(&format!(
            "cd {}; HOME=$PWD WEFT_KEY='{key}' {} {line}",
            lab.dir().display(),
            weft_binary().display()
        ))
    };
    let stack = |service: &str, rest: &str| {
        fs::write(
            lab.dir().join("compose.yml"),
            format!(
                "services:\n  web: {{image: '{image}', command: peer serve 80, {service}}}\n{rest}"
            ),
        )
        .unwrap();
        user("stack deploy -c compose.yml shop")
    };
    let refused = [
        ("volumes: ['/etc:/host']", ""),
        ("cap_add: [SYS_ADMIN]", ""),
        ("sysctls: [net.core.somaxconn=9]", ""),
        ("ulimits: {memlock: -1}", ""),
        ("ports: ['22:80']", ""),
        ("x-weft-routes: ['bank.test:80']", ""),
        ("deploy: {replicas: 101}", ""),
        ("deploy: {resources: {limits: {memory: 9G}}}", ""),
        ("volumes: ['v:/v']", "volumes: {v: {driver_opts: {type: none, o: bind, device: /}}}"),
        ("volumes: ['x_zzmarker:/v']", "volumes: {x_zzmarker: {}}"),
        ("networks: [n]", "networks: {n: {ipam: {config: [{subnet: 10.77.0.0/24}]}}}"),
    ];
    // As a new service, and as an update.
    for release in ["", "volumes: ['data:/d'], secrets: [s]"] {
        refused.iter().for_each(|(service, rest)| {
            _ = stack(service, rest).refused(1, &["hint: ", "an administrator"])
        });
        stack(release, "volumes: {data: {}}\nsecrets: {s: {file: /etc/hostname}}").ok();
    }
    for flags in [
        "--network host".to_owned(),
        format!("--network shop_x_{MARKER}"),
        format!("--secret shop_x_{MARKER}"),
    ] {
        user(&format!("service create -d --name shop_a -l com.docker.stack.namespace=shop {flags} {image} true")).refused(1, &[]);
    }
    for flags in [
        "--image rootfs:/",
        "--label-add com.docker.stack.namespace=shop_x",
        "--mount-add type=bind,src=/,dst=/h",
    ] {
        user(&format!("service update -d {flags} shop_web")).refused(1, &["may not"]);
    }
    for line in [
        "stack ls",
        "stack ps shop",
        "stack logs shop",
        "stack history shop",
        "top",
        "flows shop",
        "network ls",
        "secret ls",
        "logs shop_web",
        "cp shop_web.1:/etc/hosts copy",
        "service run shop_web -- true",
        "service scale shop_web=1",
        "route create --no-tls shop.test shop_web:80",
        "route ls",
        "stack rollback shop",
        "audit",
        "compose -p shop ps",
        "version",
    ] {
        let output = user(line);
        assert!(
            !output.ok().contains("shop_x_web") && !output.stderr.contains("may not"),
            "{line}: {}",
            output.stderr
        );
    }
    user("exec shop_web grep NoNewPrivs /proc/1/status").prints(&["1"]);
    let reaches = |to: &str| user(&format!("exec shop_web nc -w 1 {to} -e true")).text();
    eventually("the outside is open", TIMEOUT, || reaches("10.99.0.254 5000"));
    assert!(reaches("10.99.0.1 2377").is_err() && reaches("10.99.0.2 2377").is_err());

    admin("service update -q --mount-add type=bind,src=/etc,dst=/h shop_web");
    for line in
        ["exec shop_web true", "service update -d --args id shop_web", "service run shop_web -- id"]
    {
        assert!(user(line).text().unwrap_err().contains("because it may mount"), "{line}");
    }
    admin("service update -q --mount-rm /h shop_web");
    user("service rollback shop_web").refused(1, &["may not"]);
    user("stack rm shop").ok();
}
