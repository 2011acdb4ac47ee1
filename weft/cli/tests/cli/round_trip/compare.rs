//! Compares specs field by field. The fields come from the schema, so none can be left out.

use std::collections::BTreeMap;

use prost_reflect::{DescriptorPool, DynamicMessage, MessageDescriptor, Value};
use weft_model::{
    ContainerId, NetworkId,
    spec::{Invalid, Scope},
};
use weft_proto::{
    Message,
    convert::{run, service},
    v1, well_known,
};

/// A message that describes what to run.
pub trait Spec: Message + Sized {
    const NAME: &str;

    /// Returns the spec as a daemon shows it after storing it, which has one form for each value.
    fn stored(&self) -> Self;
}

/// One way to write a spec.
pub struct Syntax {
    pub name: &'static str,
    /// The places that convert an option.
    pub files: &'static str,
    /// Paths of the fields that it does not offer on purpose, each group with its reason.
    pub lacks: &'static [(&'static str, &'static str)],
}

impl Syntax {
    /// Asserts that exactly the fields in `lacks` are missing from what has `arrived`.
    pub fn check<S: Spec>(&self, sent: &[S], arrived: &[S]) {
        let Self { name, files, lacks } = self;
        let (sent, arrived) =
            (fields(sent), fields(&Vec::from_iter(arrived.iter().map(S::stored))));
        let listed = || lacks.iter().flat_map(|(paths, _)| paths.split_whitespace());
        let mut problems = Vec::new();
        for (path, values) in sent.iter().filter(|(_, values)| !values.is_empty()) {
            let (got, count) = (&arrived[path], |all: &[String], one| {
                all.iter().filter(|other| *other == one).count()
            });
            let is_lost = values.iter().any(|one| count(got, one) < count(values, one));
            match (is_lost, listed().any(|group| contains(group, path))) {
                (true, false) => problems.push(format!(
                    "{path} is lost by {name}: expected {values:?}, got {got:?}. Convert it in \
                     {files}, or list it under `lacks` in {TESTS}/mod.rs"
                )),
                (false, true) => problems.push(format!(
                    "{path} is offered by {name}: remove it from `lacks` in {TESTS}/mod.rs"
                )),
                _ => {}
            }
        }
        let is_sent = |group: &&str| {
            sent.iter().any(|(path, values)| contains(group, path) && !values.is_empty())
        };
        problems.extend(listed().filter(|group| !is_sent(group)).map(|group| {
            format!("{group} is never sent to {name}: remove it from `lacks` in {TESTS}/mod.rs")
        }));
        assert!(problems.is_empty(), "\n{}", problems.join("\n"));
    }
}

pub const TESTS: &str = "weft/cli/tests/cli/round_trip";

fn contains(group: &str, path: &str) -> bool {
    path.strip_prefix(group).is_some_and(|rest| rest.is_empty() || rest.starts_with('.'))
}

/// Returns the path of every field of the schema, with the values that the specs set it to.
pub fn fields<S: Spec>(specs: &[S]) -> BTreeMap<String, Vec<String>> {
    let pool = DescriptorPool::decode(v1::FILE_DESCRIPTOR_SET).unwrap();
    let kind = pool.get_message_by_name(S::NAME).unwrap();
    let dynamic = |spec: &S| DynamicMessage::decode(kind.clone(), &*spec.encode_to_vec()).unwrap();
    let mut all = BTreeMap::new();
    collect(&kind, &Vec::from_iter(specs.iter().map(dynamic)), "", &mut all);
    all
}

fn collect(
    kind: &MessageDescriptor,
    messages: &[DynamicMessage],
    prefix: &str,
    all: &mut BTreeMap<String, Vec<String>>,
) {
    for field in kind.fields() {
        let path = format!("{prefix}{}", field.name());
        let set = messages.iter().filter(|message| message.has_field(&field));
        let values = set.flat_map(|message| match message.get_field(&field).into_owned() {
            Value::List(items) => items,
            one => vec![one],
        });
        match field.kind().as_message() {
            Some(inner) if !field.is_map() && inner.package_name() == kind.package_name() => {
                let messages = values.filter_map(|value| value.as_message().cloned());
                collect(inner, &Vec::from_iter(messages), &format!("{path}."), all);
            }
            _ => drop(all.insert(path, values.flat_map(texts).collect())),
        }
    }
}

fn texts(value: Value) -> Vec<String> {
    match value {
        Value::Map(entries) => entries.iter().map(|entry| format!("{entry:?}")).collect(),
        Value::Message(span) => {
            vec![span.transcode_to::<well_known::Duration>().unwrap().to_string()]
        }
        other => vec![format!("{other:?}")],
    }
}

impl Spec for v1::RunSpec {
    const NAME: &str = "weft.v1.RunSpec";

    fn stored(&self) -> Self {
        run::spec(&run::spec_of(self, &Objects).unwrap(), &Objects)
    }
}

impl Spec for v1::ServiceSpec {
    const NAME: &str = "weft.v1.ServiceSpec";

    fn stored(&self) -> Self {
        let resolve = |name: &str| run::Resolve::network(&Objects, name).map(|(id, _)| id);
        let mut stored = service::spec(&service::spec_of(self, resolve).unwrap());
        for usage in &mut stored.networks {
            usage.network = run::Names::network(&Objects, usage.network.parse().unwrap());
        }
        stored
    }
}

/// The networks and containers that exist.
struct Objects;

impl Objects {
    const NAMES: [&str; 3] = ["back", "bridge", "db"];

    fn id(name: &str) -> [u8; 32] {
        [Self::NAMES.iter().position(|known| *known == name).unwrap() as u8; 32]
    }

    fn name(has_id: impl Fn([u8; 32]) -> bool) -> String {
        Self::NAMES.into_iter().find(|name| has_id(Self::id(name))).unwrap().to_owned()
    }
}

impl run::Resolve for Objects {
    type Error = Invalid;

    fn network(&self, name: &str) -> Result<(NetworkId, Scope), Invalid> {
        Ok((NetworkId::from_bytes(Self::id(name)), Scope::Local))
    }

    fn container(&self, name: &str) -> Result<ContainerId, Invalid> {
        Ok(ContainerId::from_bytes(Self::id(name)))
    }
}

impl run::Names for Objects {
    fn network(&self, id: NetworkId) -> String {
        Self::name(|bytes| NetworkId::from_bytes(bytes) == id)
    }

    fn container(&self, id: ContainerId) -> String {
        Self::name(|bytes| ContainerId::from_bytes(bytes) == id)
    }
}
