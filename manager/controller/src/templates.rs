//! Swarm templates such as `{{.Node.Hostname}}` and `{{.Task.Slot}}` in the environment, host name
//! and mounts of a service's containers. Managers expand them in the assignments that they send.

use std::{collections::BTreeMap, mem};

use serde::Serialize;
use serde_json::Value;
use weft_model::{
    AttachmentId, Service, State, Task,
    object::{Holder, Slot},
    spec::{ContainerSpec, Field, HOSTNAME_MAX, Invalid, Mount, ServiceSpec, check_volume_name},
};
use weft_template::{Spent, Template, TemplateError};

/// Start of a template action.
pub const ACTION: &str = "{{";
/// Maximum size of the arguments, variables and mounts of a task after the expansion.
const EXPANDED_MAX: usize = 1024 * 1024;
/// Template fields that are expanded. Braces around anything else belong to the program in the
/// container.
const SUBJECTS: [&str; 3] = [".Service.", ".Node.", ".Task."];
pub const HINT: &str = "available template fields: .Service.ID, .Name and .Labels; .Node.ID, .Hostname, .Platform.OS and \
                    .Platform.Architecture; .Task.ID, .Name and .Slot";

/// Template values, under Swarm's names.
#[derive(Default, Serialize)]
#[serde(rename_all = "PascalCase")]
struct Scope {
    service: ServiceScope,
    node: NodeScope,
    task: TaskScope,
}

#[derive(Default, Serialize)]
#[serde(rename_all = "PascalCase")]
struct ServiceScope {
    #[serde(rename = "ID")]
    id: String,
    name: String,
    labels: BTreeMap<String, String>,
}

#[derive(Default, Serialize)]
#[serde(rename_all = "PascalCase")]
struct NodeScope {
    #[serde(rename = "ID")]
    id: String,
    hostname: String,
    platform: Platform,
}

#[derive(Default, Serialize)]
#[serde(rename_all = "PascalCase")]
struct Platform {
    #[serde(rename = "OS")]
    os: String,
    architecture: String,
}

#[derive(Default, Serialize)]
#[serde(rename_all = "PascalCase")]
struct TaskScope {
    #[serde(rename = "ID")]
    id: String,
    name: String,
    slot: String,
}

impl Scope {
    /// Returns example values, to check a spec before any task exists.
    fn example(spec: &ServiceSpec) -> Self {
        let (name, labels) = (spec.name.clone(), spec.labels.clone());
        let service = ServiceScope { name, labels, ..ServiceScope::default() };
        let task = TaskScope { slot: "1".to_owned(), ..TaskScope::default() };
        Self { service, task, ..Self::default() }
    }

    fn of(task: &Task, state: &State) -> Self {
        let service = state.service(task.service);
        let node = task.node.and_then(|node| state.node(node)).map(|node| &node.description);
        Self {
            service: ServiceScope {
                id: task.service.to_string(),
                name: task.service_name.clone(),
                labels: service.map(|service| service.spec.labels.clone()).unwrap_or_default(),
            },
            node: NodeScope {
                id: task.node.map(|node| node.to_string()).unwrap_or_default(),
                hostname: node.map(|node| node.hostname.clone()).unwrap_or_default(),
                platform: Platform {
                    os: node.map(|node| node.os.clone()).unwrap_or_default(),
                    architecture: node.map(|node| node.architecture.clone()).unwrap_or_default(),
                },
            },
            task: TaskScope {
                id: task.id.to_string(),
                name: task.container_name(),
                // As in Swarm, the slot of a global service's task is its node.
                slot: match task.slot {
                    Slot::Replica(number) => number.to_string(),
                    Slot::Node(node) => node.to_string(),
                },
            },
        }
    }

    fn value(&self) -> Value {
        // A struct with string keys always serializes.
        serde_json::to_value(self).unwrap_or_default()
    }
}

pub fn values(task: &Task, state: &State) -> Value {
    Scope::of(task, state).value()
}

/// Expands the name of a volume for a replica of a service. Returns `None` if the result depends on
/// the task or its node, or is no valid name.
pub fn in_slot(text: &str, service: &Service, slot: u32) -> Option<String> {
    if !text.contains(ACTION) {
        return Some(text.to_owned());
    }
    let [first, second] = ["1", "2"].map(|sample| {
        let other = || sample.repeat(64);
        let mut scope = Scope::example(&service.spec);
        scope.service.id = service.id.to_string();
        scope.task = TaskScope { id: other(), name: other(), slot: slot.to_string() };
        let platform = Platform { os: "linux".to_owned(), architecture: other() };
        scope.node = NodeScope { id: other(), hostname: other(), platform };
        expand(text, &scope.value(), &mut Spent::default()).ok()
    });
    first.filter(|first| {
        Some(first) == second.as_ref()
            && (first.starts_with('/') || check_volume_name(first).is_ok())
    })
}

/// Checks that the templates of a spec can be expanded.
///
/// # Errors
/// The first template that cannot, or whose result is too large.
pub fn check(spec: &ServiceSpec) -> Result<(), Invalid> {
    if !is_expandable(&spec.container) {
        return Ok(());
    }
    // A host name cannot contain braces of its own.
    let is_ours = |field: &Field, text: &str| {
        *field == Field::Hostname || SUBJECTS.iter().any(|subject| text.contains(subject))
    };
    expand_texts(&mut spec.container.clone(), &Scope::example(spec).value(), is_ours)
}

/// Returns the spec of a task with its templates expanded, or `None` if it has none. Variables
/// without `=` mean "unset", so they are removed.
pub fn expanded(task: &Task, state: &State) -> Result<Option<ContainerSpec>, Invalid> {
    if !is_expandable(&task.container) {
        return Ok(None);
    }
    let mut container = ContainerSpec::clone(&task.container);
    expand_container(&mut container, &values(task, state))?;
    // In a project they also remove those of the image, which only the node knows.
    if state.service(task.service).is_some_and(|service| service.spec.in_project) {
        container
            .env
            .extend(task.container.env.iter().filter(|entry| !entry.contains('=')).cloned());
    }
    Ok(Some(container))
}

/// Returns the host name of the task that holds an attachment, if it comes from a template.
pub fn hostname_at(attachment: AttachmentId, state: &State) -> Option<String> {
    let Holder::Task(task) = state.attachment(attachment)?.holder else { return None };
    let task = state.task(task).filter(|it| !it.container.hostname_template.is_empty())?;
    Some(expanded(task, state).ok()??.hostname)
}

fn is_expandable(container: &ContainerSpec) -> bool {
    let in_mount = |mount: &Mount| match mount {
        Mount::Bind { source, target, .. } => source.contains(ACTION) || target.contains(ACTION),
        Mount::Tmpfs { target, .. } => target.contains(ACTION),
        Mount::Volume { name, target, options, labels, .. } => options
            .values()
            .chain(labels.values())
            .chain([name, target])
            .any(|text| text.contains(ACTION)),
    };
    !container.hostname_template.is_empty()
        || container.env.iter().any(|pair| pair.contains(ACTION) || !pair.contains('='))
        || container.mounts.iter().any(in_mount)
}

fn expand_container(container: &mut ContainerSpec, scope: &Value) -> Result<(), Invalid> {
    container.env.retain(|pair| pair.contains('='));
    expand_texts(container, scope, |_, _| false)?;
    if !container.hostname_template.is_empty() {
        container.hostname = mem::take(&mut container.hostname_template);
        // IDs are longer than Swarm's, so templates that fit there may not fit here.
        while container.hostname.len() > HOSTNAME_MAX {
            container.hostname.pop();
        }
    }
    Ok(())
}

/// Expands all templates. One that fails stays as it is, unless `must_expand` holds for its field and
/// text: braces may belong to the program in the container.
fn expand_texts(
    container: &mut ContainerSpec,
    scope: &Value,
    must_expand: impl Fn(&Field, &str) -> bool,
) -> Result<(), Invalid> {
    let mut bytes: usize =
        container.entrypoint.iter().chain(&container.args).map(String::len).sum();
    let mut spent = Spent::default();
    each_text(container, |field, text| {
        match expand(text, scope, &mut spent) {
            Ok(expanded) => *text = expanded,
            Err(error) if must_expand(&field, text) => {
                // The value of a variable or of a mount option may contain a password.
                let name = text.split('=').next().unwrap_or_default();
                return Err(Invalid::new(field, name, error.to_string()).hint(HINT));
            }
            Err(_) => {}
        }
        bytes += text.len();
        if bytes > EXPANDED_MAX {
            let reason = format!("at most {EXPANDED_MAX} bytes after templates are expanded");
            return Err(Invalid::new(Field::ExpandedBytes, bytes, reason)
                .hint("put large texts into a config: weft config create"));
        }
        Ok(())
    })
}

/// Calls `look` with every field, and its value, that may hold a template.
fn each_text<E>(
    container: &mut ContainerSpec,
    mut look: impl FnMut(Field, &mut String) -> Result<(), E>,
) -> Result<(), E> {
    for pair in &mut container.env {
        look(Field::Env, pair)?;
    }
    look(Field::Hostname, &mut container.hostname_template)?;
    for mount in &mut container.mounts {
        match mount {
            Mount::Bind { source, target, .. } => {
                look(Field::Mount, source)?;
                look(Field::Mount, target)?;
            }
            Mount::Tmpfs { target, .. } => look(Field::Mount, target)?,
            Mount::Volume { name, target, options, labels, .. } => {
                for text in options.values_mut().chain(labels.values_mut()).chain([name, target]) {
                    look(Field::Mount, text)?;
                }
            }
        }
    }
    Ok(())
}

fn expand(text: &str, scope: &Value, spent: &mut Spent) -> Result<String, TemplateError> {
    match text.contains(ACTION) {
        true => Template::parse_verbatim(text)?.render_after(scope, spent),
        false => Ok(text.to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn spec(env: &[&str], hostname: &str) -> ServiceSpec {
        let mut container = ContainerSpec::new("rootfs:/", &["sh"]);
        container.env = env.iter().map(|&pair| pair.to_owned()).collect();
        container.hostname_template = hostname.to_owned();
        let mut spec = ServiceSpec::replicated("web", 1, container);
        spec.labels.insert("com.example.tier".to_owned(), "front".to_owned());
        spec
    }

    #[test]
    fn templates_are_expanded_and_other_braces_stay() {
        let env = [
            "NODE={{.Node.Hostname}}",
            "ROLE={{if eq .Task.Slot \"1\"}}first{{else}}other{{end}}",
            r#"TIER={{index .Service.Labels "com.example.tier"}}"#,
            r"PAGE=Hello {{ name }}\n",
            "FORMAT={{.Names}}",
            "UNSET",
        ];
        let spec = spec(&env, "{{.Service.Name}}-{{.Task.Slot}}");
        let mut scope = Scope::example(&spec);
        scope.node.hostname = "n1".to_owned();
        let mut container = spec.container.clone();
        expand_container(&mut container, &scope.value()).unwrap();
        let wanted = [
            "NODE=n1",
            "ROLE=first",
            "TIER=front",
            r"PAGE=Hello {{ name }}\n",
            "FORMAT={{.Names}}",
        ];
        assert_eq!(container.env, wanted);
        assert_eq!(
            (container.hostname.as_str(), container.hostname_template.as_str()),
            ("web-1", "")
        );
        assert_eq!(check(&spec), Ok(()));
    }

    #[test]
    fn a_long_host_name_is_shortened() {
        let mut spec = spec(&[], "n1-{{.Node.ID}}");
        let mut scope = Scope::example(&spec);
        scope.node.id = "a".repeat(64);
        expand_container(&mut spec.container, &scope.value()).unwrap();
        assert_eq!(spec.container.hostname, format!("n1-{}", "a".repeat(61)));
    }

    #[test]
    fn a_template_that_no_task_can_expand_is_refused() {
        for (env, hostname, field) in [
            ("A={{.Node.Name}}", "", Field::Env),
            ("A={{.Task.Slot", "", Field::Env),
            ("A=1", "{{.Service.Foo}}", Field::Hostname),
            ("A=1", "{{.Hostname}}", Field::Hostname),
        ] {
            assert_eq!(check(&spec(&[env], hostname)).unwrap_err().field, field, "{env}");
        }
    }

    #[test]
    fn refusal_names_the_variable_without_its_value() {
        let error = check(&spec(&["URL=db://me:hunter2@{{.Service.Nme}}"], "")).unwrap_err();
        assert!(error.value == "\"URL\"" && !error.reason.contains("hunter2"), "{error}");
    }
}
