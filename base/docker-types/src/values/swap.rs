//! Limits on swap. Containers count it together with memory, and services without.

use weft_proto::v1;

/// Parses a size, or -1.
pub fn limit(text: &str) -> Result<i64, String> {
    if text == "-1" { Ok(-1) } else { super::bytes(text).map(u64::cast_signed) }
}

/// Returns the limit on swap without memory, which is how Docker's services count it.
pub fn swap_alone(spec: &v1::ContainerSpec) -> Option<i64> {
    let sum = spec.cgroup.as_ref()?.memory_swap;
    (sum != 0)
        .then(|| sum.saturating_sub_unsigned(spec.limits.unwrap_or_default().memory_bytes).max(-1))
}

pub fn set_swap_alone(spec: &mut v1::ContainerSpec, swap: i64) {
    let memory = spec.limits.unwrap_or_default().memory_bytes;
    spec.cgroup.get_or_insert_default().memory_swap =
        if swap < 0 { swap } else { swap.saturating_add_unsigned(memory) };
}
