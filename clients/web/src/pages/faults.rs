//! The faults of `weft fault add`.

use weft_docker_types::text::time::go_duration;
use weft_proto::convert::fault::summary;

use super::draft::Draft;
use crate::view::text;

pub(super) fn page(page: &mut Draft<'_>) {
    page.table(page.part("Faults", page.cluster.all.faults.iter().collect()), |fault| {
        let left =
            fault.time_left.map(|left| go_duration(i128::from(left.seconds) * 1_000_000_000));
        let counters = fault.counters.unwrap_or_default();
        let failed = fault.nodes.iter().filter(|node| !node.error.is_empty());
        let failed =
            Vec::from_iter(failed.map(|node| format!("{}: {}", node.hostname, node.error)));
        vec![
            ("Fault", text(summary(fault))),
            ("Time left", text(left.as_deref().unwrap_or("unknown"))),
            ("Delayed", text(counters.delayed)),
            ("Dropped", text(counters.dropped)),
            ("Not confirmed by", text(failed.join("; ")).bad_if(true)),
        ]
    });
}
