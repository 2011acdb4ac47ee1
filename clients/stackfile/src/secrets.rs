//! The secrets and configs of a stack, and their use in services.

use std::{fs::File, io::Read as _};

use base64::{Engine as _, prelude::BASE64_STANDARD};
use weft_compose::{BASE64, Node, Result};
use weft_docker_types::values;
use weft_proto::v1;

use super::{Converter, Parsed, Purpose, number};

/// More bytes than any secret or config may have.
const READ_MAX: u64 = 1 << 20;

impl Converter<'_> {
    pub(super) fn secrets(&mut self, word: &str, kind: v1::SecretKind) -> Result<()> {
        let section = format!("{word}s");
        for (key, node) in self.project.root.entries_of(&section) {
            if self.is_external(node) || word == "secret" && self.is_only_for_builds(key) {
                continue;
            }
            let data = match self.content(node) {
                Err(error) if self.project.is_compose && self.purpose != Purpose::Check => {
                    self.deployment.unreadable.insert((kind, self.name(&section, key)), error);
                    Vec::new()
                }
                content => content?,
            };
            let spec = v1::SecretSpec {
                kind: kind.into(),
                name: self.name(&section, key),
                labels: self.labels(node),
                data,
                template: node.get("template_driver").is_some(),
            };
            self.deployment.budget.charge_for(node, spec.data.len())?;
            self.register(word, &spec.name, node)?;
            self.deployment.request.secrets.push(spec);
        }
        Ok(())
    }

    fn is_only_for_builds(&self, key: &str) -> bool {
        let uses = |owner: &Node| {
            let mut listed = owner.get("secrets").into_iter().flat_map(Node::items);
            listed.any(|usage| usage.text_of("source") == key)
        };
        let services = || self.project.root.entries_of("services").map(|(_, service)| service);
        services().filter_map(|service| service.get("build")).any(uses) && !services().any(uses)
    }

    fn content(&self, node: &Node) -> Result<Vec<u8>> {
        let keys = ["file", "environment", "content", BASE64];
        let sources: Vec<_> = node.entries().filter(|(key, _)| keys.contains(key)).collect();
        let [(key, source)] = sources[..] else {
            let message = "needs exactly one of `file`, `environment`, `content` and `external`";
            return Err(node.diagnostic(message));
        };
        source.parse(|text| match key {
            _ if self.purpose == Purpose::Check => Ok(Vec::new()),
            "file" => read(text),
            "environment" => match self.project.variable(text, source) {
                Some(value) => Ok(value.into()),
                None => Err(format!("the variable {text} is not set")),
            },
            BASE64 => BASE64_STANDARD.decode(text).map_err(|_| "is not base64".to_owned()),
            _ => Ok(text.into()),
        })
    }

    pub(super) fn secret_references(
        &self,
        section: &str,
        list: &Node,
    ) -> Result<Vec<v1::SecretReference>> {
        let reference = |node: &Node| {
            let key = node.text_of("source");
            let target = Some(node.text_of("target")).filter(|target| !target.is_empty());
            Ok(v1::SecretReference {
                source: self.name(section, key),
                target: target.unwrap_or(key).to_owned(),
                uid: node.parse_key("uid", number)?.unwrap_or(0),
                gid: node.parse_key("gid", number)?.unwrap_or(0),
                mode: node.parse_key("mode", values::mount::mode)?,
                id: String::new(),
                content_version: 0,
            })
        };
        let mut all = list.items().iter().map(reference).collect::<Result<Vec<_>>>()?;
        // Another order in the file restarts nothing.
        all.sort_by(|a, b| a.source.cmp(&b.source));
        Ok(all)
    }
}

fn read(path: &str) -> Parsed<Vec<u8>> {
    let mut data = Vec::new();
    match File::open(path).and_then(|file| file.take(READ_MAX).read_to_end(&mut data)) {
        Ok(size) if size as u64 == READ_MAX => Err(format!("{path}: too large, 1 MiB or more")),
        Ok(_) => Ok(data),
        Err(error) => Err(format!("{path}: {error}")),
    }
}
