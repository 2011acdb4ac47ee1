//! `weft user ...`

use serde_json::json;
use weft_client::{Client, call, request_id};
use weft_docker_types::{
    filter::Filters,
    protobuf::duration,
    row::{Columns, Row},
    text::{escape::what, time},
};
use weft_proto::v1;

use super::{Context, details, notices::print_notices, style};
use crate::{
    args::team::{GrantArgs, UserCommand},
    error::{CliError, Result},
    output::list,
};

const COLUMNS: Columns = Columns {
    shown: &[("Name", "NAME"), ("Rights", "RIGHTS"), ("State", "STATE"), ("Expires", "EXPIRES")],
    more: &[("Validity", "VALIDITY")],
    id: "Name",
};

pub(super) async fn run(
    client: &Client,
    command: UserCommand,
    context: &mut Context<'_>,
) -> Result {
    match command {
        UserCommand::Add { name, grant, key, ttl } => {
            let what = &what("user add", &name);
            let request = v1::AddUserRequest {
                name,
                grant: Some(with(v1::Grant::default(), grant)),
                key,
                ttl: ttl.map(duration),
                request_id: request_id(),
            };
            print_token(call!(client, what, users.add(request))?, context)
        }
        UserCommand::Renew { name, ttl } => {
            let what = &what("user renew", &name);
            let request =
                v1::RenewUserRequest { name, ttl: ttl.map(duration), request_id: request_id() };
            print_token(call!(client, what, users.renew(request))?, context)
        }
        UserCommand::Ls(args) => {
            let filters = Filters::new(&args.filters, &["name"])?;
            let all = call!(client, "user ls", users.list(v1::ListUsersRequest {}))?.users;
            for user in
                all.iter().filter(|user| ["expired", "rotated"].contains(&user.validity.as_str()))
            {
                let text = format!(
                    "{0} has no access ({1}): weft user renew {0}",
                    user.name, user.validity
                );
                print_notices(&[text], context)?;
            }
            let rows = all.into_iter().filter(|it| filters.prefix_of("name", &it.name)).map(row);
            list::print(COLUMNS, &Vec::from_iter(rows), style(&args), context.out)
        }
        UserCommand::Inspect { names, format } => {
            let get = async |name: &str| {
                let user = find(client, "user inspect", name).await?;
                let v1::Grant {
                    admin,
                    read,
                    deploy,
                    exec,
                    routes,
                    ports,
                    uses,
                    gpus,
                    managers,
                    max_tasks,
                    max_memory_bytes,
                } = user.grant.unwrap_or_default();
                Ok(json!({
                    "Name": user.name, "State": user.state, "CreatedAt": time::rfc3339(user.created_at.as_ref()),
                    "ExpiresAt": user.expires_at.map(|it| time::rfc3339(Some(&it))), "Validity": user.validity,
                    "Admin": admin, "Read": read, "Deploy": deploy, "Exec": exec, "Routes": routes, "Ports": ports,
                    "Uses": uses, "GPUs": gpus, "Managers": managers, "MaxTasks": max_tasks, "MaxMemory": max_memory_bytes,
                }))
            };
            details::print(&names, format.format.as_deref(), context, get).await
        }
        UserCommand::Update { name, grant, replace } => {
            let present = find(client, "user update", &name)
                .await?
                .grant
                .filter(|_| !replace && !grant.admin);
            let request = v1::UpdateUserRequest {
                name: name.clone(),
                grant: Some(with(present.unwrap_or_default(), grant)),
                request_id: request_id(),
            };
            call!(client, &what("user update", &name), users.update(request))?;
            context.line(&name)
        }
        UserCommand::Rm { names } => context.each(&names, |name| remove(client, name)).await,
    }
}

fn print_token(answer: v1::AddUserResponse, context: &mut Context<'_>) -> Result {
    print_notices(&answer.notices, context)?;
    let user = answer.user.unwrap_or_default();
    let end = expiry(&user);
    if user.state == "key" {
        writeln!(context.err, "The key for WEFT_KEY, valid until {end}:")?;
        return context.line(&answer.token);
    }
    writeln!(context.err, "The user runs this once, until {end}:")?;
    context.line(&format!("weft context join prod '{}'", answer.token))
}

async fn remove(client: &Client, name: &str) -> Result<String> {
    call!(
        client,
        &what("user rm", name),
        users.remove(v1::RemoveUserRequest { name: name.to_owned(), request_id: request_id() })
    )?;
    Ok(name.to_owned())
}

async fn find(client: &Client, command: &str, name: &str) -> Result<v1::User> {
    let mut all = call!(client, command, users.list(v1::ListUsersRequest {}))?.users.into_iter();
    all.find(|it| it.name.eq_ignore_ascii_case(name)).ok_or_else(|| {
        CliError::refused(what(command, name), "no such user").or_hint("weft user ls")
    })
}

fn with(old: v1::Grant, new: GrantArgs) -> v1::Grant {
    v1::Grant {
        admin: old.admin || new.admin,
        read: [old.read, new.read].concat(),
        deploy: [old.deploy, new.deploy].concat(),
        exec: [old.exec, new.exec].concat(),
        routes: [old.routes, new.route].concat(),
        ports: old.ports.into_iter().chain(new.port.into_iter().map(u32::from)).collect(),
        uses: [old.uses, new.uses].concat(),
        gpus: old.gpus || new.gpus,
        managers: old.managers || new.managers,
        max_tasks: new.max_tasks.unwrap_or(old.max_tasks),
        max_memory_bytes: new.max_memory.unwrap_or(old.max_memory_bytes),
    }
}

fn expiry(user: &v1::User) -> String {
    time::local(user.expires_at.as_ref())
}

fn row(user: v1::User) -> Row {
    let (expires, grant) = (expiry(&user), user.grant.unwrap_or_default());
    let lists = [("read", grant.read), ("deploy", grant.deploy), ("exec", grant.exec)]
        .into_iter()
        .filter(|it| !it.1.is_empty());
    let rights = lists
        .map(|(right, stacks)| format!("{right} {}", stacks.join(",")))
        .chain(grant.admin.then(|| "admin".to_owned()));
    Row::new([
        ("Name", user.name),
        ("Rights", Vec::from_iter(rights).join("; ")),
        ("State", user.state),
        ("Expires", expires),
        ("Validity", user.validity),
    ])
}
