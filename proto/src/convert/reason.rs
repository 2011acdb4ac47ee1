//! The reasons of errors, by which programs tell them apart. A message may change; a reason does not.

macro_rules! reasons {
    ($($(#[$doc:meta])* $name:ident = $word:literal,)*) => {
        /// The reason in `google.rpc.ErrorInfo`. An error without one of these has the name of its code.
        #[derive(Debug, Clone, Copy, PartialEq, Eq)]
        pub enum Reason {
            $($(#[$doc])* $name,)*
        }

        impl Reason {
            pub const ALL: &[Self] = &[$(Self::$name),*];

            /// Returns the reason as the API spells it.
            pub fn word(self) -> &'static str {
                match self {
                    $(Self::$name => $word,)*
                }
            }
        }
    };
}

reasons! {
    /// A value is invalid; `google.rpc.BadRequest` names the field.
    InvalidField = "INVALID_FIELD",
    NotFound = "NOT_FOUND",
    AlreadyExists = "ALREADY_EXISTS",
    InUse = "IN_USE",
    /// The object has changed since the caller read it.
    VersionChanged = "VERSION_CHANGED",
    SubnetOverlaps = "SUBNET_OVERLAPS",
    /// A network cannot assign the requested address.
    AddressUnavailable = "ADDRESS_UNAVAILABLE",
    PoolExhausted = "POOL_EXHAUSTED",
    RequestIdReused = "REQUEST_ID_REUSED",
    /// A write has failed, but may have been applied.
    OutcomeUnknown = "OUTCOME_UNKNOWN",
    NoQuorum = "NO_QUORUM",
    /// The node is in no cluster.
    NoCluster = "NO_CLUSTER",
    /// The node is a worker, and only managers answer the call.
    NeedsManager = "NEEDS_MANAGER",
    /// Another node answers the call.
    OtherNode = "OTHER_NODE",
    /// A node was asked for a network that only the managers can create.
    GlobalDriver = "GLOBAL_DRIVER",
    Locked = "LOCKED",
    NotLocked = "NOT_LOCKED",
    InvalidUnlockKey = "INVALID_UNLOCK_KEY",
    AlreadyAMember = "ALREADY_A_MEMBER",
    /// The caller's node was removed from the cluster.
    NotAMember = "NOT_A_MEMBER",
    /// The caller has a copy of another machine's state directory.
    MachineCopied = "MACHINE_COPIED",
    InvalidToken = "INVALID_TOKEN",
    /// The cluster does not have the root certificate that the join token names.
    OtherRoot = "OTHER_ROOT",
    /// Another program listens on the cluster port, or another node has the address of a session.
    AddressInUse = "ADDRESS_IN_USE",
    RevisionNotKept = "REVISION_NOT_KEPT",
    RevisionInFuture = "REVISION_IN_FUTURE",
    NoCertificate = "NO_CERTIFICATE",
    OtherCluster = "OTHER_CLUSTER",
    /// The caller has a manager's certificate, but was demoted.
    NotAManager = "NOT_A_MANAGER",
    CertificateRevoked = "CERTIFICATE_REVOKED",
    /// The certificate of the caller was issued by a root that has been rotated.
    FormerRoot = "FORMER_ROOT",
    NotAllowed = "NOT_ALLOWED",
    /// A change would lift a restriction, and the caller has not asked for that.
    OpensAccess = "OPENS_ACCESS",
    /// A deployment would overwrite a secret that was updated by hand.
    OverwritesSecret = "OVERWRITES_SECRET",
    /// The image of a service does not exist, or cannot be read.
    ImageUnavailable = "IMAGE_UNAVAILABLE",
    FaultsNotAllowed = "FAULTS_NOT_ALLOWED",
    /// No majority of the managers could reach each other during the fault.
    FaultBreaksQuorum = "FAULT_BREAKS_QUORUM",
    /// A node has not confirmed the fault, which was therefore withdrawn.
    FaultNotConfirmed = "FAULT_NOT_CONFIRMED",
}
