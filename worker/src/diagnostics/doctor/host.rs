//! Checks of the host.

use weft_overlay::kernel::{
    checkup::{Checkup, Feature},
    state::Integrity,
};

use super::{
    Facts, Finding,
    facts::{Directory, FoundDirectory, Host},
    size,
};

/// Permission bits of group and others, which may not access directories with keys.
const OTHERS: u32 = 0o077;
/// Multiple of the required space below which a warning is given.
const LITTLE: u64 = 4;
/// Seconds before the first keep-alive of TCP, by default.
const KEEPALIVE_SECONDS: u64 = 7200;

pub(super) fn examine(facts: &Facts) -> Vec<Finding> {
    let host = &facts.host;
    let mut findings = vec![rights(host)];
    findings.extend(host.platform.examine());
    match &host.kernel {
        Ok(kernel) => findings.extend(kernel_has(host, kernel)),
        Err(why) => findings.push(Finding::problem(
            "kernel",
            "cannot query the kernel",
            why,
            "sudo weft doctor",
        )),
    }
    findings.push(tun(host));
    findings.push(Finding::ok("wireguard", &host.wireguard));
    findings.extend(ports(host));
    findings.extend(host.directories.iter().map(directory));
    findings.extend(resolvers(host));
    findings
}

fn rights(host: &Host) -> Finding {
    if host.lacking.is_empty() {
        return Finding::ok("privileges", "all required capabilities");
    }
    Finding::problem(
        "privileges",
        format!("missing: {}", host.lacking.join(", ")),
        "networks and containers need these capabilities",
        "run as root; in a container: --privileged",
    )
}

fn kernel_has(host: &Host, kernel: &Checkup) -> Vec<Finding> {
    let mut findings: Vec<_> = kernel.missing.iter().map(missing).collect();
    if findings.is_empty() {
        findings.push(Finding::ok("kernel", "bridge, veth, vxlan, nftables, conntrack"));
    }
    let used = !kernel.bridges.is_empty();
    if host.policy.nftables && used && !kernel.missing.contains_key(&Feature::Nftables) {
        findings.extend(tables(kernel));
    }
    findings.extend(forwarding(host, used));
    findings.extend(idle_connections(host));
    findings
}

fn missing((feature, why): (&Feature, &impl ToString)) -> Finding {
    let fix = match feature {
        Feature::Bridge => "modprobe bridge",
        Feature::Veth => "modprobe veth",
        Feature::Vxlan => "modprobe vxlan",
        Feature::Nftables => "modprobe -a nf_tables nf_conntrack nf_nat",
    };
    Finding::problem("kernel", format!("{} is not available", feature.word()), why.to_string(), fix)
}

/// Checks Weft's tables. A running daemon restores them at once, so any missing one escaped its
/// notice.
fn tables(kernel: &Checkup) -> Vec<Finding> {
    let bad = kernel.tables.iter().filter_map(|(table, state)| {
        let (what, fix) = match state {
            Some(Integrity::Intact) => return None,
            Some(Integrity::Damaged) => {
                ("was modified", "belongs to another version or was edited")
            }
            None => ("is missing", "was removed, for example by nft flush ruleset"),
        };
        Some(Finding::problem(
            "nftables",
            format!("table {} {what}", table.spelled()),
            format!("it {fix}; without it, masquerading, published ports and network isolation do not work"),
            "start the daemon, which restores it: systemctl start weft, or: weft daemon",
        ))
    });
    let bad: Vec<_> = bad.collect();
    if bad.is_empty() { vec![Finding::ok("nftables", "all tables are intact")] } else { bad }
}

fn forwarding(host: &Host, used: bool) -> Option<Finding> {
    match host.forwards {
        Some(false) if used && host.policy.ip_forward => Some(Finding::problem(
            "forwarding",
            "this host does not forward packets (net.ipv4.ip_forward = 0)",
            "containers cannot reach anything outside their networks, and are not reachable from outside",
            "sysctl -w net.ipv4.ip_forward=1",
        )),
        Some(false) if used => Some(Finding::warning(
            "forwarding",
            "this host does not forward packets, as configured (--ip-forward=false)",
            "containers can reach the host and each other, but nothing outside",
            "sysctl -w net.ipv4.ip_forward=1, if this is not intended",
        )),
        Some(true) if host.enabled_by_us && host.policy.nftables && !host.policy.forward_all => {
            Some(Finding::ok("forwarding", "on, for containers only (see ip-forward-no-drop)"))
        }
        Some(true) => Some(Finding::ok("forwarding", "on, also between the host's own links")),
        Some(false) | None => None,
    }
}

fn idle_connections(host: &Host) -> Option<Finding> {
    let seconds = host.idle_seconds.filter(|seconds| *seconds < KEEPALIVE_SECONDS)?;
    Some(Finding::warning(
        "conntrack",
        format!("this host forgets idle TCP connections after {seconds} s"),
        "connections through published ports and to the outside break if they are idle for longer",
        "sysctl -w net.netfilter.nf_conntrack_tcp_timeout_established=432000",
    ))
}

fn tun(host: &Host) -> Finding {
    match &host.no_tun {
        None => Finding::ok("tun", "/dev/net/tun is available"),
        Some(why) => Finding::warning(
            "tun",
            "cannot open /dev/net/tun",
            format!("{why}; it is needed for encrypted networks if the kernel has no WireGuard"),
            "modprobe tun; an LXC guest needs the device from its host",
        ),
    }
}

fn ports(host: &Host) -> Vec<Finding> {
    if host.taken.is_empty() {
        return vec![Finding::ok("ports", "no other program uses a required port")];
    }
    let taken = host.taken.iter().map(|taken| {
        let pid = taken.holder.split_whitespace().next().unwrap_or_default();
        Finding::problem(
            "ports",
            format!("{}/{} is in use by process {}", taken.port, taken.protocol, taken.holder),
            format!("it is needed for {}", taken.purpose),
            format!("kill {pid}, or set another port (weft daemon --listen-addr, weft cluster init --data-path-port, --wireguard-port)"),
        )
    });
    taken.collect()
}

fn directory(directory: &Directory) -> Finding {
    let Directory { purpose, path, found, needed } = directory;
    let path = path.display();
    let Some(FoundDirectory { owner, mode, room }) = found else {
        return Finding::warning(
            "directories",
            format!("{purpose} directory {path} does not exist"),
            "the daemon creates it when it starts",
            "systemctl start weft, or: weft daemon",
        );
    };
    if *owner != 0 {
        return Finding::problem(
            "directories",
            format!("{purpose} directory {path} belongs to user {owner}"),
            "it contains keys, which its owner can change",
            format!("chown root: {path}"),
        );
    }
    if mode & OTHERS != 0 {
        return Finding::problem(
            "directories",
            format!("{purpose} directory {path} is accessible to other users (mode {mode:o})"),
            "it contains keys",
            format!("chmod 700 {path}"),
        );
    }
    let Some(room) = room else { return Finding::ok("directories", format!("{purpose} {path}")) };
    let (free, least) = (size(room.free), size(*needed));
    let text = format!("{purpose} directory {path} has {free} free");
    let fix = format!("df -h {path}; du -xh --max-depth 2 {path} | sort -h | tail");
    if room.free < *needed {
        Finding::problem("directories", text, format!("at least {least} are required"), fix)
    } else if room.free < *needed * LITTLE {
        Finding::warning("directories", text, format!("below {least}, writes fail"), fix)
    } else {
        Finding::ok("directories", format!("{purpose} {path}: {free} free"))
    }
}

fn resolvers(host: &Host) -> Option<Finding> {
    (host.resolvers == 0).then(|| {
        Finding::warning(
            "resolvers",
            format!("{} of this host has no DNS server", host.resolv_conf),
            "containers can resolve only names on their networks; those on the default bridge use \
             public servers (8.8.8.8, 8.8.4.4)",
            "echo nameserver 9.9.9.9 >> /etc/resolv.conf, or start the daemon with --dns ADDRESS",
        )
    })
}
