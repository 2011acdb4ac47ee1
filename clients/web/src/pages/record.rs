//! The releases of a stack, and the audit record. The page without a login names no users.

use std::collections::BTreeSet;

use super::draft::{Draft, ago};
use crate::view::text;

pub(super) async fn releases(page: &mut Draft<'_>, stack: &str) {
    let (answer, cluster, is_owner) =
        (page.source.releases(stack).await, page.cluster, page.shows_logs);
    let Some(releases) = page.loaded(answer) else { return };
    page.table(page.part("Releases", releases.iter().rev().collect()), |it| {
        let restored =
            if it.restores > 0 { format!(", rollback to {}", it.restores) } else { String::new() };
        let images = BTreeSet::from_iter(
            it.changed
                .iter()
                .filter_map(|name| it.images.get(name))
                .map(|image| short_image(image)),
        );
        let mut row = vec![
            ("Release", text(it.number)),
            ("Time", ago(cluster, it.time.as_ref())),
            ("State", text(format!("{}{restored}", it.state)).bad_if(it.state == "failed")),
            ("Changed", text(it.changed.join(", "))),
            ("Images", text(Vec::from_iter(images).join(", "))),
        ];
        row.extend(is_owner.then(|| ("User", text(&it.user))));
        row
    });
}

fn short_image(image: &str) -> String {
    image
        .split_once("@sha256:")
        .map_or_else(|| image.to_owned(), |(name, id)| format!("{name}@{id:.12}"))
}

pub(super) async fn audit(page: &mut Draft<'_>) {
    if !page.shows_logs {
        return page.note("Only weft ui shows the record.");
    }
    let answer = page.source.audit().await;
    let Some(answer) = page.loaded(answer) else { return };
    let answer = match &*answer {
        Ok(answer) => answer,
        Err(status) => return page.note(format!("The record is unknown: {}", status.message())),
    };
    answer.notices.iter().for_each(|it| page.note(weft_docker_types::json::node::capitalize(it)));
    let wanted = &page.address.name;
    let records = answer.records.iter().rev().filter(|record| match wanted.is_empty() {
        // Each deployment has several, which only prepare it.
        true => record.action != "image offer" || record.refused,
        false => [&record.user, &record.object, &record.stack].contains(&wanted),
    });
    page.table(page.part("Records", records.collect()), |it| {
        let action = text(format!("{}{}", it.action, if it.refused { ", refused" } else { "" }))
            .bad_if(it.refused);
        vec![
            (
                "Time",
                text(format!("{:.19}Z", weft_docker_types::text::time::rfc3339(it.time.as_ref()))),
            ),
            ("User", text(&it.user).to("audit", &it.user)),
            ("Action", action),
            ("Object", text(&it.object).to("audit", &it.object)),
            ("Detail", text(&it.detail)),
        ]
    });
}
