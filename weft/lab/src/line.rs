//! The process that delays, drops and paces the packets between a site and the others. It runs in
//! the site's router, out of the nodes' reach.

use std::ffi::OsStr;

use weft_overlay::kernel::fault::{Crossing, Effect, Impairment};

use crate::{
    error::{About as _, Result},
    namespaces::Namespaces,
    process::{self, VERB},
    site::UPLINK,
};

pub(crate) const LINE: &str = "line";

/// Starts the process in a router. The effect applies to each direction.
pub(crate) fn start(router: &Namespaces, effect: &Effect) -> Result {
    let what = "cannot slow the link of a site";
    let effect = serde_json::to_string(effect).about(what)?;
    let argv =
        [router.helper.path().as_os_str(), VERB.as_ref(), LINE.as_ref(), OsStr::new(&effect)];
    process::start(what, &mut router.detached(&router.cgroups, &argv)).map(drop)
}

/// The preparation of the process. The effect lasts until the result is dropped.
pub(crate) fn open(arguments: &str) -> Result<[Impairment; 2]> {
    let effect: Effect = serde_json::from_str(arguments).about(LINE)?;
    let open = |number, crossing| Impairment::on_forwarded(number, UPLINK, crossing, effect);
    Ok([open(1, Crossing::In)?, open(2, Crossing::Out)?])
}
