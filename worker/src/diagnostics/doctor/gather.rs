//! Collection of the facts about a host and a worker.

use std::{
    collections::BTreeSet,
    fs,
    net::IpAddr,
    os::unix::fs::MetadataExt as _,
    path::{Path, PathBuf},
    time::{Duration, SystemTime},
};

use weft_model::{Assignments, Desired, Task, TaskState, object::Holder};
use weft_overlay::kernel::checkup::checkup;
use weft_overlay::kernel::forwarding::{self, Forwarding};

use super::facts::{
    self, Directory, Failed, FoundDirectory, Host, LargeProbe, Names, Policy, TakenPort,
};
use super::{ping, platform::Platform};
use crate::{
    diagnostics::metrics::DiskSpace, host::facts as machine, host::resolv_conf::HostConf,
    local::store::time, network::desired::AssignmentIndex, worker::Worker,
};

/// Maximum age of a failure that is reported.
const LATELY: Duration = Duration::from_secs(600);
/// Required space in the state directory, which has the logs of containers and of the local engine.
const STATE_ROOM: u64 = 64 << 20;
/// Required space in the run directory, which has sockets and small files.
const RUN_ROOM: u64 = 4 << 20;
/// Maximum number of nodes that are pinged.
const PATHS_MAX: usize = 256;
/// Maximum number of nodes whose path MTU is searched, which takes some seconds each.
const NARROW_MAX: usize = 4;
const OWN_NAME: &str = "weft";
const CAPABILITIES: [(caps::Capability, &str); 4] = [
    (caps::Capability::CAP_NET_ADMIN, "CAP_NET_ADMIN"),
    (caps::Capability::CAP_SYS_ADMIN, "CAP_SYS_ADMIN"),
    (caps::Capability::CAP_NET_RAW, "CAP_NET_RAW"),
    (caps::Capability::CAP_DAC_OVERRIDE, "CAP_DAC_OVERRIDE"),
];

/// Returns whether the disk of a directory has too little room for the state of a node.
pub fn is_full(directory: &Path) -> bool {
    // A total of 0 means that there is no fixed limit.
    nix::sys::statvfs::statvfs(directory).is_ok_and(|disk| {
        let free = disk.blocks_available().saturating_mul(disk.fragment_size());
        (disk.blocks() > 0 && free < STATE_ROOM)
            || (disk.files() > 0 && disk.files_available() == 0)
    })
}

#[derive(Clone, Debug)]
pub struct Query {
    pub state_dir: Option<PathBuf>,
    pub run_dir: PathBuf,
    /// Daemon settings for the host.
    pub policy: Policy,
    /// WireGuard implementation and the reason for it.
    pub wireguard: String,
    /// Required ports: protocol, number, purpose.
    pub ports: Vec<(&'static str, u16, &'static str)>,
}

/// Examines a host. Blocks for some hundred milliseconds.
pub fn host(query: &Query) -> Host {
    let held = caps::read(None, caps::CapSet::Effective).unwrap_or_default();
    let lacking = CAPABILITIES.iter().filter(|(capability, _)| !held.contains(capability));
    let open = fs::OpenOptions::new().read(true).write(true).open("/dev/net/tun");
    let forwards = fs::read_to_string("/proc/sys/net/ipv4/ip_forward").ok();
    let idle = fs::read_to_string("/proc/sys/net/netfilter/nf_conntrack_tcp_timeout_established");
    let resolver = HostConf::read();
    let state = query.state_dir.as_deref().map(|dir| directory("state", dir, STATE_ROOM));
    Host {
        lacking: lacking.map(|(_, name)| *name).collect(),
        platform: Platform::read(),
        kernel: checkup().map_err(|error| error.to_string()),
        no_tun: open.err().map(|error| error.to_string()),
        wireguard: query.wireguard.clone(),
        forwards: forwards.map(|text| text.trim() != "0"),
        enabled_by_us: forwarding::observe(&query.run_dir)[0] == Forwarding::ByUs,
        idle_seconds: idle.ok().and_then(|text| text.trim().parse().ok()),
        policy: query.policy,
        taken: taken(&query.ports),
        directories: state
            .into_iter()
            .chain([directory("run", &query.run_dir, RUN_ROOM)])
            .collect(),
        resolvers: resolver.servers().len(),
        resolv_conf: resolver.path(),
    }
}

/// Returns the ports that a node with these assignments needs. `listen` is its port for the
/// cluster.
pub fn ports(listen: u16, assignments: &Assignments) -> Vec<(&'static str, u16, &'static str)> {
    let mut ports = vec![("tcp", listen, "managers and nodes")];
    let indexed = AssignmentIndex::new(assignments);
    if let Some(cluster) = indexed.cluster {
        ports.push(("udp", cluster.data_path_port, "VXLAN, between the nodes"));
        if indexed.networks.values().any(|network| network.encrypted) {
            // Both keys that may exist during a rotation.
            let first = cluster.wireguard_port;
            let both = [first, first.saturating_add(1)];
            ports.extend(both.map(|port| ("udp", port, "WireGuard, between the nodes")));
        }
    }
    ports
}

fn directory(purpose: &'static str, path: &Path, needed: u64) -> Directory {
    let found = fs::metadata(path).ok().map(|meta| FoundDirectory {
        owner: meta.uid(),
        mode: meta.mode() & 0o7777,
        room: DiskSpace::of(path),
    });
    Directory { purpose, path: path.to_owned(), found, needed }
}

/// Returns which of these ports other programs use. Sockets of the kernel, such as those of VXLAN
/// and WireGuard devices, belong to no process.
fn taken(ports: &[(&'static str, u16, &'static str)]) -> Vec<TakenPort> {
    let sockets: BTreeSet<(&str, u16, u64)> = ["tcp", "tcp6", "udp", "udp6"]
        .into_iter()
        .flat_map(|table| {
            let text = fs::read_to_string(format!("/proc/thread-self/net/{table}"));
            listening(table, &text.unwrap_or_default())
        })
        .filter(|(protocol, port, inode)| {
            *inode != 0 && ports.iter().any(|wanted| (wanted.0, wanted.1) == (*protocol, *port))
        })
        .collect();
    if sockets.is_empty() {
        return Vec::new();
    }
    let holders = holders(&sockets.iter().map(|socket| socket.2).collect());
    let own = fs::read_link("/proc/self/exe").ok();
    let mut taken: Vec<_> = sockets
        .into_iter()
        .filter_map(|(protocol, port, inode)| {
            let (_, pid) = holders.iter().find(|holder| holder.0 == inode)?;
            let purpose = ports.iter().find(|wanted| (wanted.0, wanted.1) == (protocol, port))?.2;
            (!is_ours(*pid, own.as_deref())).then(|| {
                let name = fs::read_to_string(format!("/proc/{pid}/comm")).unwrap_or_default();
                TakenPort { protocol, port, purpose, holder: format!("{pid} ({})", name.trim()) }
            })
        })
        .collect();
    taken.dedup();
    taken
}

/// Whether a process runs Weft, in this or another version.
fn is_ours(pid: u32, own: Option<&Path>) -> bool {
    let Ok(program) = fs::read_link(format!("/proc/{pid}/exe")) else { return false };
    let name = program.file_name().unwrap_or_default().to_string_lossy().into_owned();
    let replaced = name.strip_suffix(" (deleted)").unwrap_or(&name);
    own == Some(&*program) || replaced == OWN_NAME
}

/// Parses listening sockets from a table of /proc/net: protocol, port and inode. The local address
/// is the second field, the state the fourth (0A is listening, 07 is any UDP socket), the inode the
/// tenth.
fn listening(table: &str, text: &str) -> Vec<(&'static str, u16, u64)> {
    let (protocol, state) = if table.starts_with("tcp") { ("tcp", "0A") } else { ("udp", "07") };
    let rows = text.lines().skip(1).filter_map(|line| {
        let fields: Vec<_> = line.split_whitespace().collect();
        let port = u16::from_str_radix(fields.get(1)?.rsplit(':').next()?, 16).ok()?;
        let inode = fields.get(9)?.parse().ok()?;
        (*fields.get(3)? == state).then_some((protocol, port, inode))
    });
    rows.collect()
}

/// Finds the processes that have these sockets open: inode, process ID.
fn holders(inodes: &BTreeSet<u64>) -> Vec<(u64, u32)> {
    let processes = fs::read_dir("/proc").into_iter().flatten().flatten();
    let ids = processes.filter_map(|entry| entry.file_name().to_str()?.parse::<u32>().ok());
    let mut found = Vec::new();
    for pid in ids {
        let Ok(open) = fs::read_dir(format!("/proc/{pid}/fd")) else { continue };
        for file in open.flatten() {
            let Ok(target) = fs::read_link(file.path()) else { continue };
            let target = target.to_string_lossy();
            let inode = target.strip_circumfix("socket:[", ']');
            if let Some(inode) = inode.and_then(|inode| inode.parse().ok())
                && inodes.contains(&inode)
            {
                found.push((inode, pid));
            }
        }
    }
    found
}

/// Collects a worker's own facts. Those of the cluster are added by the caller, who knows the
/// managers.
pub fn daemon(worker: &Worker) -> facts::Daemon {
    let reconcile_status = worker.dataplane_status().borrow().clone();
    let (_, assignments) = worker.assigned().borrow().clone();
    let indexed = AssignmentIndex::new(&assignments);
    let now = time(SystemTime::now());
    let local = worker.local().map(|local| local.state());
    let own = local.iter().flat_map(|state| state.containers()).filter_map(|container| {
        let last = container.last.as_ref()?;
        let (name, ago) = (container.spec.name.clone(), now.since(last.finished));
        let error = match (&last.error, last.oom) {
            (error, _) if !error.is_empty() => error.clone(),
            (_, true) => "the kernel killed it because of its memory limit".to_owned(),
            (_, false) => return None,
        };
        let look = format!("weft logs {name}; weft inspect {name}");
        (ago < LATELY).then_some(Failed { name, error, ago, look })
    });
    let mut failed: Vec<_> = own.collect();
    failed.sort_by_key(|failed| failed.ago);
    let name_of = |holder| match holder {
        Holder::Task(id) => {
            indexed.tasks.get(&id).map_or_else(|| id.to_string(), |task| task.name())
        }
        Holder::Container(id) => {
            let found = local.as_ref().and_then(|state| state.container(id));
            found.map_or_else(|| id.to_string(), |container| container.spec.name.clone())
        }
        Holder::External(id) => id.to_string(),
    };
    facts::Daemon {
        errors: reconcile_status.errors.clone(),
        contested: reconcile_status.contested.clone(),
        unavailable_ports: reconcile_status.unavailable_ports.values().cloned().collect(),
        edge_error: reconcile_status.edge_error.clone(),
        troubled: reconcile_status
            .troubled
            .iter()
            .map(|(holder, why)| (name_of(*holder), why.clone()))
            .collect(),
        failed,
        pending: worker.local().map(|local| local.pending()).unwrap_or_default(),
        lost: worker.lost(),
        helpers: crate::helper::exposed(),
        faults: worker.faults().map(|faults| faults.in_force()).unwrap_or_default(),
        locked: worker.session_status().borrow().locked,
        ..facts::Daemon::default()
    }
}

/// Returns the tasks of this node that failed recently, newest first.
pub fn failed_tasks(worker: &Worker) -> Vec<Task> {
    let (_, assignments) = worker.assigned().borrow().clone();
    let now = time(SystemTime::now());
    let is_recent = |task: &Task| {
        matches!(task.status.state, TaskState::Failed | TaskState::Rejected)
            && task.desired != Desired::Remove
            && now.since(task.status.since) < LATELY
    };
    let indexed = AssignmentIndex::new(&assignments);
    let mut tasks: Vec<_> =
        indexed.tasks.values().filter(|it| is_recent(it)).map(|it| Task::clone(it)).collect();
    tasks.sort_by_key(|task| std::cmp::Reverse(task.status.since));
    tasks
}

/// Collects what a worker knows of the cluster: the session, the links, overlapping routes.
pub async fn member(worker: &Worker) -> facts::Member {
    let session_status = worker.session_status().borrow().clone();
    let links = match worker.links() {
        Some(links) => Some(links.look().await.map_err(|status| status.message().to_owned())),
        None => None,
    };
    let (_, assignments) = worker.assigned().borrow().clone();
    let indexed = AssignmentIndex::new(&assignments);
    // If the routes cannot be read, no overlap is reported.
    let used = machine::used().unwrap_or_default().taken;
    // A macvlan or ipvlan network is meant to have the subnet of the host's LAN.
    let routed = indexed.networks.values().filter(|network| network.segment.is_none());
    let subnets = routed.flat_map(|network| {
        network.subnets.iter().map(move |(subnet, _)| (network.name.clone(), *subnet))
    });
    let over = subnets.filter_map(|(name, subnet)| {
        let overlaps = |net: &&ipnet::IpNet| net.contains(&subnet) || subnet.contains(*net);
        let (_, whose) = used.iter().find(|(net, _)| overlaps(net))?;
        Some((name, subnet, whose.clone()))
    });
    facts::Member {
        session: facts::Session {
            manager: session_status.manager,
            error: session_status.error,
            lost: session_status.lost.map(|at| at.elapsed()),
            copy: session_status.copy,
        },
        links,
        overlaps: over.collect(),
        offloading: super::offload::suspects(),
        fragments: super::fragments::gather(worker),
        ..facts::Member::default()
    }
}

/// Returns the plain overlay networks with members on this node and on others.
pub fn shared_plain_networks(worker: &Worker) -> Vec<String> {
    let (_, assignments) = worker.assigned().borrow().clone();
    let indexed = AssignmentIndex::new(&assignments);
    let own = indexed.node.map(|node| node.id);
    let members = indexed.endpoints.values().map(|it| (it.network, Some(it.node) == own));
    let members: BTreeSet<_> = members.collect();
    let shared = indexed.networks.iter().filter(|(id, network)| {
        let is_plain = network.vni.is_some() && !network.encrypted;
        is_plain && members.contains(&(**id, true)) && members.contains(&(**id, false))
    });
    shared.map(|(_, network)| network.name.clone()).collect()
}

/// Returns the data paths of the other nodes, with the known names.
pub fn others(worker: &Worker) -> (Vec<IpAddr>, Names) {
    let (_, assignments) = worker.assigned().borrow().clone();
    let indexed = AssignmentIndex::new(&assignments);
    let own = indexed.node.map(|node| node.data_path);
    let names = indexed.peers.values().map(|peer| (peer.endpoint, peer.hostname.clone()));
    (indexed.members().into_iter().filter(|member| Some(*member) != own).collect(), names.collect())
}

/// Pings other nodes, also with packets of `size` bytes. Blocks for some seconds if any do not
/// respond.
pub fn paths(
    addresses: Vec<IpAddr>,
    names: &Names,
    down: &BTreeSet<IpAddr>,
    size: Option<u32>,
) -> Vec<facts::Path> {
    let addresses: Vec<IpAddr> = addresses.into_iter().take(PATHS_MAX).collect();
    let small = ping::answers(&addresses, ping::SMALL);
    let answering: Vec<IpAddr> = small.iter().filter(|(_, yes)| **yes).map(|(to, _)| *to).collect();
    let whole = size.map(|size| ping::answers(&answering, size)).unwrap_or_default();
    let mut looked = 0;
    let mut large = |to: &IpAddr| {
        let (size, whole) = (size?, *whole.get(to)?);
        let passes = (!whole && looked < NARROW_MAX).then(|| {
            looked += 1;
            ping::largest(*to, size)
        });
        Some(LargeProbe { size, passes: passes.flatten(), whole })
    };
    let path = |(to, answers): (&IpAddr, &bool)| facts::Path {
        hostname: names.get(to).cloned(),
        address: *to,
        down: down.contains(to),
        answers: *answers,
        large: large(to),
    };
    small.iter().map(path).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn listening_sockets_are_parsed() {
        let tcp = "  sl  local_address rem_address   st tx_queue rx_queue tr tm->when retrnsmt   uid  timeout inode\n\
                   0: 00000000:0949 00000000:0000 0A 00000000:00000000 00:00000000 00000000     0        0 4711 1 x\n\
                   1: 0100007F:0949 0100007F:8888 01 00000000:00000000 00:00000000 00000000     0        0 4712 1 x\n";
        assert_eq!(listening("tcp", tcp), [("tcp", 2377, 4711)]);
        let udp6 = "head\n 5: 00000000000000000000000000000000:12B5 00000000000000000000000000000000:0000 07 \
                    00000000:00000000 00:00000000 00000000     0        0 99 2 x 0\n";
        assert_eq!(listening("udp6", udp6), [("udp", 4789, 99)]);
    }

    #[test]
    fn port_of_another_program_is_reported_with_its_process() {
        let socket = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let port = socket.local_addr().unwrap().port();
        let wanted = [("tcp", port, "a test")];
        assert_eq!(taken(&wanted), [], "it is our own");
        // Another program takes over the socket as its standard input.
        let held = std::os::fd::OwnedFd::from(socket);
        let mut child = std::process::Command::new("sleep").arg("60").stdin(held).spawn().unwrap();
        let found = taken(&wanted);
        child.kill().unwrap();
        child.wait().unwrap();
        let holder = format!("{} (sleep)", child.id());
        assert!(found.len() == 1 && found[0].holder == holder, "{found:?}");
        assert_eq!(taken(&wanted), []);
    }
}
