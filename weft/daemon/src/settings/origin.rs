//! Finds the line of the configuration file that causes an error.

use std::collections::BTreeMap;

use toml::{Spanned, Table, Value};

use super::file::File;

/// Returns the number of the last line without which `check` no longer fails with `error`. There is
/// none if flags alone cause the error.
pub(super) fn line<T>(
    text: &str,
    error: &anyhow::Error,
    check: impl Fn(File) -> anyhow::Result<T>,
) -> Option<usize> {
    let keys: BTreeMap<String, Spanned<Value>> = toml::from_str(text).ok()?;
    let message = format!("{error:#}");
    let causes = |suspect: &String| {
        let others = keys.iter().filter(|(key, _)| *key != suspect);
        let others: Table =
            others.map(|(key, value)| (key.clone(), value.get_ref().clone())).collect();
        let Ok(file) = Value::Table(others).try_into::<File>() else { return false };
        check(file).err().is_none_or(|other| format!("{other:#}") != message)
    };
    let starts = keys.iter().filter(|(key, _)| causes(key)).map(|(_, value)| value.span().start);
    Some(text.get(..starts.max()?)?.matches('\n').count() + 1)
}
