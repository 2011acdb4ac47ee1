//! A cache that is fed by a watch equals the lists, whatever the operator does.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use rand::{SeedableRng as _, rngs::StdRng, seq::SliceRandom as _};
use weft_client::Client;
use weft_proto::v1::{self, WatchKind, watch_response::Object};
use weft_tests::{Lab, TIMEOUT, eventually, setting, soak};

/// They work in this order, and may be refused in any other.
const COMMANDS: [&str; 25] = [
    "network create -d overlay --attachable net",
    "secret create key /etc/passwd",
    "config create conf /etc/passwd",
    "service create -d --name web --init --network net --secret key --config conf -p 8080:80 IMAGE peer serve 80",
    "service create -d --name all --init --network net --mode global IMAGE sleep 999",
    "service create -d --name db --init --mount src=data,dst=/d IMAGE sleep 999",
    "service create -d --name job --mode replicated-job --restart-max-attempts 1 --restart-delay 1s IMAGE false",
    "run --rm IMAGE sleep 2",
    "volume move -d data n1",
    "volume move -d data n2",
    "service scale -d web=3",
    "route create -d --no-tls web.test web:80",
    "policy create --network net --from all --to web rule",
    "device add --network net --allow web --endpoint 10.99.0.1 phone",
    "run -d --rm --network net IMAGE sleep 2",
    "node promote n2",
    "user add dev --read shop",
    "alert add ops http://10.99.0.254:9/",
    "node update --availability pause n2",
    "secret update -d key /etc/group",
    "node demote n2",
    "node update --availability active n2",
    "device rm phone",
    "service rm web all job",
    "network rm net",
];
const KINDS: &str =
    "node network service task secret config route policy device binding move user alert";

type Cache = BTreeMap<(&'static str, String), Object>;

fn key(object: &Object) -> (&'static str, String) {
    match object.clone() {
        Object::Node(it) => ("node", it.id),
        Object::Network(it) => ("network", it.id),
        Object::Service(it) => ("service", it.id),
        Object::Task(it) => ("task", it.id),
        Object::Fault(it) => ("fault", it.id),
        Object::Secret(it) => ("secret", it.id),
        Object::Config(it) => ("config", it.id),
        Object::Route(it) => ("route", it.spec.unwrap_or_default().name),
        Object::User(it) => ("user", it.name),
        Object::Alert(it) => ("alert", it.name),
        Object::Policy(it) => ("policy", it.name),
        Object::Device(it) => ("device", it.id),
        Object::Binding(it) => ("binding", it.name),
        Object::VolumeMove(it) => ("move", it.id),
    }
}

async fn listed(client: &Client) -> Result<Cache, tonic::Status> {
    let mut all = Vec::new();
    macro_rules! list {
        ($($objects:ident $wrap:expr;)*) => {
            $(all.extend(client.$objects().list(tonic::Request::new(Default::default())).await?.into_inner().$objects.into_iter().map($wrap));)*
        };
    }
    list! {
        nodes Object::Node; networks Object::Network; services Object::Service; tasks Object::Task;
        routes Object::Route; policies Object::Policy; bindings Object::Binding; moves Object::VolumeMove;
        users Object::User; alerts Object::Alert;
        devices |it| Object::Device(v1::Device { status: None, ..it });
    }
    for (kind, wrap) in [
        (v1::SecretKind::Secret, Object::Secret as fn(_) -> _),
        (v1::SecretKind::Config, Object::Config),
    ] {
        let request = v1::ListSecretsRequest { kind: kind.into(), ..Default::default() };
        all.extend(
            client.secrets().list(request).await?.into_inner().secrets.into_iter().map(wrap),
        );
    }
    Ok(all.into_iter().map(|it| (key(&it), it)).collect())
}

#[test]
fn cache_equals_the_lists_after_random_commands() {
    let (lab, runtime) = (Lab::cluster("watch", 1, 1), tokio::runtime::Runtime::new().unwrap());
    let client =
        runtime.block_on(async { Client::local(&lab.host(1).run_dir().join("weft.sock")) });
    let seed = setting("WEFT_SEED").unwrap_or_else(|| if soak() { rand::random() } else { 1 });
    let mut shuffled = COMMANDS.repeat(if soak() { 8 } else { 1 });
    shuffled.shuffle(&mut StdRng::seed_from_u64(seed));
    let (mut cache, mut from_revision, mut kinds) = (Cache::new(), 0, BTreeSet::new());
    for command in COMMANDS.into_iter().chain(shuffled) {
        let request = v1::WatchRequest {
            from_revision,
            objects: KINDS.split(' ').map(String::from).collect(),
            ..Default::default()
        };
        let mut stream = runtime.block_on(client.watch().watch(request)).unwrap().into_inner();
        println!("{command}: {}", lab.host(1).cli(&command.replace("IMAGE", &lab.image())).stderr);
        eventually(
            &format!("WEFT_SEED={seed}: the cache is right after {command}"),
            TIMEOUT,
            || {
                runtime.block_on(async {
                    while let Ok(event) =
                        tokio::time::timeout(Duration::from_millis(150), stream.message()).await
                    {
                        let event = event.unwrap().expect("the watch goes on");
                        from_revision = event.revision;
                        match (event.kind(), event.object) {
                            (_, None) => {}
                            (WatchKind::Removed, Some(it)) => drop(cache.remove(&key(&it))),
                            (_, Some(it)) => drop(cache.insert(key(&it), it)),
                        }
                    }
                    let listed = listed(&client).await.map_err(|it| it.to_string())?;
                    let wrong = listed
                        .keys()
                        .chain(cache.keys())
                        .find(|key| listed.get(key) != cache.get(key));
                    wrong.map_or(Ok(()), |key| {
                        Err(format!("listed {:?}\ncached {:?}", listed.get(key), cache.get(key)))
                    })
                })
            },
        );
        kinds.extend(cache.keys().map(|it| it.0));
    }
    assert_eq!(kinds, KINDS.split(' ').collect());
}
