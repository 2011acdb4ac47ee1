//! Measures the pauses of writes, and Weft's share of them.

use std::ops::Range;

use crate::writer::Ack;

/// Seconds without a write that count as a pause of the database, and not as the writer's rhythm.
const SHORTEST: f64 = 0.5;

/// Describes the longest pause of writes through the name of the primary, and by how much it ended
/// after that of the control.
pub fn describe(acks: &[Ack]) -> String {
    let through_name = gaps(acks.iter().filter(|ack| !ack.is_control));
    let pause = longest(through_name).expect("each step begins and ends with writes");
    let mut direct = gaps(acks.iter().filter(|ack| ack.is_control));
    direct.retain(|gap| gap.start < pause.end && gap.end > pause.start && length(gap) >= SHORTEST);
    let own = longest(direct).unwrap_or(pause.start..pause.start);
    format!(
        "{} records; longest pause {:.1} s, of the control {:.1} s; first write {:+.1} s after the control's",
        acks.len(),
        length(&pause),
        length(&own),
        pause.end - own.end
    )
}

fn gaps<'a>(acks: impl Iterator<Item = &'a Ack>) -> Vec<Range<f64>> {
    let mut times = Vec::from_iter(acks.map(|ack| ack.time));
    times.sort_by(f64::total_cmp);
    times.windows(2).map(|pair| pair[0]..pair[1]).collect()
}

fn longest(gaps: Vec<Range<f64>>) -> Option<Range<f64>> {
    gaps.into_iter().max_by(|left, right| length(left).total_cmp(&length(right)))
}

fn length(gap: &Range<f64>) -> f64 {
    gap.end - gap.start
}
