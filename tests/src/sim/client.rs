//! Clients of the cluster. Each client changes only its own objects, one call at a time, and
//! repeats a call with the same request ID until the result is known. It therefore always knows
//! which objects must exist.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use rand::RngExt as _;
use tonic::Code;
use weft_proto::{
    convert::value::duration,
    v1::{
        ContainerSpec, CreateNetworkRequest, CreateServiceRequest, GetServiceRequest,
        NetworkAttachmentSpec, NetworkSpec, RemoveNetworkRequest, RemoveServiceRequest,
        RestartPolicy, RollbackServiceRequest, ServiceMode, ServiceSpec, UpdateConfig,
        UpdateServiceRequest,
        service_mode::{Mode, Replicated},
    },
};
use weft_worker::attach::AttachmentRequest;

use super::{
    HOSTS,
    caller::{Caller, Outcome},
    clock::millis,
    expected::{AttachmentEntry, Certainty, Entries, ServiceEntry},
    ids::host_name,
    machine::Machine,
    message::{Call, LocalCall, Response},
};

/// Maximum delay between two calls.
const PAUSE: Duration = Duration::from_millis(700);
const SERVICES_MAX: usize = 3;
const NETWORKS_MAX: usize = 2;
const REPLICAS_MAX: u32 = 3;
/// Number of addresses that the members of a network may need at the end. A /29 network has five
/// addresses; one is reserved for a task that starts before the old one ends.
const MEMBERS_MAX: usize = 4;

pub(super) struct Client {
    pub(super) caller: Caller,
    pub(super) stop: Arc<AtomicBool>,
    /// Machines of all hosts, in order.
    pub(super) machines: Vec<Machine>,
    /// Number of objects created so far.
    pub(super) created: u64,
}

impl Client {
    /// Makes calls until the stop flag is set, and completes the last one.
    pub(super) async fn run(mut self) {
        while !self.stop.load(Ordering::Relaxed) {
            let pause = self.caller.random.random_range(0..millis(PAUSE));
            tokio::time::sleep(Duration::from_millis(pause)).await;
            self.next().await;
        }
        self.caller.note("makes no more calls");
    }

    async fn next(&mut self) {
        let entries = self.caller.expected.entries();
        let own = format!("{}-", self.caller.name);
        let own = |name: &String| name.starts_with(&own);
        let networks: Vec<_> = entries
            .networks
            .iter()
            .filter(|(name, certainty)| own(name) && **certainty == Certainty::Known)
            .map(|(name, _)| name.clone())
            .collect();
        let services: Vec<_> =
            entries.services.iter().filter(|(name, _)| own(name)).map(|(_, s)| s.clone()).collect();
        let attachments: Vec<_> = entries.attachments.keys().filter(|name| own(name)).collect();
        let network = self.caller.pick(networks.len()).map(|index| networks[index].clone());
        let service = self.caller.pick(services.len()).map(|index| services[index].clone());
        let attachment = self.caller.pick(attachments.len()).map(|i| attachments[i].clone());
        let usable: Vec<_> =
            networks.iter().filter(|name| free_addresses(&entries, name) > 0).collect();
        let usable = self.caller.pick(usable.len()).map(|index| usable[index].clone());
        let free = network.as_ref().map_or(0, |network| free_addresses(&entries, network));
        // Create objects first, so that faults can affect them.
        if networks.is_empty() {
            return self.create_network().await;
        }
        if services.is_empty() {
            return self.create_service(network.filter(|_| free > REPLICAS_MAX as usize)).await;
        }
        match (self.caller.random.random_range(0..24), network, service, attachment) {
            (0 | 1, ..) if networks.len() < NETWORKS_MAX => self.create_network().await,
            (2..=4, network, ..) if services.len() < SERVICES_MAX => {
                // The service also needs a virtual address.
                let fits = free > REPLICAS_MAX as usize;
                self.create_service(network.filter(|_| fits)).await;
            }
            (5..=7, _, Some(service), _) => self.scale(service.spec).await,
            (8 | 9, _, Some(service), _) => self.update(service.spec).await,
            (10, _, Some(service), _) => self.remove_service(service.spec.name).await,
            (11, Some(network), ..) => self.remove_network(network).await,
            (12 | 22 | 23, _, Some(service), _) if service.previous.is_some() => {
                self.roll_back(service).await
            }
            (13..=16, ..) => match usable {
                Some(network) => self.attach(network).await,
                None if networks.len() < NETWORKS_MAX => self.create_network().await,
                None => {}
            },
            (17..=20, _, _, Some(name)) => self.detach(name).await,
            (21, _, _, Some(name)) => self.close(&name),
            (_, _, Some(service), _) => self.get(&service.spec).await,
            (_, _, None, _) => {}
        }
    }

    fn new_name(&mut self, kind: char) -> String {
        self.created += 1;
        format!("{}-{kind}{}", self.caller.name, self.created)
    }

    // ---- networks

    async fn create_network(&mut self) {
        let name = self.new_name('n');
        let internal = self.caller.random.random_ratio(1, 4);
        let ipv6 = self.caller.random.random_ratio(1, 4);
        let encrypted = !self.created.is_multiple_of(3);
        let options = encrypted.then(|| ("encrypted".to_owned(), String::new()));
        let spec = NetworkSpec {
            name: name.clone(),
            internal,
            ipv6,
            attachable: true,
            options: options.into_iter().collect(),
            ..Default::default()
        };
        let what = format!("create network {name}");
        let call = |request_id| {
            Call::CreateNetwork(CreateNetworkRequest { spec: Some(spec.clone()), request_id })
        };
        match self.caller.call(&what, call).await {
            Outcome::Done(_) => {
                self.caller.expected.lock().networks.insert(name, Certainty::Known);
            }
            Outcome::Refused { status, .. } => self.unexpected_refusal(status.message()),
        }
    }

    async fn remove_network(&mut self, name: String) {
        let what = format!("remove network {name}");
        let call = |request_id| {
            Call::RemoveNetwork(RemoveNetworkRequest {
                network: name.clone(),
                as_prune: false,
                request_id,
            })
        };
        let outcome = self.caller.call(&what, call).await;
        let mut entries = self.caller.expected.lock();
        match outcome {
            Outcome::Done(_) => drop(entries.networks.remove(&name)),
            // The network is in use.
            Outcome::Refused { tries, .. } => {
                if tries > 1 {
                    entries.networks.insert(name, Certainty::Uncertain);
                }
            }
        }
    }

    // ---- services

    async fn create_service(&mut self, network: Option<String>) {
        let name = self.new_name('s');
        let spec = self.spec(name, network);
        let what = format!("create service {}", spec.name);
        let call = |request_id| {
            Call::CreateService(CreateServiceRequest {
                spec: Some(spec.clone()),
                request_id,
                ..Default::default()
            })
        };
        match self.caller.call(&what, call).await {
            Outcome::Done(response) => self.record_service(spec, None, &response),
            // Tasks that are stopping, or that were on unreachable nodes, still have addresses of
            // the network.
            Outcome::Refused { status, .. } if status.code() == Code::ResourceExhausted => {}
            Outcome::Refused { status, .. } => self.unexpected_refusal(status.message()),
        }
    }

    fn spec(&mut self, name: String, network: Option<String>) -> ServiceSpec {
        let random = &mut self.caller.random;
        let moment = |millis| duration(Duration::from_millis(millis));
        ServiceSpec {
            name,
            container: Some(ContainerSpec {
                image: "rootfs:/srv".into(),
                args: vec!["serve".into(), "0".into()],
                ..Default::default()
            }),
            mode: Some(ServiceMode {
                mode: Some(Mode::Replicated(Replicated {
                    replicas: random.random_range(1..=REPLICAS_MAX),
                })),
            }),
            networks: network
                .map(|network| NetworkAttachmentSpec { network, aliases: Vec::new() })
                .into_iter()
                .collect(),
            endpoint_mode: random.random_range(1..=2),
            // A short delay keeps the back-off within the time of the test.
            restart: Some(RestartPolicy { delay: Some(moment(200)), ..Default::default() }),
            update: Some(UpdateConfig {
                // Parallel updates would need more addresses than the network has.
                parallelism: Some(1),
                delay: Some(moment(0)),
                order: random.random_range(1..=2),
                // "Continue": a random container failure must not stop an update permanently.
                failure_action: 2,
                ..Default::default()
            }),
            ..Default::default()
        }
    }

    async fn scale(&mut self, mut spec: ServiceSpec) {
        let replicas = self.caller.random.random_range(0..=REPLICAS_MAX);
        spec.mode = Some(ServiceMode { mode: Some(Mode::Replicated(Replicated { replicas })) });
        self.change(&format!("scale {} to {replicas}", spec.name), spec).await;
    }

    async fn update(&mut self, mut spec: ServiceSpec) {
        let argument = self.caller.random.random_range(0..1000).to_string();
        let what = format!("update {} to {argument}", spec.name);
        if let Some(container) = &mut spec.container {
            container.args = vec!["serve".into(), argument];
        }
        self.change(&what, spec).await;
    }

    async fn change(&mut self, what: &str, spec: ServiceSpec) {
        let call = |request_id| {
            Call::UpdateService(UpdateServiceRequest {
                service: spec.name.clone(),
                spec: Some(spec.clone()),
                request_id,
                ..Default::default()
            })
        };
        let outcome = self.caller.call(what, call).await;
        self.record_change(spec, outcome);
    }

    async fn roll_back(&mut self, service: ServiceEntry) {
        let Some(previous) = service.previous else { return };
        let name = &service.spec.name;
        let call = |request_id| {
            let service = name.clone();
            Call::RollbackService(RollbackServiceRequest {
                service,
                request_id,
                ..Default::default()
            })
        };
        let outcome = self.caller.call(&format!("roll back {name}"), call).await;
        self.record_change(previous, outcome);
    }

    /// Records the result of a change to the spec `asked`.
    fn record_change(&self, asked: ServiceSpec, outcome: Outcome) {
        match outcome {
            Outcome::Done(response) => {
                let before = self.caller.expected.lock().services.get(&asked.name).cloned();
                self.record_service(asked, before.map(|before| before.spec), &response);
            }
            Outcome::Refused { status, .. } => self.unexpected_refusal(status.message()),
        }
    }

    fn record_service(
        &self,
        spec: ServiceSpec,
        previous: Option<ServiceSpec>,
        response: &Response,
    ) {
        self.compare(&spec, response);
        let name = spec.name.clone();
        self.caller.expected.lock().services.insert(name, ServiceEntry { spec, previous });
    }

    async fn remove_service(&mut self, name: String) {
        let what = format!("remove service {name}");
        let call = |request_id| {
            Call::RemoveService(RemoveServiceRequest {
                service: name.clone(),
                keep_routes: false,
                refuse_if_routed: false,
                request_id,
            })
        };
        match self.caller.call(&what, call).await {
            Outcome::Done(_) => drop(self.caller.expected.lock().services.remove(&name)),
            Outcome::Refused { status, .. } => self.unexpected_refusal(status.message()),
        }
    }

    /// Checks that a read includes all writes that were acknowledged before it.
    async fn get(&mut self, spec: &ServiceSpec) {
        let service = spec.name.clone();
        let call = |_| Call::GetService(GetServiceRequest { service: service.clone() });
        match self.caller.call(&format!("get service {service}"), call).await {
            Outcome::Done(response) => self.compare(spec, &response),
            Outcome::Refused { status, .. } => self.unexpected_refusal(status.message()),
        }
    }

    fn compare(&self, written: &ServiceSpec, response: &Response) {
        let same = match response {
            Response::Service(read) => variable_fields(read) == variable_fields(written),
            Response::Empty | Response::NodeNumber(_) => false,
        };
        if !same {
            self.caller.violated(format!("wrote {written:?}, read {response:?}"));
        }
    }

    // ---- external namespaces

    async fn attach(&mut self, network: String) {
        let name = self.new_name('a');
        let host = self.caller.random.random_range(1..=HOSTS);
        let path = self.machine(host).open_namespace();
        let request = AttachmentRequest {
            netns: path.clone(),
            network: network.clone(),
            name: name.clone(),
            ifname: "eth0".to_owned(),
            request: self.caller.new_request_id(),
            ..AttachmentRequest::default()
        };
        // The first attempt may already have allocated an address.
        let entry = AttachmentEntry { host, path: path.clone(), network };
        self.caller.expected.lock().attachments.insert(name.clone(), entry);
        let what = format!("attach {name} on {}", host_name(host));
        if !self.caller.call_daemon(host, &what, &LocalCall::Attach(request)).await {
            self.close(&name);
        }
    }

    async fn detach(&mut self, name: String) {
        let Some(entry) = self.caller.expected.entries().attachments.get(&name).cloned() else {
            return;
        };
        let what = format!("detach {name} on {}", host_name(entry.host));
        if !self.caller.call_daemon(entry.host, &what, &LocalCall::Detach(name.clone())).await {
            self.unexpected_refusal("detach");
        }
        self.close(&name);
    }

    /// Removes a namespace without detaching it first.
    fn close(&self, name: &str) {
        let entry = self.caller.expected.lock().attachments.remove(name);
        if let Some(AttachmentEntry { host, path, .. }) = entry {
            self.caller.note(format!("{} on {} is closed", path.display(), host_name(host)));
            self.machine(host).close_namespace(&path);
        }
    }

    fn machine(&self, host: u8) -> &Machine {
        &self.machines[usize::from(host) - 1]
    }

    fn unexpected_refusal(&self, message: &str) {
        self.caller.violated(format!("unexpected refusal: {message}"));
    }
}

/// Returns the number of additional members that a network has addresses for.
fn free_addresses(entries: &Entries, network: &str) -> usize {
    let on = |service: &&ServiceEntry| service.spec.networks.iter().any(|n| n.network == network);
    let services = entries.services.values().filter(on).count();
    let attached = entries.attachments.values().filter(|a| a.network == network).count();
    MEMBERS_MAX.saturating_sub(services * (REPLICAS_MAX as usize + 1) + attached)
}

/// Returns the fields of a spec that clients change.
pub(super) fn variable_fields(spec: &ServiceSpec) -> (String, Option<u32>, Vec<String>) {
    let replicas = spec.mode.as_ref().and_then(|mode| match &mode.mode {
        Some(Mode::Replicated(replicated)) => Some(replicated.replicas),
        Some(Mode::Global(_) | Mode::ReplicatedJob(_) | Mode::GlobalJob(_)) | None => None,
    });
    let args = spec.container.as_ref().map(|container| container.args.clone());
    (spec.name.clone(), replicas, args.unwrap_or_default())
}
