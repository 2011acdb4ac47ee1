//! A service of a stack file. The spec is validated after each key, so that an error names the key.

use weft_compose::{Node, OWN, Result};
use weft_docker_types::values;
use weft_model::{
    spec::{HTTP_PORT, SERVICE_PORTS_MAX, rules::Rule},
    stack,
};
use weft_proto::v1;

use super::{Converter, Purpose, check, deploy, duration, invalid};

impl Converter<'_> {
    pub(super) fn service(&mut self, key: &str, service: &Node) -> Result<v1::ServiceSpec> {
        // The real image comes last, because it may need a command.
        let (image, labels) = ("image".to_owned(), self.labels(service));
        let mut spec = v1::ServiceSpec {
            name: self.name("services", key),
            in_project: self.project.is_compose,
            container: Some(v1::ContainerSpec { image, labels, ..Default::default() }),
            ..Default::default()
        };
        validate(&spec, service)?;
        spec.networks = self.attachments(key, service);
        validate(&spec, service.get("networks").unwrap_or(service))?;
        let none = Node::default();
        let deploy = service.get("deploy").unwrap_or(&none);
        spec.labels = self.labels(deploy);
        spec.mode = Some(deploy::mode(deploy, deploy.get("replicas").or(service.get("scale")))?);
        validate(&spec, deploy.get("replicas").unwrap_or(service))?;
        // Several keys are only valid with a memory limit, which may be under `deploy`.
        if let Some(node) = deploy.get("resources") {
            deploy::resources(&mut spec, node)?;
            validate(&spec, node)?;
        }
        for (key, node) in service.entries() {
            self.service_key(&mut spec, key, node)?;
            validate(&spec, node)?;
        }
        if let Some(node) = service.get("x-weft-time-zone") {
            let missing = || node.diagnostic("requires `x-weft-schedule`");
            spec.schedule.as_mut().ok_or_else(missing)?.time_zone = node.text().to_owned();
            validate(&spec, node)?;
        }
        if let Some(node) = service.get("x-weft-primary-alias") {
            spec.primary_alias = node.text().to_owned();
            validate(&spec, node)?;
        }
        for (key, node) in deploy.entries() {
            self.deploy_key(&mut spec, key, node)?;
            validate(&spec, node)?;
        }
        self.namespace(&mut spec, service)?;
        if let Some(image) = self.add_build(&spec.name, service)? {
            spec.labels.extend(self.stack.map(|_| (stack::IMAGE.into(), image.clone())));
            spec.container.get_or_insert_default().image = image;
        } else if self.purpose != Purpose::Check || service.get("image").is_some() {
            let image = service.require("image")?;
            if image.text().ends_with(':') {
                return Err(image
                    .diagnostic("the tag is empty")
                    .hint("set its variable, or write a tag"));
            }
            spec.container.get_or_insert_default().image = image.text().to_owned();
            spec.labels.extend(self.stack.map(|_| (stack::IMAGE.into(), image.text().into())));
            validate(&spec, image)?;
        }
        Ok(spec)
    }

    fn service_key(&mut self, spec: &mut v1::ServiceSpec, key: &str, node: &Node) -> Result<()> {
        match key {
            "image" | "build" | "labels" | "networks" | "network_mode" | "deploy" | "scale" => {}
            "restart" => spec.restart = Some(deploy::restart(node)?),
            "x-weft-drain-timeout" => spec.drain_timeout = Some(node.parse(duration)?),
            "x-weft-max-error-ratio" => spec.max_error_ratio = Some(node.parse(super::number)?),
            "x-weft-readiness" => spec.readiness = Some(node.is_true()),
            "x-weft-member-of" => spec.member_of = node.text().into(),
            "x-weft-primary-cmd" => spec.primary_check = node.texts(),
            // The alias may come before the check.
            "x-weft-primary-alias" => {}
            "x-weft-job-timeout" => spec.job_timeout = Some(node.parse(duration)?),
            "x-weft-max-concurrent" => deploy::max_concurrent(spec, node)?,
            "x-weft-schedule" => spec.schedule.get_or_insert_default().cron = node.text().into(),
            // It may come before the schedule.
            "x-weft-time-zone" => {}
            "x-weft-prefer-near" => spec.prefer_near = node.parse(values::prefer_near)?,
            "x-weft-audit" if node.is_true() => spec.rules.get_or_insert_default().audit = true,
            "x-weft-audit" => {}
            "x-weft-accept" => {
                spec.rules.get_or_insert_default().accept = Some(rules(node, |it| self.accept(it))?)
            }
            "x-weft-egress" => {
                let egress =
                    |it: &Node| Rule::egress(it.text()).map_err(|error| invalid(it, error));
                spec.rules.get_or_insert_default().egress = Some(rules(node, egress)?);
            }
            "x-weft-named-ports" => {
                spec.named_ports = node.parse_items(values::named_port::parse)?;
                let ends = Vec::from_iter(1..=spec.named_ports.len());
                validate_items(spec, node, &ends, |spec, end| spec.named_ports.truncate(end))?;
            }
            "x-weft-routes" => {
                spec.routes =
                    node.items().iter().map(|it| self.route(it)).collect::<Result<_>>()?;
                let ends = Vec::from_iter(1..=spec.routes.len());
                validate_items(spec, node, &ends, |spec, end| spec.routes.truncate(end))?;
            }
            "ports" => {
                let mut ends = Vec::new();
                for port in node.items() {
                    spec.ports.extend(ports(port)?);
                    ends.push(spec.ports.len());
                    if spec.ports.len() > SERVICE_PORTS_MAX {
                        break;
                    }
                }
                validate_items(spec, node, &ends, |spec, end| spec.ports.truncate(end))?;
                // Another order in the file restarts nothing.
                spec.ports.sort_by_key(|port| {
                    (port.published_port, port.target_port, port.protocol == "udp")
                });
            }
            "volumes" => {
                let (mounts, mut ends) =
                    (&mut spec.container.get_or_insert_default().mounts, Vec::new());
                for mount in node.items() {
                    mounts.push(self.mount(mount)?);
                    ends.push(mounts.len());
                }
                validate_items(spec, node, &ends, |spec, end| {
                    spec.container.get_or_insert_default().mounts.truncate(end);
                })?;
            }
            "depends_on" => spec.labels.extend(self.dependencies(node)),
            // It governs the command, and is no setting of the service.
            "pull_policy" => {}
            _ => self.container_key(spec.container.get_or_insert_default(), key, node)?,
        }
        Ok(())
    }

    /// A client is a key of the file, or after a slash its name in the cluster.
    fn accept(&self, node: &Node) -> Result<Rule> {
        let text = node.text().trim();
        let (client, port) = text.split_at(text.find(':').unwrap_or(text.len()));
        let parse = |name: &str| {
            Rule::accept(&format!("{name}{port}")).map_err(|error| invalid(node, error))
        };
        let mut keys = self
            .project
            .root
            .entries_of("services")
            .map(|(key, _)| key)
            .chain(self.project.inactive.keys().map(String::as_str));
        match keys.find(|key| key.eq_ignore_ascii_case(client)) {
            Some(key) => parse(&self.name("services", key)),
            None if client == "*" || client.starts_with('/') => {
                parse(client.trim_start_matches('/'))
            }
            None => parse(client).and_then(|_| {
                Err(node
                    .diagnostic(format!("no such service: {client}"))
                    .hint(format!("for one outside of the stack, write /{text}")))
            }),
        }
    }

    fn route(&self, node: &Node) -> Result<v1::RouteSpec> {
        let secret =
            |key| node.get(key).map(|it| self.name("secrets", it.text())).unwrap_or_default();
        if let Some(allow) = node.get("allow").filter(|list| list.items().is_empty()) {
            return Err(allow
                .diagnostic("is empty")
                .hint("name the clients, or remove the key to allow all"));
        }
        Ok(v1::RouteSpec {
            name: node.require("name")?.text().to_owned(),
            port: match (node.get("port"), node.get("redirect")) {
                (None, Some(_)) => HTTP_PORT.into(),
                _ => node.require("port")?.parse(super::number)?,
            },
            certificate: secret("certificate"),
            basic_auth: secret("basic-auth"),
            timeout: node.parse_key("timeout", duration)?,
            redirect: node.text_of("redirect").to_owned(),
            allow: node.get("allow").map(Node::texts).unwrap_or_default(),
            no_tls: node.get("tls").is_some_and(|tls| !tls.is_true()),
        })
    }

    /// Returns the label with which the scheduler orders the start.
    fn dependencies(&self, node: &Node) -> Option<(String, String)> {
        let entries = node.entries().map(|(key, dependency)| {
            let condition = dependency.get("condition").map_or("service_started", Node::text);
            format!("{}:{condition}", self.name("services", key))
        });
        let list = entries.collect::<Vec<_>>().join(",");
        (!list.is_empty()).then(|| (stack::DEPENDS_ON.to_owned(), list))
    }
}

fn rules(list: &Node, parse: impl Fn(&Node) -> Result<Rule>) -> Result<v1::RuleList> {
    let rules = list.items().iter().map(|it| Ok(parse(it)?.to_string())).collect::<Result<_>>()?;
    Ok(v1::RuleList { rules })
}

fn validate(spec: &v1::ServiceSpec, node: &Node) -> Result<()> {
    check(spec).map_err(|error| invalid(node, error))
}

/// Validates a spec with the items of `list`, and names the first item that makes it invalid. `cut`
/// shortens the spec to one of `ends`, its lengths after each item.
fn validate_items(
    spec: &v1::ServiceSpec,
    list: &Node,
    ends: &[usize],
    cut: impl Fn(&mut v1::ServiceSpec, usize),
) -> Result<()> {
    let Err(error) = check(spec) else { return Ok(()) };
    let up_to = |end: &usize| {
        let mut part = spec.clone();
        cut(&mut part, *end);
        check(&part)
    };
    let at = ends.partition_point(|end| up_to(end).is_ok());
    let first = ends.get(at).and_then(|end| up_to(end).err());
    Err(invalid(list.items().get(at).unwrap_or(list), first.unwrap_or(error)))
}

/// Converts an item of `ports`, which may be a range.
fn ports(node: &Node) -> Result<Vec<v1::ServicePort>> {
    node.require("target")?;
    let options = node.entries().filter(|(key, value)| *key != "name" && !value.text().is_empty());
    let option =
        |(key, value): (&str, &Node)| format!("{}={}", key.trim_start_matches(OWN), value.text());
    let options: Vec<_> = options.map(option).collect();
    if options.iter().any(|option| option.contains(',')) {
        return Err(node.diagnostic("expected one port or range, without commas"));
    }
    let ports = values::port::publish(&options.join(",")).map_err(|why| node.diagnostic(why))?;
    let named = |port| v1::ServicePort { name: node.text_of("name").to_owned(), ..port };
    Ok(ports.0.into_iter().map(named).collect())
}
