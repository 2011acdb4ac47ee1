//! Contents of secrets and configs in the assignments. A node gets them only while a task that
//! needs them is starting; after that, only the container has them.

mod raw_bytes;

use std::{cell::RefCell, collections::BTreeSet, sync::Arc};

use weft_model::{
    State, Task,
    assignments::{Assignments, Item, Key},
    secret::{CONTAINER_BYTES_MAX, SecretData, SecretKind, SecretSpec},
    spec::{Field, Invalid},
};
use weft_template::{Template, TemplateError};

use crate::templates;

/// Size of a node's contents from which further tasks wait until others have started. One task of
/// each service is exempt, so that a service whose tasks never start holds up no other.
const NODE_BYTES_MAX: usize = CONTAINER_BYTES_MAX;
/// Functions that Docker adds for templates in secrets and configs.
const FUNCTIONS: &[&str] = &["config", "env", "secret"];

/// Adds the contents that the starting tasks need. The tasks' own templates must be expanded.
pub fn add_contents(assignments: &mut Assignments, state: &State) {
    let starting = assignments.items.values().filter_map(|item| match item {
        Item::Task(task) if task.is_starting() => Some(Arc::clone(task)),
        _ => None,
    });
    let (mut bytes, mut services) = (0, BTreeSet::new());
    for task in starting.collect::<Vec<_>>() {
        if !services.insert(task.service) && bytes >= NODE_BYTES_MAX {
            continue;
        }
        match contents(&task, state) {
            Ok(contents) => {
                for (key, data) in contents {
                    let size = data.bytes().len();
                    if assignments.items.insert(key, Item::Secret(Ok(data))).is_none() {
                        bytes += size;
                    }
                }
            }
            Err(why) => {
                assignments.items.insert(Key::TaskSecret(task.id, 0), Item::Secret(Err(why)));
            }
        }
    }
}

fn contents(task: &Task, state: &State) -> Result<Vec<(Key, SecretData)>, String> {
    let (mut contents, mut bytes) = (Vec::new(), 0);
    for (index, usage) in task.container.secrets.iter().enumerate() {
        let (secret, data) = state.secret_content(usage).map_err(|error| error.to_string())?;
        let (key, data) = match usage.version.filter(|_| !secret.spec.template) {
            Some(version) => (Key::Secret(version), data.clone()),
            None => {
                let failed = |why| format!("{} {}: {why}", usage.kind.word(), usage.source);
                (Key::TaskSecret(task.id, index), expand(data, task, state).map_err(failed)?)
            }
        };
        bytes += data.bytes().len();
        if bytes > CONTAINER_BYTES_MAX {
            return Err(format!(
                "the expanded secrets and configs exceed {CONTAINER_BYTES_MAX} bytes"
            ));
        }
        contents.push((key, data));
    }
    Ok(contents)
}

pub fn check_template(spec: &SecretSpec, data: &SecretData) -> Result<(), Invalid> {
    parse(spec.kind, data).map(drop).map_err(|why| Invalid::new(Field::Template, &spec.name, why))
}

fn parse(kind: SecretKind, data: &SecretData) -> Result<Template, String> {
    Template::parse_with(&raw_bytes::to_text(data.bytes()), FUNCTIONS).map_err(
        |error| match error {
            // The reason quotes the text.
            TemplateError::Parse { line, .. } if kind == SecretKind::Secret => {
                format!("syntax error in line {line}")
            }
            error => error.to_string(),
        },
    )
}

fn expand(data: &SecretData, task: &Task, state: &State) -> Result<SecretData, String> {
    let not_text = RefCell::new(Vec::new());
    let file = |kind: SecretKind, target: &str| {
        let mut uses = task.container.secrets.iter();
        let usage = uses.find(|usage| usage.kind == kind && usage.path() == kind.path(target))?;
        let bytes = state.secret_content(usage).ok()?.1.bytes();
        let text = raw_bytes::to_text(bytes);
        if text.as_bytes() != bytes {
            not_text.borrow_mut().push(text.clone());
        }
        Some(text)
    };
    let variable = |name: &str| {
        let mut pairs = task.container.env.iter().filter_map(|pair| pair.split_once('='));
        let value = pairs.rfind(|(key, _)| *key == name).map_or("", |(_, value)| value);
        raw_bytes::to_text(value.as_bytes())
    };
    let lookup = |function: &str, name: &str| match function {
        "secret" => file(SecretKind::Secret, name),
        "config" => file(SecretKind::Config, name),
        _ => Some(variable(name)),
    };
    match parse(SecretKind::Secret, data)?.render_with(&templates::values(task, state), &lookup) {
        Ok(text) if not_text.borrow().iter().all(|content| text.contains(content)) => {
            Ok(raw_bytes::from_text(&text).into())
        }
        Ok(_) => Err("a content that is not UTF-8 can only be inserted unchanged".to_owned()),
        // The reason may quote a secret, and a task's error is shown to everybody.
        Err(TemplateError::Exec { at, .. }) if FUNCTIONS.contains(&at.as_str()) => {
            Err(format!("the template asks for a {at} target that the service does not have"))
        }
        Err(_) => Err(format!("the template cannot be expanded; {}", templates::HINT)),
    }
}
