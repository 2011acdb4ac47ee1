//! Settings of a process that containers and services have in common.

use weft_proto::v1;

use super::meta::nonzero_span;
use crate::{
    objects,
    protobuf::{ProtoDuration, nanos},
};

objects! {
    pub struct HealthConfig: Read {
        "Test" test: Vec<String>,
        "Interval" interval: Option<u64>,
        "Timeout" timeout: Option<u64>,
        "StartPeriod" start_period: Option<u64>,
        "Retries" retries: Option<u32>,
        "StartInterval" start_interval: Option<u64> [omitempty],
    }

    pub struct Ulimit: Read {
        "Name" name: String,
        "Hard" hard: i64,
        "Soft" soft: i64,
    }
}

impl HealthConfig {
    pub fn new(health: &v1::Health) -> Self {
        let v1::Health { test, interval, timeout, start_period, retries, start_interval } = health;
        let nanos = |span: &Option<ProtoDuration>| nanos(span.as_ref()).try_into().unwrap_or(0);
        Self {
            test: test.clone(),
            interval: Some(nanos(interval)),
            timeout: Some(nanos(timeout)),
            start_period: Some(nanos(start_period)),
            retries: Some(*retries),
            start_interval: start_interval.is_some().then(|| nanos(start_interval)),
        }
    }

    /// Returns `None` if all settings are left to the image.
    pub fn into_proto(self) -> Option<v1::Health> {
        let Self { test, interval, timeout, start_period, retries, start_interval } = self;
        let health = v1::Health {
            test,
            interval: nonzero_span(interval),
            timeout: nonzero_span(timeout),
            start_period: nonzero_span(start_period),
            start_interval: nonzero_span(start_interval),
            retries: retries.unwrap_or(0),
        };
        (health != v1::Health::default()).then_some(health)
    }
}

impl Ulimit {
    pub fn new(limit: &v1::Ulimit) -> Self {
        let v1::Ulimit { name, soft, hard } = limit.clone();
        Self { name, soft, hard }
    }

    pub fn into_proto(self) -> v1::Ulimit {
        let Self { name, soft, hard } = self;
        v1::Ulimit { name, soft, hard }
    }
}

pub use weft_image::config::signal_name;
