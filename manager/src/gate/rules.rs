//! The table of all methods: who may call them, and which node answers.

use weft_model::team::Right::{self, Deploy, Exec, Read};

use super::Caller;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Callers(u8);

impl Callers {
    pub const LOCAL: Self = Self(1);
    pub const MANAGER: Self = Self(2);
    pub const WORKER: Self = Self(4);
    /// Clients with full access.
    pub const CLIENT: Self = Self(8);
    pub const ANONYMOUS: Self = Self(16);
    /// Removed nodes that have not confirmed their cleanup yet.
    pub const REMOVED: Self = Self(32);
    /// Clients with read-only access.
    pub const READER: Self = Self(64);
    /// Callers with full access to the API.
    pub const API: Self = Self(Self::LOCAL.0 | Self::MANAGER.0 | Self::CLIENT.0);
    /// Callers with read access to the API, which shows neither keys nor tokens.
    pub const READ: Self = Self(Self::API.0 | Self::READER.0);
    pub const NODE: Self = Self(Self::MANAGER.0 | Self::WORKER.0);
    pub const MANAGER_OR_LOCAL: Self = Self(Self::MANAGER.0 | Self::LOCAL.0);
    /// Members and former members.
    pub const NODE_OR_REMOVED: Self = Self(Self::NODE.0 | Self::REMOVED.0);
    /// Members, including those that have yet to prove it.
    pub const NODE_OR_ANONYMOUS: Self = Self(Self::NODE.0 | Self::ANONYMOUS.0);
    /// All callers with full access, nodes, and callers without a certificate.
    pub const ALL: Self = Self(Self::API.0 | Self::NODE.0 | Self::ANONYMOUS.0);
    /// All callers with a valid certificate, and local administrators.
    pub const KNOWN: Self = Self(Self::READ.0 | Self::NODE.0);

    /// Returns whether the caller is in the set.
    pub fn admit(self, caller: &Caller) -> bool {
        let one = match caller {
            Caller::Local => Self::LOCAL,
            Caller::Manager(_) => Self::MANAGER,
            Caller::Worker(_) => Self::WORKER,
            Caller::Removed(_) => Self::REMOVED,
            Caller::Client(_) => Self::CLIENT,
            Caller::User(user) if user.grant.is_none() => Self::CLIENT,
            Caller::User(_) => return false,
            Caller::Reader(_) => Self::READER,
            Caller::Anonymous => Self::ANONYMOUS,
        };
        self.0 & one.0 != 0
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CallTarget {
    /// The node that received the call.
    Node,
    /// The node named in the metadata, or else the node that received the call. Only managers
    /// forward such calls, and only managers accept them from other hosts.
    Named,
    /// The manager that received the call.
    Manager,
    /// The leader; other managers forward the call.
    Leader,
}

/// Duration of a call.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Shape {
    /// A single request and response.
    Call,
    /// A stream, which ends when the caller loses its permission.
    Stream,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Rule {
    /// HTTP/2 path, such as `/weft.v1.NodeService/List`.
    pub path: &'static str,
    pub callers: Callers,
    pub place: CallTarget,
    pub shape: Shape,
    /// Method that a worker calls on a manager for its own administrators; without one it refuses
    /// the call.
    pub from_worker: Option<&'static str>,
    pub users: Users,
}

/// The right that a user with a grant needs for a method.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Users {
    Closed,
    /// This right on some stack. The handler sees only the user's view of the state.
    With(Right),
    /// This right on the task that the request names.
    OnTask(Right),
    /// The right to read each service and task whose ID the request has.
    OnIds,
}

impl Rule {
    const fn open(mut self, users: Users) -> Self {
        self.users = users;
        self
    }

    pub fn admits(&self, caller: &Caller) -> bool {
        match (caller.grant(), self.users) {
            (Some(grant), With(right) | OnTask(right)) => grant.stacks(right).next().is_some(),
            (Some(_), Users::OnIds) => true,
            _ => self.callers.admit(caller),
        }
    }

    const fn for_workers(mut self, path: &'static str) -> Self {
        self.from_worker = Some(path);
        self
    }
}

const fn call(path: &'static str, callers: Callers, place: CallTarget) -> Rule {
    Rule { path, callers, place, shape: Shape::Call, from_worker: None, users: Users::Closed }
}

const fn stream(path: &'static str, callers: Callers, place: CallTarget) -> Rule {
    Rule { path, callers, place, shape: Shape::Stream, from_worker: None, users: Users::Closed }
}

use CallTarget::{Leader, Manager, Named, Node};
use Users::{OnTask, With};

pub(super) const RAFT_CALL: &str = "/weft.v1.RaftService/Call";

/// The method by which a leader tells nodes where the managers are.
pub(super) const FOLLOW: &str = "/weft.v1.RecoveryService/Follow";

/// The method by which a node learns its public address.
pub(super) const REFLECT: &str = "/weft.v1.AddressService/Reflect";

pub const RULES: &[Rule] = &[
    call("/weft.v1.ClusterService/Init", Callers::LOCAL, Node),
    call("/weft.v1.ClusterService/Join", Callers::LOCAL, Node),
    call("/weft.v1.ClusterService/Leave", Callers::LOCAL, Node),
    call("/weft.v1.ClusterService/Info", Callers::READ, Node).open(With(Read)),
    call("/weft.v1.ClusterService/Inspect", Callers::READ, Leader)
        .for_workers("/weft.v1.DispatcherService/InspectCluster"),
    call("/weft.v1.ClusterService/Update", Callers::API, Leader),
    call("/weft.v1.ClusterService/RotateRoot", Callers::API, Leader),
    call("/weft.v1.ClusterService/JoinToken", Callers::API, Leader),
    call("/weft.v1.ClusterService/ClientCertificate", Callers::API, Leader),
    call("/weft.v1.ClusterService/ListClientCertificates", Callers::READ, Leader),
    call("/weft.v1.ClusterService/RevokeClientCertificate", Callers::API, Leader),
    stream("/weft.v1.ClusterService/Backup", Callers::LOCAL, Leader),
    stream("/weft.v1.ClusterService/Restore", Callers::LOCAL, Node),
    call("/weft.v1.ClusterService/Reconnect", Callers::LOCAL, Node),
    call("/weft.v1.ClusterService/Unlock", Callers::LOCAL, Node),
    call("/weft.v1.ClusterService/UnlockKey", Callers::API, Leader),
    call("/weft.v1.NodeService/List", Callers::READ, Leader).open(With(Read)),
    call("/weft.v1.NodeService/Get", Callers::READ, Leader)
        .open(With(Read))
        .for_workers("/weft.v1.DispatcherService/GetNode"),
    call("/weft.v1.NodeService/Update", Callers::API, Leader),
    call("/weft.v1.NodeService/Remove", Callers::API, Leader),
    call("/weft.v1.NodeService/RotateKey", Callers::API, Leader),
    call("/weft.v1.NodeService/Links", Callers::READ, Leader),
    call("/weft.v1.NetworkService/Create", Callers::API, Leader),
    call("/weft.v1.NetworkService/List", Callers::READ, Leader)
        .open(With(Read))
        .for_workers("/weft.v1.DispatcherService/ListNetworks"),
    call("/weft.v1.NetworkService/Get", Callers::READ, Leader)
        .open(With(Read))
        .for_workers("/weft.v1.DispatcherService/GetNetwork"),
    call("/weft.v1.NetworkService/Remove", Callers::API, Leader),
    call("/weft.v1.NetworkService/Prune", Callers::API, Leader),
    call("/weft.v1.SecretService/Create", Callers::API, Leader).open(With(Deploy)),
    call("/weft.v1.SecretService/List", Callers::READ, Leader).open(With(Read)),
    call("/weft.v1.SecretService/Get", Callers::READ, Leader).open(With(Read)),
    call("/weft.v1.SecretService/Update", Callers::API, Leader).open(With(Deploy)),
    call("/weft.v1.SecretService/Remove", Callers::API, Leader).open(With(Deploy)),
    call("/weft.v1.SecretService/Prune", Callers::API, Leader),
    call("/weft.v1.PolicyService/Create", Callers::API, Leader),
    call("/weft.v1.PolicyService/List", Callers::READ, Leader),
    call("/weft.v1.PolicyService/Remove", Callers::API, Leader),
    call("/weft.v1.PolicyService/Enforcement", Callers::READ, Leader).open(With(Read)),
    call("/weft.v1.DeviceService/Add", Callers::API, Leader),
    call("/weft.v1.DeviceService/List", Callers::READ, Leader),
    call("/weft.v1.DeviceService/Get", Callers::READ, Leader),
    call("/weft.v1.DeviceService/Update", Callers::API, Leader),
    call("/weft.v1.DeviceService/Remove", Callers::API, Leader),
    call("/weft.v1.DeviceGatewayService/Report", Callers::MANAGER, Node),
    call("/weft.v1.RouteService/Create", Callers::API, Leader).open(With(Deploy)),
    call("/weft.v1.RouteService/List", Callers::READ, Leader).open(With(Read)),
    call("/weft.v1.RouteService/Get", Callers::READ, Leader).open(With(Read)),
    call("/weft.v1.RouteService/Remove", Callers::API, Leader).open(With(Deploy)),
    call("/weft.v1.RouteService/Logs", Callers::READ, Leader).open(With(Read)),
    call("/weft.v1.RouteService/Check", Callers::API, Leader).open(With(Deploy)),
    call("/weft.v1.RouteService/Retry", Callers::API, Leader),
    call("/weft.v1.LocalFaultService/List", Callers::LOCAL, Node),
    call("/weft.v1.LocalFaultService/Remove", Callers::LOCAL, Node),
    // A fault may cut the called manager off from the leader.
    call("/weft.v1.FaultService/Add", Callers::API, Manager),
    call("/weft.v1.FaultService/List", Callers::READ, Manager),
    call("/weft.v1.FaultService/Get", Callers::READ, Manager),
    call("/weft.v1.FaultService/Renew", Callers::API, Manager),
    call("/weft.v1.FaultService/Remove", Callers::API, Manager),
    call("/weft.v1.FaultSyncService/Sync", Callers::NODE, Manager),
    call("/weft.v1.FaultSyncService/Announce", Callers::MANAGER, Manager),
    call("/weft.v1.FaultSyncService/Store", Callers::MANAGER, Leader),
    call("/weft.v1.FaultSyncService/AwaitApplied", Callers::NODE, Leader),
    call("/weft.v1.BindingService/List", Callers::READ, Leader).open(With(Read)),
    call("/weft.v1.BindingService/Locate", Callers::READ, Leader),
    call("/weft.v1.BindingService/Get", Callers::KNOWN, Leader)
        .for_workers("/weft.v1.BindingService/Get"),
    call("/weft.v1.BindingService/Bind", Callers::API, Leader),
    call("/weft.v1.BindingService/Forget", Callers::API, Leader),
    call("/weft.v1.BindingService/Release", Callers::NODE, Leader),
    call("/weft.v1.BindingService/ClaimStop", Callers::NODE, Leader),
    call("/weft.v1.VolumeMoveService/Start", Callers::API, Leader),
    call("/weft.v1.VolumeMoveService/Cancel", Callers::API, Leader),
    call("/weft.v1.VolumeMoveService/List", Callers::READ, Leader),
    call("/weft.v1.VolumeMoveService/PlanDrain", Callers::API, Leader),
    call("/weft.v1.VolumeMoveService/Report", Callers::NODE, Leader),
    call("/weft.v1.VolumePeerService/Measure", Callers::MANAGER, Node),
    // The node admits only the target of a move in its assignments.
    call("/weft.v1.VolumePeerService/Examine", Callers::NODE, Node),
    stream("/weft.v1.VolumePeerService/Pull", Callers::NODE, Node),
    call("/weft.v1.ServiceService/Create", Callers::API, Leader).open(With(Deploy)),
    call("/weft.v1.ServiceService/List", Callers::READ, Leader).open(With(Read)),
    call("/weft.v1.ServiceService/Get", Callers::READ, Leader).open(With(Read)),
    call("/weft.v1.ServiceService/Update", Callers::API, Leader).open(With(Deploy)),
    call("/weft.v1.ServiceService/PlanUpdate", Callers::API, Leader).open(With(Deploy)),
    call("/weft.v1.ServiceService/Rollback", Callers::API, Leader).open(With(Deploy)),
    call("/weft.v1.ServiceService/Run", Callers::API, Leader).open(With(Deploy)),
    call("/weft.v1.ServiceService/RunCommand", Callers::API, Leader).open(With(Deploy)),
    call("/weft.v1.ServiceService/Rebalance", Callers::API, Leader).open(With(Deploy)),
    call("/weft.v1.ServiceService/Remove", Callers::API, Leader).open(With(Deploy)),
    stream("/weft.v1.ServiceService/Logs", Callers::READ, Leader).open(With(Read)),
    call("/weft.v1.StackService/Deploy", Callers::API, Leader).open(With(Deploy)),
    call("/weft.v1.StackService/Complete", Callers::API, Manager).open(With(Deploy)),
    stream("/weft.v1.StackService/Wait", Callers::READ, Leader).open(With(Read)),
    call("/weft.v1.StackService/History", Callers::READ, Leader).open(With(Read)),
    call("/weft.v1.StackService/Rollback", Callers::API, Leader).open(With(Deploy)),
    call("/weft.v1.StackService/Stop", Callers::API, Leader).open(With(Deploy)),
    call("/weft.v1.StackService/Start", Callers::API, Leader).open(With(Deploy)),
    call("/weft.v1.StackService/SetNextImages", Callers::API, Leader).open(With(Deploy)),
    call("/weft.v1.StackService/Remove", Callers::API, Leader).open(With(Deploy)),
    call("/weft.v1.TaskService/List", Callers::READ, Leader)
        .open(With(Read))
        .for_workers("/weft.v1.DispatcherService/ListTasks"),
    call("/weft.v1.TaskService/Get", Callers::READ, Leader)
        .open(With(Read))
        .for_workers("/weft.v1.DispatcherService/GetTask"),
    // A follower may not have applied a change that the caller already knows of.
    stream("/weft.v1.WatchService/Watch", Callers::READ, Leader).open(With(Read)),
    call("/weft.v1.ContainerService/List", Callers::READ, Named),
    call("/weft.v1.ContainerService/Get", Callers::READ, Named),
    stream("/weft.v1.ContainerService/Logs", Callers::READ, Named),
    call("/weft.v1.ContainerService/Stop", Callers::API, Named),
    call("/weft.v1.ContainerService/Kill", Callers::API, Named),
    stream("/weft.v1.ContainerService/Exec", Callers::API, Named),
    call("/weft.v1.ContainerService/Create", Callers::API, Named),
    call("/weft.v1.ContainerService/Start", Callers::API, Named),
    call("/weft.v1.ContainerService/Restart", Callers::API, Named),
    call("/weft.v1.ContainerService/Remove", Callers::API, Named),
    // Long-running, but it returns only the exit code.
    call("/weft.v1.ContainerService/Wait", Callers::READ, Named),
    stream("/weft.v1.ContainerService/Attach", Callers::API, Named).open(OnTask(Deploy)),
    call("/weft.v1.ContainerService/Prune", Callers::API, Named),
    call("/weft.v1.ContainerService/ConnectPair", Callers::API, Named),
    call("/weft.v1.FlowService/List", Callers::READ, Manager).open(With(Read)),
    call("/weft.v1.TrafficService/Flows", Callers::MANAGER_OR_LOCAL, Node),
    stream("/weft.v1.TrafficService/Capture", Callers::API, Named),
    call("/weft.v1.UserService/Add", Callers::API, Leader),
    call("/weft.v1.UserService/Update", Callers::API, Leader),
    call("/weft.v1.UserService/Remove", Callers::API, Leader),
    call("/weft.v1.UserService/List", Callers::READ, Leader).open(With(Read)),
    call("/weft.v1.UserService/Renew", Callers::API, Leader),
    call("/weft.v1.UserService/ListCredentials", Callers::READ, Leader),
    call("/weft.v1.UserService/Login", Callers::ALL, Leader).open(With(Read)),
    call("/weft.v1.AlertService/Add", Callers::API, Leader),
    call("/weft.v1.AlertService/Test", Callers::API, Leader),
    call("/weft.v1.AlertService/Remove", Callers::API, Leader),
    call("/weft.v1.AlertService/List", Callers::READ, Leader),
    call("/weft.v1.ProblemService/List", Callers::READ, Leader).open(With(Read)),
    call("/weft.v1.AuditService/List", Callers::READ, Manager).open(With(Read)),
    call("/weft.v1.AuditService/Read", Callers::MANAGER, Node),
    call("/weft.v1.TraceService/Trace", Callers::API, Named),
    stream("/weft.v1.PortForwardService/Forward", Callers::API, Named).open(OnTask(Exec)),
    call("/weft.v1.RuntimeService/Pause", Callers::API, Named),
    call("/weft.v1.RuntimeService/Unpause", Callers::API, Named),
    call("/weft.v1.RuntimeService/Rename", Callers::API, Named),
    call("/weft.v1.RuntimeService/Update", Callers::API, Named),
    call("/weft.v1.RuntimeService/Top", Callers::API, Named),
    call("/weft.v1.RuntimeService/Stats", Callers::READ, Named),
    call("/weft.v1.RuntimeService/History", Callers::READ, Named).open(Users::OnIds),
    call("/weft.v1.RuntimeService/StatPath", Callers::API, Named).open(OnTask(Exec)),
    stream("/weft.v1.RuntimeService/CopyFrom", Callers::API, Named).open(OnTask(Exec)),
    stream("/weft.v1.RuntimeService/CopyTo", Callers::API, Named).open(OnTask(Exec)),
    stream("/weft.v1.EventService/Events", Callers::READ, Named),
    call("/weft.v1.TaskContainerService/Get", Callers::READ, Manager).open(With(Read)),
    stream("/weft.v1.TaskContainerService/Logs", Callers::READ, Manager).open(With(Read)),
    call("/weft.v1.TaskContainerService/Stop", Callers::API, Manager).open(OnTask(Deploy)),
    call("/weft.v1.TaskContainerService/Kill", Callers::API, Manager).open(OnTask(Deploy)),
    stream("/weft.v1.TaskContainerService/Exec", Callers::API, Manager).open(OnTask(Exec)),
    call("/weft.v1.LocalNetworkService/Create", Callers::API, Named),
    call("/weft.v1.LocalNetworkService/List", Callers::READ, Named),
    call("/weft.v1.LocalNetworkService/Get", Callers::READ, Named),
    call("/weft.v1.LocalNetworkService/Remove", Callers::API, Named),
    call("/weft.v1.LocalNetworkService/Prune", Callers::API, Named),
    call("/weft.v1.LocalNetworkService/ConnectContainer", Callers::API, Named),
    call("/weft.v1.LocalNetworkService/DisconnectContainer", Callers::API, Named),
    stream("/weft.v1.ImageService/Pull", Callers::API, Named),
    stream("/weft.v1.ImageService/Push", Callers::API, Named),
    call("/weft.v1.ImageService/List", Callers::READ, Named),
    call("/weft.v1.ImageService/Get", Callers::READ, Named),
    call("/weft.v1.ImageService/Tag", Callers::API, Named),
    call("/weft.v1.ImageService/Remove", Callers::API, Named),
    call("/weft.v1.ImageService/Prune", Callers::API, Named),
    stream("/weft.v1.ImageService/Load", Callers::API, Named),
    call("/weft.v1.ImageService/Offer", Callers::API, Named).open(With(Deploy)),
    stream("/weft.v1.ImageService/PutLayer", Callers::API, Named).open(With(Deploy)),
    // The files of an image may contain secrets.
    stream("/weft.v1.ImageService/Save", Callers::API, Named),
    call("/weft.v1.ImageService/Login", Callers::API, Named),
    call("/weft.v1.ServiceImageService/Resolve", Callers::API, Manager).open(With(Deploy)),
    call("/weft.v1.ServiceImageService/ListVolumes", Callers::API, Manager).open(With(Deploy)),
    call("/weft.v1.ImageDirectoryService/Sources", Callers::NODE, Leader),
    call("/weft.v1.ImageDirectoryService/Search", Callers::NODE, Manager),
    call("/weft.v1.ImageDirectoryService/Pinned", Callers::NODE, Leader),
    call("/weft.v1.ImagePeerService/ResolveRemote", Callers::MANAGER, Node),
    call("/weft.v1.ImagePeerService/ResolveLocal", Callers::MANAGER, Node),
    call("/weft.v1.ImagePeerService/ListVolumes", Callers::MANAGER, Node),
    call("/weft.v1.ImagePeerService/ListBlobs", Callers::MANAGER, Node),
    call("/weft.v1.ImagePeerService/Replicate", Callers::MANAGER, Node),
    stream("/weft.v1.ImagePeerService/ReadBlob", Callers::NODE, Node),
    call("/weft.v1.ContainerLayerService/Diff", Callers::API, Named),
    stream("/weft.v1.ContainerLayerService/Export", Callers::API, Named),
    call("/weft.v1.ContainerLayerService/Commit", Callers::API, Named),
    call("/weft.v1.ContainerLayerService/DiskUsage", Callers::READ, Named),
    stream("/weft.v1.VolumeBackupService/Backup", Callers::API, Named),
    call("/weft.v1.VolumeBackupService/Confirm", Callers::API, Named),
    stream("/weft.v1.VolumeBackupService/Restore", Callers::API, Named),
    call("/weft.v1.VolumeService/Create", Callers::API, Named),
    call("/weft.v1.VolumeService/List", Callers::READ, Named),
    call("/weft.v1.VolumeService/Get", Callers::READ, Named),
    call("/weft.v1.VolumeService/Remove", Callers::API, Named),
    call("/weft.v1.VolumeService/Prune", Callers::API, Named),
    call("/weft.v1.PluginService/Privileges", Callers::API, Named),
    stream("/weft.v1.PluginService/Install", Callers::API, Named),
    stream("/weft.v1.PluginService/Upgrade", Callers::API, Named),
    call("/weft.v1.PluginService/List", Callers::READ, Named),
    call("/weft.v1.PluginService/Get", Callers::READ, Named),
    call("/weft.v1.PluginService/Set", Callers::API, Named),
    call("/weft.v1.PluginService/Enable", Callers::API, Named),
    call("/weft.v1.PluginService/Disable", Callers::API, Named),
    call("/weft.v1.PluginService/Remove", Callers::API, Named),
    call("/weft.v1.AttachmentService/Attach", Callers::LOCAL, Node),
    call("/weft.v1.AttachmentService/Detach", Callers::LOCAL, Node),
    call("/weft.v1.AttachmentService/List", Callers::LOCAL, Node),
    // The root certificate is public: a joining node compares its digest with the token's.
    call("/weft.v1.JoinService/RootCertificate", Callers::ALL, Manager),
    // Authorized by the token; an older certificate does not matter.
    call("/weft.v1.JoinService/IssueCertificate", Callers::ALL, Leader),
    call("/weft.v1.AddressService/Greet", Callers::ALL, Manager),
    call("/weft.v1.AddressService/Adopt", Callers::ALL, Manager),
    stream("/weft.v1.CallbackService/Listen", Callers::NODE, Manager),
    call(REFLECT, Callers::NODE, Node),
    call("/weft.v1.JoinService/RenewCertificate", Callers::NODE, Leader),
    // A node with an expired certificate proves its identity with its key.
    call("/weft.v1.JoinService/RenewExpiredCertificate", Callers::NODE_OR_ANONYMOUS, Leader),
    call(RAFT_CALL, Callers::MANAGER, Manager),
    stream("/weft.v1.RaftService/Exchange", Callers::MANAGER, Manager),
    stream("/weft.v1.DispatcherService/Session", Callers::NODE, Leader),
    // A removed node uses it to confirm that it has cleaned up.
    call("/weft.v1.DispatcherService/Leave", Callers::NODE_OR_REMOVED, Leader),
    call("/weft.v1.DispatcherService/Stopped", Callers::NODE, Leader),
    call("/weft.v1.DispatcherService/AttachForeign", Callers::NODE, Leader),
    call("/weft.v1.DispatcherService/ForeignReady", Callers::NODE, Leader),
    call("/weft.v1.DispatcherService/DetachForeign", Callers::NODE, Leader),
    call("/weft.v1.DispatcherService/StartTask", Callers::NODE, Leader),
    // Managers store all secrets anyway; a worker gets only those of its tasks.
    call("/weft.v1.DispatcherService/ReadSecret", Callers::MANAGER, Leader),
    // Probes work without a leader.
    call("/weft.v1.DispatcherService/ProbeNodes", Callers::NODE, Manager),
    call("/weft.v1.DispatcherService/InspectCluster", Callers::NODE, Leader),
    call("/weft.v1.DispatcherService/ListNetworks", Callers::NODE, Leader),
    call("/weft.v1.DispatcherService/GetNetwork", Callers::NODE, Leader),
    call("/weft.v1.DispatcherService/GetNode", Callers::NODE, Leader),
    call("/weft.v1.DispatcherService/ListTasks", Callers::NODE, Leader),
    call("/weft.v1.DispatcherService/GetTask", Callers::NODE, Leader),
    stream("/weft.v1.AgentService/Logs", Callers::MANAGER, Node),
    call(FOLLOW, Callers::MANAGER, Node),
    call("/weft.v1.AgentService/GetContainer", Callers::MANAGER, Node),
    call("/weft.v1.AgentService/StopContainer", Callers::MANAGER, Node),
    call("/weft.v1.AgentService/KillContainer", Callers::MANAGER, Node),
    stream("/weft.v1.AgentService/Exec", Callers::MANAGER, Node),
    call("/weft.v1.AgentService/EdgeStats", Callers::MANAGER, Node),
    call("/weft.v1.AgentService/EdgeLogs", Callers::MANAGER, Node),
    call("/weft.v1.AgentService/EdgeProbe", Callers::MANAGER, Node),
    call("/weft.v1.AgentService/KeptLogs", Callers::MANAGER, Node),
    call("/weft.v1.AgentService/Links", Callers::MANAGER_OR_LOCAL, Node),
    call("/weft.v1.AgentService/Probe", Callers::MANAGER_OR_LOCAL, Node),
    call("/weft.v1.AgentService/Doctor", Callers::LOCAL, Node),
    call("/grpc.health.v1.Health/Check", Callers::KNOWN, Node),
    stream("/grpc.health.v1.Health/Watch", Callers::KNOWN, Node),
    stream("/grpc.reflection.v1.ServerReflection/ServerReflectionInfo", Callers::READ, Node),
    stream("/grpc.reflection.v1alpha.ServerReflection/ServerReflectionInfo", Callers::READ, Node),
];

/// Returns the rule of a method, or `None` if there is no such method.
pub fn rule_of(path: &str) -> Option<&'static Rule> {
    RULES.iter().find(|rule| rule.path == path)
}
