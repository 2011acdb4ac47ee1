//! Series of resource use.

use std::time::Duration;

use crate::v1::{UsagePoint, UsageSeries};

/// Time between two points.
pub const INTERVAL: Duration = Duration::from_secs(10);
/// Number of points in an hour.
pub const POINTS: usize = 360;

/// Adds points to those of the same age. Ages, unlike times, need no agreement of the nodes' clocks.
pub fn add(sum: &mut UsageSeries, points: impl IntoIterator<Item = UsagePoint>) {
    for (age, point) in points.into_iter().take(POINTS).enumerate() {
        let Some(sum) = sum.points.get_mut(age) else {
            sum.points.push(point);
            continue;
        };
        sum.nano_cpus = sum.nano_cpus.saturating_add(point.nano_cpus);
        sum.memory_bytes = sum.memory_bytes.saturating_add(point.memory_bytes);
        sum.rx_rate = sum.rx_rate.saturating_add(point.rx_rate);
        sum.tx_rate = sum.tx_rate.saturating_add(point.tx_rate);
    }
}
