//! Waits for services to converge, and prints their progress and the verdict.

mod draw;
pub mod failures;

use futures::StreamExt as _;
use weft_client::Client;
use weft_docker_types::text::escape::one_line;
use weft_manager_converge::{Followed, View, follow, outage};
pub use weft_manager_converge::{Goal, Target, finished, since};
use weft_model::spec::ROOTFS;

use self::draw::{Printer, Unit};
use super::{
    Context, MAX_PARALLEL, guards, notices, schedule, unnamed_volumes,
    verdict::{self, Managers},
};
use crate::error::Result;

/// Waits until the services have converged or failed. Prints the progress of the tasks of a single
/// service, or else one line for each service. Fails with the reason of each that did not converge.
pub async fn wait(
    client: &Client,
    mut targets: Vec<Target>,
    quiet: bool,
    context: &mut Context<'_>,
) -> Result {
    // Flush the results before printing progress to standard error.
    context.out.flush()?;
    for job in targets.iter().filter_map(Target::scheduled).filter(|_| !quiet) {
        schedule::print_next(job, context)?;
    }
    targets.retain(|target| target.scheduled().is_none());
    if targets.is_empty() {
        return guards::settle(client, guards::Wait::ForNodes, context).await;
    }
    let unit = if targets.len() == 1 { Unit::Tasks } else { Unit::Services };
    let mut printer = Printer::new(unit, context.terminal.err, quiet);
    if unit == Unit::Services && targets.iter().all(Target::is_unchanged) {
        printer.only_if_waiting();
    }
    let mut printed = Ok(());
    let mut show = |view: &View| {
        if printed.is_ok() {
            printed = printer.update(view, context.err);
        }
    };
    let services = follow(&Managers(client), targets, &mut show).await;
    printed?;
    let services = services.map_err(|status| client.refused("watch", &status))?;
    // An image without a pin may have been unknown until a node pulled it.
    let unpinned = services.iter().map(|followed| followed.tracker.service()).filter(|service| {
        let container = service.spec.as_ref().and_then(|spec| spec.container.as_ref());
        container.is_some_and(|it| it.image_pin.is_none() && !it.image.starts_with(ROOTFS))
    });
    let unpinned = unpinned.map(|service| service.id.clone()).collect();
    unnamed_volumes::of_services(client, unpinned, context).await?;
    Box::pin(report(client, &services, printer, context)).await
}

/// Prints the warnings and all errors but the last one, which it returns.
async fn report(
    client: &Client,
    services: &[Followed],
    printer: Printer,
    context: &mut Context<'_>,
) -> Result {
    let managers = &Managers(client);
    let converged = Vec::from_iter(services.iter().filter(|followed| !followed.has_failed()));
    let enforced = guards::settle(client, guards::Wait::ForNodes, context).await;
    for hazard in services.iter().flat_map(Followed::hazards) {
        notices::warn_once(&hazard, context)?;
    }
    let trackers = Vec::from_iter(converged.iter().map(|followed| &followed.tracker));
    // The tasks have converged, whatever becomes of this question.
    let served = verdict::report(outage(managers, &trackers).await.unwrap_or_default(), context);
    let mut last = enforced.and(served).err();
    if last.is_none()
        && !services.iter().any(|followed| followed.has_failed() || followed.is_paused())
    {
        let text = match services {
            [only] if only.tracker.is_job() => "job complete".to_owned(),
            [_] => "verify: Service converged".to_owned(),
            all => format!("verify: {} services converged", all.len()),
        };
        printer.done(&text, context.err)?;
    }
    let asked = Vec::from_iter(converged.iter().map(|followed| followed.warnings(managers)));
    let answers: Vec<_> = futures::stream::iter(asked).buffered(MAX_PARALLEL).collect().await;
    for (followed, warnings) in converged.iter().zip(answers) {
        let about = match services.len() {
            1 => String::new(),
            _ => format!("service {}: ", followed.tracker.target().name()),
        };
        for warning in warnings {
            writeln!(context.err, "warning: {}", one_line(&format!("{about}{warning}")))?;
        }
    }
    let ends =
        Vec::from_iter(services.iter().map(|followed| (&followed.tracker, followed.has_failed())));
    failures::explain(client, &ends, context).await?;
    for failure in services.iter().filter_map(Followed::failure) {
        if let Some(earlier) = last.replace(verdict::error(failure)) {
            earlier.report(context.err);
        }
    }
    last.map_or(Ok(()), Err)
}
