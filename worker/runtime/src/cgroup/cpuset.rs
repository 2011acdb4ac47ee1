//! Sets of CPUs.

use std::{fs, io, path::Path};

use weft_model::spec::{Field, Invalid, cpu_list};

/// Checks that the node has all CPUs of a list.
pub(crate) fn check_cpus(list: &str) -> Result<(), Invalid> {
    let Some(wanted) = cpu_list(list) else { return Ok(()) };
    let text = fs::read_to_string("/sys/devices/system/cpu/online").unwrap_or_default();
    let Some(online) = cpu_list(text.trim()) else { return Ok(()) };
    if wanted.into_iter().flatten().all(|cpu| online.iter().any(|range| range.contains(&cpu))) {
        return Ok(());
    }
    Err(Invalid::new(Field::CpusetCpus, list, format!("this node has the CPUs {}", text.trim())))
}

/// Gives a new cpuset of version 1 the CPUs and memory of its parent; without them it accepts no
/// process. Does nothing for other cgroups.
pub(super) fn inherit(dir: &Path) -> io::Result<()> {
    let Some(parent) = dir.parent().filter(|_| dir.join("cpuset.effective_cpus").exists()) else {
        return Ok(());
    };
    for file in ["cpuset.cpus", "cpuset.mems"] {
        if fs::read_to_string(dir.join(file))?.trim().is_empty() {
            inherit(parent)?;
            fs::write(dir.join(file), fs::read(parent.join(file))?)?;
        }
    }
    Ok(())
}
