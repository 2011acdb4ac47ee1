//! Resource use of a container. Counters of controllers that the host lacks are 0.

use std::{collections::BTreeSet, fs};

use weft_proto::v1::ContainerStats;

use super::{Applied, Controller, limits::Version, parents, tree};

impl Applied {
    /// Returns all processes, also those in cgroups that the container has created.
    pub(crate) fn processes(&self) -> BTreeSet<i32> {
        let mut found = BTreeSet::new();
        if let Some(top) = self.dirs.first() {
            tree::for_each(top, |dir| found.extend(parents::processes(dir)));
        }
        found
    }

    pub(crate) fn counters(&self) -> ContainerStats {
        use Controller::{Blkio, Memory, Pids};
        let block = |one, two| {
            self.count(Blkio, ("blkio.throttle.io_service_bytes", one), ("io.stat", two))
        };
        ContainerStats {
            memory_limit: self.count(Memory, ("memory.limit_in_bytes", ""), ("memory.max", "")),
            pids: self.count(Pids, ("pids.current", ""), ("pids.current", "")),
            block_read_bytes: block("Read", "rbytes"),
            block_written_bytes: block("Write", "wbytes"),
            ..self.usage()
        }
    }

    /// Returns only the processor time and the memory in use.
    pub(crate) fn usage(&self) -> ContainerStats {
        use Controller::{Cpuacct, Memory};
        let cpu_unit = if self.v1.contains_key(&Cpuacct) { 1 } else { 1_000 };
        ContainerStats {
            cpu_nanos: cpu_unit
                * self.count(Cpuacct, ("cpuacct.usage", ""), ("cpu.stat", "usage_usec")),
            memory_bytes: self.count(Memory, ("memory.usage_in_bytes", ""), ("memory.current", "")),
            memory_inactive_file: self.count(
                Memory,
                ("memory.stat", "total_inactive_file"),
                ("memory.stat", "inactive_file"),
            ),
            ..ContainerStats::default()
        }
    }

    /// Adds the numbers that follow a key in a file, both given for version 1 and 2. The empty key stands
    /// for the start of the file.
    fn count(&self, controller: Controller, one: (&str, &str), two: (&str, &str)) -> u64 {
        let Some((dir, version)) = self.dir(controller) else { return 0 };
        let (file, key) = match version {
            Version::One => one,
            Version::Two => two,
        };
        let text = fs::read_to_string(dir.join(file)).unwrap_or_default();
        let words = text.split([' ', '=', '\n']);
        let pairs = std::iter::once("").chain(words.clone()).zip(words);
        pairs
            .filter(|(name, _)| *name == key)
            .filter_map(|(_, number)| number.parse::<u64>().ok())
            .sum()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_of_version_2() {
        let dir = tempfile::tempdir().unwrap();
        for (file, text) in [
            ("cpu.stat", "usage_usec 7\nuser_usec 5\n"),
            ("memory.current", "90\n"),
            ("memory.max", "max\n"),
            ("io.stat", "8:0 rbytes=1 wbytes=20\n8:16 rbytes=2 wbytes=30\n"),
        ] {
            fs::write(dir.path().join(file), text).unwrap();
        }
        let found = Applied { v2: Some(dir.path().into()), ..Applied::default() }.counters();
        assert_eq!((found.cpu_nanos, found.memory_bytes, found.memory_limit), (7_000, 90, 0));
        assert_eq!((found.block_read_bytes, found.block_written_bytes), (3, 50));
    }
}
