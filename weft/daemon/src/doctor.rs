//! Collects the daemon's facts for `weft doctor`: the host, the worker, and the cluster as seen by
//! a member or manager.

mod problems;
mod services;

use std::{
    collections::{BTreeMap, BTreeSet},
    io::ErrorKind,
    net::{IpAddr, SocketAddr, UdpSocket},
    sync::{Arc, Weak},
    time::{Duration, SystemTime},
};

use futures::future::{BoxFuture, FutureExt as _, join_all};
use tonic::Status;
use weft_docker_types::text::time::go_duration;
use weft_identity::{HostPort, LiveIdentity};
use weft_manager::{api, manager::Manager};
use weft_model::{State, Time, object::NodeState};
use weft_proto::v1::{
    GetNodeRequest, ProbeNodesRequest, ProbeNodesResponse, ProbeTarget,
    dispatcher_service_client::DispatcherServiceClient, node_service_client::NodeServiceClient,
};
use weft_worker::diagnostics::doctor::facts::{
    Called, Closed, Member, Names, Policy, Port, Quorum, Unanswered,
};
use weft_worker::diagnostics::doctor::gather::{self, Query};
use weft_worker::diagnostics::doctor::ports::{self, Plan};
use weft_worker::diagnostics::doctor::{Facts, firewall, fragments, resolvers};
use weft_worker::network::desired::AssignmentIndex;
use weft_worker::{diagnostics::doctor::probe::TOKEN, local::Pending};

use super::{
    Settings,
    listen::not_own,
    membership::Closure,
    node::{Joined, Node},
};

const CALL: Duration = Duration::from_secs(2);
/// Timeout for calls in which a manager asks all other nodes.
const PROBE: Duration = Duration::from_secs(6);
/// Percentage of free addresses below which a network is reported as nearly full.
const FEW_PERCENT: u128 = 10;

pub fn facts(node: Weak<Node>) -> BoxFuture<'static, Result<Facts, Status>> {
    async move {
        let node = node.upgrade().ok_or_else(|| Status::unavailable("the daemon is stopping"))?;
        let query = query(&node);
        let host = weft_proto::task::spawn_blocking(move || gather::host(&query));
        let mut daemon = gather::daemon(node.worker());
        problems::add(&node, &mut daemon);
        daemon.forks = services::forks(&node);
        daemon.pending.extend(node.waiting().list());
        daemon.pending.extend(absent(&node));
        let (worker, dns) = (node.worker(), &node.settings().network.dns);
        (daemon.firewall, daemon.resolvers) =
            tokio::join!(firewall::gather(worker), resolvers::ask(dns));
        if let Some(joined) = node.joined() {
            if node.manager().is_some_and(|manager| manager.view().nodes().count() == 1) {
                daemon.firewall.untried = super::firewall::needed(&node).ports;
            }
            let (member, services, port) = tokio::join!(
                member(&node, &joined),
                services::of_worker(&node),
                uncallable_port(&node, &joined)
            );
            daemon.firewall.uncallable = port;
            daemon.member = Some(member?);
            daemon.services.extend(services);
        }
        let host = host.await.map_err(|error| Status::internal(error.to_string()))?;
        Ok(Facts { host, daemon: Some(daemon) })
    }
    .boxed()
}

fn query(node: &Node) -> Query {
    let settings = node.settings();
    let (defaults, wireguard) = (settings.defaults(), node.worker().wireguard());
    let (_, assignments) = node.worker().assigned().borrow().clone();
    Query {
        state_dir: Some(settings.state_dir.clone()),
        run_dir: settings.run_dir.clone(),
        policy: Policy {
            nftables: defaults.nftables,
            ip_forward: defaults.ip_forward,
            forward_all: defaults.forward_all,
        },
        wireguard: format!("{} ({})", wireguard.engine.word(), wireguard.reason),
        ports: gather::ports(node.listen_address().port(), &assignments),
    }
}

async fn member(node: &Arc<Node>, joined: &Joined) -> Result<Member, Status> {
    let own = joined.member();
    let (announced, assignments) =
        (own.announced(), Arc::clone(&node.worker().assigned().borrow().1));
    let mut managers = node.known_managers();
    managers.sort_unstable();
    let called = join_all(managers.into_iter().map(|address| {
        let identity = joined.identity.clone();
        async move {
            let clock = clock_offset(&identity, address).await;
            Called { address, own: address == announced.address, clock }
        }
    }));
    let (mut member, called, excluded) =
        tokio::join!(gather::member(node.worker()), called, excluded_by_leader(node));
    let subject = joined.identity.subject();
    let life = subject.not_after.duration_since(subject.not_before).unwrap_or_default();
    member.certificate = Some((seconds_until(subject.not_after), life));
    let (mut addresses, mut names) = gather::others(node.worker());
    let mut down = BTreeSet::new();
    if let Some(manager) = node.manager() {
        let state = manager.view();
        addresses = other_nodes(&state, &assignments, &mut names, &mut down, announced.data_path);
        member.quorum = Some(quorum(&manager, &state, &called, excluded));
    }
    member.managers = called;
    let Closure { closed, no_vxlan, .. } = own.closure;
    let plain = || gather::shared_plain_networks(node.worker());
    member.closed = closed.then(|| Closed { no_vxlan, plain: plain() });
    let unreached = AssignmentIndex::new(&assignments).cluster.map(|it| it.no_vxlan.clone());
    let (unreached, count) = (unreached.unwrap_or_default(), addresses.len());
    addresses.retain(|path| !no_vxlan && !unreached.contains(&assignments.announced_for(*path)));
    member.has_closed_paths = addresses.len() < count;
    let present = weft_worker::host::facts::addresses().unwrap_or_default();
    let local: BTreeSet<IpAddr> = [own.address.ip(), own.data_path].into();
    let has = |ip: &IpAddr| ip.is_loopback() || present.iter().any(|(_, address)| address == ip);
    member.gone = local.into_iter().filter(|ip| !has(ip)).collect();
    let size = fragments::largest_packet(node.worker());
    let plan = ports::plan(node.worker(), &addresses, size);
    // Without a session, no manager can pass the request on.
    let asked = plan.as_ref().filter(|_| member.session.manager.is_some());
    member.asked = asked.map(Plan::nodes).unwrap_or_default();
    let ports = probe_ports(node, joined, plan);
    let paths = move || gather::paths(addresses, &names, &down, size);
    let (paths, ports) = tokio::join!(weft_proto::task::spawn_blocking(paths), ports);
    member.paths = paths.map_err(|error| Status::internal(error.to_string()))?;
    member.ports = ports;
    Ok(member)
}

/// Tests the UDP ports of overlay networks, with the help of nodes that this node or a manager can
/// call.
async fn probe_ports(node: &Node, joined: &Joined, plan: Option<Plan>) -> Vec<Port> {
    let Some(plan) = plan else { return Vec::new() };
    let assignments = Arc::clone(&node.worker().assigned().borrow().1);
    // The managers know the nodes by their announced addresses.
    let mut request = plan.request();
    for target in &mut request.targets {
        translate(&mut target.address, |ip| assignments.announced_for(ip));
    }
    let asked = async {
        if let Some(manager) = node.manager() {
            return api::probe::nodes(&manager, manager.node(), request).await;
        }
        probe_by_session(node, joined, request).await.unwrap_or_default()
    };
    let answered = async {
        let mut answer = asked.await;
        for probed in &mut answer.nodes {
            translate(&mut probed.address, |ip| assignments.path_to(ip));
        }
        answer
    };
    plan.run(answered).await
}

/// Returns `None` without a session.
async fn probe_by_session(
    node: &Node,
    joined: &Joined,
    request: ProbeNodesRequest,
) -> Option<ProbeNodesResponse> {
    let manager = node.worker().session_status().borrow().manager?;
    let target = manager.to_string().parse::<HostPort>().ok()?;
    let mut client =
        DispatcherServiceClient::new(weft_identity::channel(&joined.identity, &target));
    Some(tokio::time::timeout(PROBE, client.probe_nodes(request)).await.ok()?.ok()?.into_inner())
}

/// Returns the cluster port if a manager fails to call this node, for a probe without packets.
async fn uncallable_port(node: &Node, joined: &Joined) -> Option<u16> {
    // A manager might only call itself. The others report it if they cannot.
    if node.manager().is_some() {
        return None;
    }
    let address = joined.member().announced().data_path.to_string();
    let targets = vec![ProbeTarget { address, ..ProbeTarget::default() }];
    let request = ProbeNodesRequest { token: vec![0; TOKEN], size: 0, targets };
    let answer = probe_by_session(node, joined, request).await?;
    answer.nodes.is_empty().then(|| node.listen_address().port())
}

fn translate(address: &mut String, to: impl Fn(IpAddr) -> IpAddr) {
    if let Ok(ip) = address.parse() {
        *address = to(ip).to_string();
    }
}

fn seconds_until(end: SystemTime) -> i64 {
    let seconds = |time: Duration| i64::try_from(time.as_secs()).unwrap_or(i64::MAX);
    match end.duration_since(SystemTime::now()) {
        Ok(left) => seconds(left),
        Err(over) => -seconds(over.duration()) - 1,
    }
}

/// Returns how many seconds a manager's clock is ahead. Responses have a date in whole seconds (RFC
/// 9110, section 6.6.1), so half a second is added.
async fn clock_offset(identity: &LiveIdentity, address: SocketAddr) -> Result<f64, Unanswered> {
    let other = |why: &dyn std::fmt::Display| Unanswered::Other(why.to_string());
    let target: HostPort = address.to_string().parse().map_err(|error| other(&error))?;
    let mut health = tonic_health::pb::health_client::HealthClient::new(weft_identity::channel(
        identity, &target,
    ));
    let asked = health.check(tonic_health::pb::HealthCheckRequest::default());
    let answer = tokio::time::timeout(CALL, asked).await.map_err(|_| other(&"no answer"))?;
    let answer = answer.map_err(|status| match weft_identity::is_clock_error(&status) {
        true => Unanswered::Clock(super::refusal::causes(&status)),
        false => Unanswered::Other(super::refusal::causes(&status)),
    })?;
    let now = jiff::Timestamp::now();
    let date = answer.metadata().get("date").and_then(|date| date.to_str().ok());
    let date = date.ok_or_else(|| other(&"the response has no date"))?;
    let date = jiff::fmt::rfc2822::parse(date).map_err(|error| other(&error))?.timestamp();
    Ok(date.duration_since(now).as_secs_f64() + 0.5)
}

/// Returns the data path addresses of the other nodes, and collects their names and the unreachable
/// ones.
fn other_nodes(
    state: &State,
    assignments: &weft_model::Assignments,
    names: &mut Names,
    down: &mut BTreeSet<IpAddr>,
    own: IpAddr,
) -> Vec<IpAddr> {
    let mut all = Vec::new();
    for node in state.nodes().filter(|node| node.description.data_path != own) {
        let address = assignments.path_to(node.description.data_path);
        all.push(address);
        names.insert(address, node.description.hostname.clone());
        if !node.in_touch() {
            down.insert(address);
        }
    }
    all
}

/// Reasons why the stores of managers are excluded, by their numbers.
type Excluded = BTreeMap<u64, String>;

/// Asks the leader which stores it excludes: followers exchange no messages with each other.
/// Returns `None` on the leader, and if none answers.
async fn excluded_by_leader(node: &Node) -> Option<Excluded> {
    let manager = node.manager().filter(|manager| !manager.is_leader())?;
    manager.store().status().leadership.leader?;
    let client = NodeServiceClient::new(weft_identity::unix_channel(&node.settings().socket()));
    let state = manager.view();
    let managers = state.manager_nodes();
    let asked = join_all(managers.map(|node| {
        let (mut client, request) = (client.clone(), GetNodeRequest { node: node.id.to_string() });
        async move {
            let status = client.get(request).await.ok()?.into_inner().node?.manager?;
            Some((node.number, status.excluded))
        }
    }));
    let answers = tokio::time::timeout(CALL, asked).await.ok()?;
    let mut excluded = answers.into_iter().collect::<Option<Excluded>>()?;
    excluded.retain(|_, why| !why.is_empty());
    Some(excluded)
}

fn quorum(
    manager: &Manager,
    state: &State,
    called: &[Called],
    by_leader: Option<Excluded>,
) -> Quorum {
    let status = manager.store().status();
    let excluded = by_leader.unwrap_or_else(|| {
        let own = status.refusals.iter().filter(|(number, why)| why.condemns(**number));
        own.map(|(number, why)| (*number, why.to_string())).collect()
    });
    let answered: BTreeMap<String, bool> =
        called.iter().map(|called| (called.address.to_string(), called.clock.is_ok())).collect();
    let voters = status.voters.iter().map(|voter| {
        let name = name_of(state, voter.number);
        let own = voter.number == status.number;
        let answers = own || answered.get(&voter.address) == Some(&true);
        (name, voter.address.clone(), answers && !excluded.contains_key(&voter.number))
    });
    let refused = excluded.iter().map(|(number, why)| (name_of(state, *number), why.clone()));
    let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
    let now = Time::default() + now;
    let away = state.nodes().filter(|node| {
        // Nodes that have just joined have not sent a heartbeat yet.
        matches!(node.state, NodeState::Silent | NodeState::Down)
    });
    Quorum {
        leader: status.leadership.leader.is_some(),
        voters: voters.collect(),
        away: away
            .map(|node| {
                let name = node.description.hostname.clone();
                let why =
                    manager.refusal(node.id).map_or_else(|| why_away(node), |it| it.to_string());
                (name, node.state.word().to_owned(), now.since(node.since), why)
            })
            .collect(),
        refused: refused.collect(),
        without_vote: api::votes::without_vote(manager),
        joint: status.joint,
        ahead: state.ahead_of(now),
        rewound: state.rewound().map(|(at, gap)| (now.since(at), gap)),
        condemned: status.condemned.map(|refusal| refusal.to_string()),
        no_room: manager.store().no_room(),
        full_disks: (state.nodes().filter(|node| node.in_touch() && node.description.disk_full))
            .map(|node| node.description.hostname.clone())
            .collect(),
        full: nearly_full(state),
    }
}

fn name_of(state: &State, number: u64) -> String {
    let node = state.nodes().find(|node| node.number == number);
    node.map_or_else(|| number.to_string(), |node| node.description.hostname.clone())
}

fn nearly_full(state: &State) -> Vec<(String, u128, u128)> {
    let subnets =
        state.networks().flat_map(|network| network.subnets.iter().map(move |s| (network, s)));
    let found = subnets.filter_map(|(network, subnet)| {
        let found = state.address_use(network, subnet);
        let few = found.free() * 100 < found.size * FEW_PERCENT;
        few.then(|| (network.spec.name.clone(), found.free(), found.size))
    });
    found.collect()
}

/// Returns the reason for the state of a node that does not answer, and how long its tasks wait.
fn why_away(node: &weft_model::Node) -> String {
    let waits = node.state == NodeState::Silent && !node.is_stopped();
    let Some(time) = node.spec.down_after.filter(|_| waits) else { return node.message.clone() };
    let time = go_duration(time.as_nanos().try_into().unwrap_or_default());
    format!("{}; its tasks are replaced only after {time} (--down-after)", node.message)
}

/// Returns the settings with an address that the host lacks and that nothing waits for: `--ip`, and
/// outside of a cluster `--listen-addr`.
pub fn absent(node: &Node) -> Vec<Pending> {
    let Settings { listen, network, .. } = node.settings();
    let listen = node.joined().is_none().then(|| (format!("--listen-addr {listen}"), *listen));
    let ip = network.ip.map(|ip| (format!("--ip {ip}"), SocketAddr::new(ip, 0)));
    let absent = listen.into_iter().chain(ip).filter_map(|(setting, mut address)| {
        address.set_port(0);
        let error = UdpSocket::bind(address).err()?;
        (error.kind() == ErrorKind::AddrNotAvailable).then(|| {
            let (why, hint) = not_own(address.ip());
            Pending { setting, why, hint }
        })
    });
    absent.collect()
}
