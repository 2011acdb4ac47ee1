//! The releases of a stack, and the audit record. The page without a login names no users.

use super::draft::{Draft, ago};
use crate::view::text;

pub(super) async fn releases(page: &mut Draft<'_>, stack: &str) {
    let (answer, cluster, is_owner) =
        (page.source.releases(stack).await, page.cluster, page.shows_logs);
    let Some(releases) = page.loaded(answer) else { return };
    page.table(page.part("Releases", releases.iter().rev().collect()), |it| {
        let mut row = vec![
            ("Release", text(it.number)),
            ("Time", ago(cluster, it.time.as_ref())),
            ("State", text(&it.state).bad_if(it.state == "failed")),
            ("Changed", text(it.changed.join(", "))),
        ];
        row.extend(is_owner.then(|| ("User", text(&it.user))));
        row
    });
}

pub(super) async fn audit(page: &mut Draft<'_>) {
    if !page.shows_logs {
        return page.note("Only weft ui shows the record.");
    }
    let (answer, cluster) = (page.source.audit().await, page.cluster);
    let Some(answer) = page.loaded(answer) else { return };
    let answer = match &*answer {
        Ok(answer) => answer,
        Err(status) => return page.note(format!("The record is unknown: {}", status.message())),
    };
    answer.notices.iter().for_each(|it| page.note(weft_docker_types::json::node::capitalize(it)));
    page.table(page.part("Records", answer.records.iter().rev().collect()), |it| {
        let action = text(format!("{}{}", it.action, if it.refused { ", refused" } else { "" }))
            .bad_if(it.refused);
        vec![
            ("Time", ago(cluster, it.time.as_ref())),
            ("User", text(&it.user)),
            ("Action", action),
            ("Object", text(&it.object)),
            ("Detail", text(&it.detail)),
        ]
    });
}
