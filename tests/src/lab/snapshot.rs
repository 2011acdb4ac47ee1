//! Snapshots of a host's kernel state as text, for comparison.

use std::collections::BTreeMap;

use super::host::Host;

/// Commands that print each part of the state. They omit what changes by itself: counters, timers,
/// ages, and the multicast and anycast addresses of the kernel.
const PARTS: &[(&str, &str)] = &[
    (
        "links",
        "ip -d -o link | sed -E 's/(qlen|promiscuity|allmulti) [0-9]+//g; s/[a-z_]+_timer +[0-9.]+//g; s/(port_id|port_no|designated_port) [^ ]+//g'",
    ),
    ("addresses", "ip -o addr | sed -E 's/(valid|preferred)_lft [^ ]+|tentative //g'"),
    (
        "routes",
        "ip -4 route show table all; ip -6 route show table all | grep -vE '^(multicast|anycast)'; ip rule; ip -6 rule",
    ),
    (
        "fdb",
        "bridge -d fdb show | grep -vE '^(33:33|01:00:5e):' | sed -E 's/ (used|updated) [0-9/]+//g'",
    ),
    ("neighbours", "ip neigh show nud permanent; ip -6 neigh show nud permanent"),
    (
        "nftables",
        // Like counters, the sets of probes and flows record traffic.
        "nft list ruleset | sed -E '/set (probes|passed|denied|asked)[46] /,/^\\t}/d; s/counter packets [0-9]+ bytes [0-9]+/counter/; s/ expires [0-9a-z]+//g'",
    ),
];

/// Kernel state of one host.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Snapshot {
    parts: BTreeMap<&'static str, Vec<String>>,
}

impl Host {
    /// Returns the state of the kernel that a restart must not change.
    pub fn snapshot(&self) -> Snapshot {
        let part = |(name, script): &(&'static str, &'static str)| {
            let text = self.sh(script).ok();
            let mut lines: Vec<String> =
                text.lines().map(|line| line.trim_end().to_owned()).collect();
            if *name != "nftables" {
                lines.sort();
            }
            (*name, lines)
        };
        Snapshot { parts: PARTS.iter().map(part).collect() }
    }

    /// Takes a snapshot of a host that is in no cluster, once the local networks exist.
    pub fn snapshot_without_cluster(&self) -> Snapshot {
        crate::eventually("the local networks exist", super::TIMEOUT, || {
            self.sh("ip link show weft0 && nft list table inet weft").text()?;
            let first = self.snapshot();
            let second = self.snapshot();
            let changes = first.changes(&second);
            if changes.is_empty() { Ok(second) } else { Err(format!("{changes:#?}")) }
        })
    }
}

impl Snapshot {
    /// Returns the lines that were removed or added since this snapshot.
    pub fn changes(&self, later: &Self) -> Vec<String> {
        let mut found = Vec::new();
        for (part, before) in &self.parts {
            let after = &later.parts[part];
            let gone = before.iter().filter(|line| !after.contains(line));
            let new = after.iter().filter(|line| !before.contains(line));
            found.extend(gone.map(|line| format!("{part}: - {line}")));
            found.extend(new.map(|line| format!("{part}: + {line}")));
        }
        found
    }
}
