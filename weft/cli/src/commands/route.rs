//! `weft route ...`

use futures::{StreamExt as _, stream};
use serde_json::{Value, json};
use tokio::time::Instant;
use weft_client::{Client, call, request_id};
use weft_docker_types::{
    filter::Filters,
    row::{Columns, Row},
    text::{escape::what, time},
};
use weft_manager_converge::{ORDERED_WITHIN, readiness};
use weft_operations::routes::{certificate_text, target_text};
use weft_proto::v1;

use super::{
    Context, MAX_PARALLEL,
    converge::{self, Goal, Target},
    details, guards,
    notices::{print_notices, warn},
    route_traffic, service, style,
    verdict::Managers,
};
use crate::{
    args::{
        ListArgs,
        route::{RouteCommand, RouteCreateArgs},
    },
    error::{CliError, Result},
    output::list,
};

const COLUMNS: Columns = Columns {
    shown: &[("Name", "ROUTE"), ("Target", "TARGET"), ("Certificate", "CERTIFICATE")],
    more: &[],
    id: "Name",
};

pub async fn run(client: &Client, command: RouteCommand, context: &mut Context<'_>) -> Result {
    match command {
        RouteCommand::Create(args) => create(client, args, context).await,
        RouteCommand::Ls(args) => ls(client, &args, context).await,
        RouteCommand::Inspect { format, routes } => {
            details::print(&routes, format.format.as_deref(), context, async |name| {
                let request = v1::GetRouteRequest { route: name.to_owned() };
                let answer = call!(client, &what("route inspect", name), routes.get(request))?;
                Ok(to_json(answer.route.unwrap_or_default()))
            })
            .await
        }
        RouteCommand::Stats(args) => route_traffic::stats(client, &args, context).await,
        RouteCommand::Logs(args) => route_traffic::logs(client, args, context).await,
        RouteCommand::Retry { route } => retry(client, &route, context).await,
        RouteCommand::Rm { routes } => context.each(&routes, |name| remove(client, name)).await,
    }
}

async fn create(client: &Client, args: RouteCreateArgs, context: &mut Context<'_>) -> Result {
    let RouteCreateArgs {
        certificate,
        no_tls,
        redirect,
        allow,
        basic_auth,
        timeout,
        replace,
        detach,
        name,
        target,
    } = args;
    let [certificate, redirect, basic_auth] =
        [certificate, redirect, basic_auth].map(Option::unwrap_or_default);
    let (service, port) = match target {
        Some((service, port)) => (service, port.into()),
        None => target_of(client, &redirect).await?,
    };
    let before = service::get(client, "route create", &service).await?;
    let timeout = timeout.map(weft_proto::convert::value::duration);
    let spec =
        v1::RouteSpec { name, port, certificate, no_tls, redirect, allow, basic_auth, timeout };
    let request = v1::CreateRouteRequest {
        spec: Some(spec),
        service: before.id.clone(),
        replace,
        schema_level: weft_proto::convert::level::LEVEL,
        request_id: request_id(),
    };
    let answer = call!(client, "route create", routes.create(request))?;
    let spec = answer.route.and_then(|route| route.spec).unwrap_or_default();
    let service = answer.service.unwrap_or_default();
    print_notices(&service.notices, context)?;
    if detach {
        return context.line(&spec.name);
    }
    if before.spec.as_ref().is_some_and(|it| it.routes.is_empty() && it.ports.is_empty()) {
        writeln!(context.err, "Replacing the tasks to connect them to the ingress network")?;
        let targets = vec![Target::new(service, Some(&before), Goal::Converge)];
        converge::wait(client, targets, false, context).await?;
    }
    guards::settle(client, guards::Wait::ForNodes, context).await?;
    print_readiness(client, "route create", [&spec], context).await
}

/// Returns the service and port of a route.
async fn target_of(client: &Client, name: &str) -> Result<(String, u32)> {
    let request = v1::GetRouteRequest { route: name.to_owned() };
    let what = "route create without SERVICE:PORT";
    let route = call!(client, what, routes.get(request))?.route.unwrap_or_default();
    Ok((route.service, route.spec.unwrap_or_default().port))
}

/// Waits for routes, and prints for each that it has answered, or why it has not. The latter is no
/// failure of the command: names are often pointed to the nodes afterwards.
pub(super) async fn print_readiness(
    client: &Client,
    what: &str,
    routes: impl IntoIterator<Item = &v1::RouteSpec>,
    context: &mut Context<'_>,
) -> Result {
    context.out.flush()?;
    let deadline = Instant::now() + ORDERED_WITHIN;
    let checks = routes.into_iter().map(|route| check(client, what, &route.name, deadline));
    let mut checks = stream::iter(checks).buffered(MAX_PARALLEL);
    while let Some(v1::CheckRouteResponse { url, problem, .. }) = checks.next().await.transpose()? {
        match problem.is_empty() {
            true => context.line(&format!("{url} is ready"))?,
            false => warn(&format!("{url} is not ready: {problem}"), context)?,
        }
        context.out.flush()?;
    }
    Ok(())
}

async fn check(
    client: &Client,
    what: &str,
    name: &str,
    deadline: Instant,
) -> Result<v1::CheckRouteResponse> {
    Ok(readiness(&Managers(client), name, deadline)
        .await
        .map_err(|status| client.refused(what, &status))?)
}

async fn retry(client: &Client, name: &str, context: &mut Context<'_>) -> Result {
    let (what, request) = (what("route retry", name), v1::RetryRouteRequest { route: name.into() });
    call!(client, &what, routes.retry(request))?;
    let answer = check(client, &what, name, Instant::now() + ORDERED_WITHIN).await?;
    if !answer.problem.is_empty() {
        return Err(CliError::refused(what, answer.problem).or_hint("weft route ls"));
    }
    context.line(&format!("{} is ready", answer.url))
}

async fn ls(client: &Client, args: &ListArgs, context: &mut Context<'_>) -> Result {
    let filters = Filters::new(&args.filters, &["name", "service"])?;
    let answer = call!(client, "route ls", routes.list(v1::ListRoutesRequest::default()))?;
    let now = (context.now)();
    let rows = answer.routes.into_iter().filter_map(|route| {
        let target = target_text(&route);
        let spec = route.spec.filter(|spec| {
            filters.prefix_of("name", &spec.name) && filters.word("service", &route.service)
        })?;
        Some(Row::new([
            ("Name", spec.name),
            ("Target", target),
            ("Certificate", certificate_text(route.certificate.as_ref(), now)),
        ]))
    });
    list::print(COLUMNS, &Vec::from_iter(rows), style(args), context.out)?;
    print_notices(&answer.notices, context)
}

fn to_json(route: v1::Route) -> Value {
    let spec = route.spec.unwrap_or_default();
    let certificate = route.certificate.map(|it| {
        let [expires, next] = [it.expires, it.next_order].map(|at| Some(time::rfc3339(Some(&at?))));
        json!({
            "Secret": it.secret,
            "Issuer": it.issuer,
            "ExpiresAt": expires,
            "NextOrderAt": next,
            "Problem": it.problem,
        })
    });
    json!({
        "Name": spec.name,
        "URL": route.url,
        "Service": route.service,
        "Port": spec.port,
        "Redirect": spec.redirect,
        "Allow": spec.allow,
        "BasicAuth": spec.basic_auth,
        "Timeout": weft_docker_types::protobuf::nanos(spec.timeout.as_ref()),
        "Certificate": certificate,
    })
}

async fn remove(client: &Client, name: &str) -> Result<String> {
    let request = v1::RemoveRouteRequest { route: name.to_owned(), request_id: request_id() };
    call!(client, &what("route rm", name), routes.remove(request))?;
    Ok(name.to_owned())
}
