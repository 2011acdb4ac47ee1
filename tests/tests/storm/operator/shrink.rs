//! Shortens a script that fails.

/// Leaves out ever smaller runs of lines while the script still fails. The first line stays, because
/// it creates the cluster.
pub fn shrink<T: Clone>(mut script: Vec<T>, mut fails: impl FnMut(&[T]) -> bool) -> Vec<T> {
    let mut size = script.len();
    while size > 1 {
        size = size.min(script.len()).div_ceil(2);
        let mut start = 1;
        while start < script.len() {
            let end = script.len().min(start + size);
            let shorter = [&script[..start], &script[end..]].concat();
            if fails(&shorter) {
                script = shorter;
            } else {
                start = end;
            }
        }
    }
    script
}

#[test]
fn only_the_causes_remain() {
    let fails = |script: &[u32]| [7, 8, 29].iter().all(|cause| script.contains(cause));
    assert_eq!(shrink(Vec::from_iter(0..30), fails), [0, 7, 8, 29]);
}
