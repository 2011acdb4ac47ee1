//! `weft secret ...` and `weft config ...`

use std::{
    collections::BTreeMap,
    fs::File,
    io::{self, Read as _},
    path::Path,
};

use tonic::Status;
use weft_client::{Client, call, pages, request_id, retry};
use weft_docker_types::{
    filter::lists,
    json::{self as docker, Trunc, node::capitalize},
    text::escape::what,
};
use weft_model::secret::SecretKind;
use weft_proto::{convert::secret as convert, v1};

use super::{
    Context,
    converge::{self, Goal, Target},
    details,
    prune_filter::print_removed,
    service, style, terminal,
};
use crate::{
    args::{
        ListArgs,
        secret::{SecretCommand, SecretCreateArgs, SecretInspectArgs, SecretUpdateArgs},
    },
    error::{CliError, Result},
    output::list,
};

/// Runs a command for secrets or for configs.
pub async fn run(
    client: &Client,
    kind: SecretKind,
    command: SecretCommand,
    context: &mut Context<'_>,
) -> Result {
    let secrets = Secrets { client, kind };
    match command {
        SecretCommand::Create(args) => context.line(&secrets.create(args).await?),
        SecretCommand::Ls(args) => secrets.ls(&args, context).await,
        SecretCommand::Inspect(args) => secrets.inspect(&args, context).await,
        SecretCommand::Update(args) => secrets.update(args, context).await,
        SecretCommand::Rm { names } => context.each(&names, |name| secrets.remove(name)).await,
        SecretCommand::Prune { force } => secrets.prune(force, context).await,
    }
}

/// Returns a secret or config by name.
pub async fn get(client: &Client, kind: SecretKind, name: &str) -> Result<v1::Secret, Status> {
    let request = v1::GetSecretRequest { kind: convert::kind(kind).into(), secret: name.into() };
    Ok(retry!(client, secrets.get(request)).await?.secret.unwrap_or_default())
}

/// The commands for one kind.
struct Secrets<'a> {
    client: &'a Client,
    kind: SecretKind,
}

impl Secrets<'_> {
    fn wire_kind(&self) -> i32 {
        convert::kind(self.kind).into()
    }

    fn command(&self, verb: &str) -> String {
        format!("{} {verb}", self.kind.word())
    }

    /// Reads the content byte for byte, but not beyond its limit: the input may be endless.
    fn read(&self, what: &str, file: &Path) -> Result<Vec<u8>> {
        let (mut data, most) = (Vec::new(), self.kind.max_bytes());
        let limit = most as u64 + 1;
        let read = match file == Path::new("-") {
            true => io::stdin().take(limit).read_to_end(&mut data),
            false => File::open(file).and_then(|file| file.take(limit).read_to_end(&mut data)),
        };
        let failed = |source| CliError::io(format!("{what}: {}", file.display()), source);
        match read.map_err(failed)? {
            0 => Err(CliError::refused(what, "the content is empty")
                .or_hint("give a file with at least 1 byte, or - and pipe the content in")),
            size if size > most => {
                Err(CliError::refused(what, format!("the content is larger than {most} bytes"))
                    .or_hint("put large files in the image or in a volume"))
            }
            _ => Ok(data),
        }
    }

    /// Returns the ID.
    async fn create(&self, args: SecretCreateArgs) -> Result<String> {
        let what = what(&self.command("create"), &args.name);
        let spec = v1::SecretSpec {
            kind: self.wire_kind(),
            data: self.read(&what, &args.file)?,
            name: args.name,
            labels: args.label.into_iter().collect(),
            template: args.template_driver.is_some(),
        };
        let request = v1::CreateSecretRequest { spec: Some(spec), request_id: request_id() };
        Ok(call!(self.client, &what, secrets.create(request))?.secret.unwrap_or_default().id)
    }

    async fn ls(&self, args: &ListArgs, context: &mut Context<'_>) -> Result {
        let matches = lists::secrets(&args.filters)?;
        let request = v1::ListSecretsRequest { kind: self.wire_kind(), ..Default::default() };
        let mut secrets = pages!(self.client, &self.command("ls"), secrets, request)?;
        secrets.retain(matches);
        secrets.sort_by_key(|secret| secret.spec.as_ref().map(|spec| spec.name.clone()));
        let (now, trunc) = ((context.now)(), Trunc::unless(args.no_trunc));
        let rows: Vec<_> = secrets.iter().map(|one| docker::secret::row(one, now, trunc)).collect();
        list::print(docker::secret::columns(self.kind), &rows, style(args), context.out)
    }

    async fn get(&self, verb: &str, name: &str) -> Result<v1::Secret> {
        let found = get(self.client, self.kind, name).await;
        found.map_err(|status| {
            CliError::from(self.client.refused(&what(&self.command(verb), name), &status))
        })
    }

    async fn inspect(&self, args: &SecretInspectArgs, context: &mut Context<'_>) -> Result {
        if args.pretty {
            let pretty =
                |name| async move { Ok(docker::pretty::secret(&self.get("inspect", name).await?)) };
            return context.each(&args.names, pretty).await;
        }
        details::print(&args.names, args.format.as_deref(), context, async |name| {
            Ok(docker::secret::Secret::new(&self.get("inspect", name).await?))
        })
        .await
    }

    async fn update(&self, args: SecretUpdateArgs, context: &mut Context<'_>) -> Result {
        let what = what(&self.command("update"), &args.name);
        let data = args.file.map(|file| self.read(&what, &file)).transpose()?;
        let before = self.get("update", &args.name).await?;
        let mut former = BTreeMap::new();
        if data.is_some() {
            let users = before.services.keys().cloned().collect();
            super::unnamed_volumes::of_services(self.client, users, context).await?;
            for service in service::all(self.client, &what).await? {
                let name = service.spec.as_ref().map(|spec| spec.name.clone()).unwrap_or_default();
                former.insert(name, service);
            }
        }
        let request = v1::UpdateSecretRequest {
            kind: self.wire_kind(),
            secret: before.id,
            version: 0,
            data,
            label_add: args.label_add.into_iter().collect(),
            label_rm: args.label_rm,
            refuse_other_stack: false,
            from_file: false,
            request_id: request_id(),
        };
        let mut users =
            call!(self.client, &what, secrets.update(request))?.secret.unwrap_or_default().services;
        context.line(&args.name)?;
        let secret_name = before.spec.unwrap_or_default().name;
        let mut targets = Vec::new();
        for (name, version) in &users {
            // The same command may have run before, and its update may have paused.
            let repeated = former.get(name).filter(|_| before.services.get(name) == Some(version));
            let unfinished = repeated.filter(|service| is_rolling_out(service, &secret_name));
            targets.extend(
                unfinished.map(|service| Target::new(service.clone(), None, Goal::Converge)),
            );
        }
        users.retain(|name, version| before.services.get(name) != Some(version));
        for name in users.keys() {
            if !args.wait.quiet {
                writeln!(context.err, "Updating service {name}")?;
            }
            let found = service::get(self.client, "service", name).await?;
            // A secret of routes alone starts no update, so the status is that of an earlier one.
            if version_in(found.spec.as_ref(), &secret_name).is_some() {
                targets.push(Target::new(found, former.get(name), Goal::Converge));
            }
        }
        if args.wait.detach {
            return Ok(());
        }
        converge::wait(self.client, targets, args.wait.quiet, context).await
    }

    async fn remove(&self, name: &str) -> Result<String> {
        let (kind, secret) = (self.wire_kind(), name.to_owned());
        let request = v1::RemoveSecretRequest { kind, secret, request_id: request_id() };
        call!(self.client, &what(&self.command("rm"), name), secrets.remove(request.clone()))?;
        Ok(request.secret)
    }

    async fn prune(&self, force: bool, context: &mut Context<'_>) -> Result {
        let word = self.kind.word();
        let warning =
            format!("WARNING! This will remove all {word}s not used by at least one service.");
        if !force && !terminal::confirm(context, &warning)? {
            return Ok(());
        }
        let request = v1::PruneSecretsRequest { kind: self.wire_kind(), request_id: request_id() };
        let answer = call!(self.client, &self.command("prune"), secrets.prune(request))?;
        print_removed(&format!("Deleted {}s:", capitalize(word)), &answer.removed, context)
    }
}

/// Returns the version of a secret or config that the tasks of a spec get.
fn version_in(spec: Option<&v1::ServiceSpec>, name: &str) -> Option<u64> {
    let container = spec?.container.as_ref()?;
    let mut files = container.secrets.iter().chain(&container.configs);
    files.find(|file| file.source == name).map(|file| file.content_version)
}

/// Returns whether an unfinished update gives a service another content of a secret or config.
fn is_rolling_out(service: &v1::Service, name: &str) -> bool {
    let state = service.update_status.as_ref().map(|status| status.state.as_str());
    matches!(state, Some("updating" | "paused"))
        && version_in(service.previous_spec.as_ref(), name)
            != version_in(service.spec.as_ref(), name)
}
