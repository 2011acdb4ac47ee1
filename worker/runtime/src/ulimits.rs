//! Limits of each process: setrlimit(2).

use weft_model::spec::{Field, Invalid, Ulimit};

const RESOURCES: [(&str, u32); 15] = [
    ("core", libc::RLIMIT_CORE),
    ("cpu", libc::RLIMIT_CPU),
    ("data", libc::RLIMIT_DATA),
    ("fsize", libc::RLIMIT_FSIZE),
    ("locks", libc::RLIMIT_LOCKS),
    ("memlock", libc::RLIMIT_MEMLOCK),
    ("msgqueue", libc::RLIMIT_MSGQUEUE),
    ("nice", libc::RLIMIT_NICE),
    ("nofile", libc::RLIMIT_NOFILE),
    ("nproc", libc::RLIMIT_NPROC),
    ("rss", libc::RLIMIT_RSS),
    ("rtprio", libc::RLIMIT_RTPRIO),
    ("rttime", libc::RLIMIT_RTTIME),
    ("sigpending", libc::RLIMIT_SIGPENDING),
    ("stack", libc::RLIMIT_STACK),
];

/// Returns the kernel's number of the resource and its limits, or `None` if they are invalid.
pub(super) fn limit(ulimit: &Ulimit) -> Option<(u32, libc::rlimit)> {
    let (_, resource) = RESOURCES.iter().find(|(name, _)| *name == ulimit.name)?;
    let value = |value: i64| match value {
        -1 => Some(libc::RLIM_INFINITY),
        _ => u64::try_from(value).ok(),
    };
    let limit = libc::rlimit { rlim_cur: value(ulimit.soft)?, rlim_max: value(ulimit.hard)? };
    (limit.rlim_cur <= limit.rlim_max).then_some((*resource, limit))
}

/// Raises the hard limit of this process if a container needs a higher one. Doing so early gives
/// an error with a hint.
pub(super) fn make_room(ulimit: &Ulimit) -> Result<(), Invalid> {
    let Some((resource, wanted)) = limit(ulimit) else { return Ok(()) };
    let mut own = libc::rlimit { rlim_cur: 0, rlim_max: 0 };
    // SAFETY: the pointer refers to a value that outlives the call.
    if unsafe { libc::getrlimit(resource, &raw mut own) } != 0 || wanted.rlim_max <= own.rlim_max {
        return Ok(());
    }
    let raised = libc::rlimit { rlim_max: wanted.rlim_max, ..own };
    // SAFETY: as above.
    if unsafe { libc::setrlimit(resource, &raw const raised) } == 0 {
        return Ok(());
    }
    let Ulimit { name, soft, hard } = ulimit;
    let ceiling =
        if resource == libc::RLIMIT_NOFILE { ", up to the sysctl fs.nr_open" } else { "" };
    let reason = format!(
        "the daemon's hard limit is {}, and only a daemon with CAP_SYS_RESOURCE can raise it{ceiling}; \
         ask for less, or start the daemon with a higher limit",
        own.rlim_max
    );
    Err(Invalid::new(Field::Ulimit, format!("{name}={soft}:{hard}"), reason))
}

#[cfg(test)]
mod tests {
    use weft_model::spec::ULIMITS;

    use super::*;

    #[test]
    fn every_accepted_name_has_a_number() {
        assert_eq!(RESOURCES.map(|(name, _)| name), ULIMITS);
    }

    #[test]
    fn unlimited_is_the_highest_value() {
        let limit = |soft, hard| {
            let ulimit = Ulimit { name: "nofile".into(), soft, hard };
            limit(&ulimit).map(|(_, limit)| (limit.rlim_cur, limit.rlim_max))
        };
        assert_eq!(limit(5, -1), Some((5, libc::RLIM_INFINITY)));
        assert_eq!(limit(-1, 5), None);
        assert_eq!(limit(-2, 5), None);
    }
}
