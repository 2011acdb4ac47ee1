//! Reads the filters of a request.

use jiff::Timestamp;
use tonic::{Code, Status};
use weft_docker_types::{filter::prune::PruneFilter, values::boolean};

use crate::{
    call::Call,
    error::{Error, Result},
};

pub fn values(call: &Call, key: &str) -> Result<Vec<String>> {
    let given = call.query.filters()?.into_iter().filter(|(name, _)| name == key);
    Ok(given.map(|(_, value)| value).collect())
}

/// Returns the value of a filter that is `true` or `false`.
pub fn flag(call: &Call, key: &str) -> Result<Option<bool>> {
    let value = values(call, key)?.last().map(|value| boolean(value)).transpose();
    value.map_err(|reason| Error::invalid(format!("invalid filter {key}: {reason}")))
}

/// Returns the filter of a `prune`, whose handler applies `other_keys` itself.
pub fn of_prune(call: &Call, other_keys: &[&str]) -> Result<PruneFilter> {
    Ok(PruneFilter::new(&call.query.filters()?, other_keys, Timestamp::now())?)
}

/// Returns the result of a removal by `prune`, which skips objects that are in use or gone.
pub fn pruned<T>(removal: std::result::Result<T, Status>) -> Result<Option<T>> {
    match removal {
        Ok(answer) => Ok(Some(answer)),
        Err(status) if matches!(status.code(), Code::FailedPrecondition | Code::NotFound) => {
            Ok(None)
        }
        Err(status) => Err(status.into()),
    }
}
