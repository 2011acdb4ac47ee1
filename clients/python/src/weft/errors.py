"""Exceptions: one for each reason of the API.

The exception of a reason is a subclass of that of its gRPC code, unless the reason comes with several codes or only
between nodes.
"""

import shlex
import subprocess
from collections.abc import Mapping, Sequence
from typing import ClassVar, cast

import grpc
from google.rpc import error_details_pb2, status_pb2  # type: ignore[import-untyped]

from .v1.stack_pb2 import DeploymentFailure


class Error(Exception):
    """Base of all exceptions of this package."""

    def __init__(self, message: str, hint: str = "") -> None:
        super().__init__(f"{message}\nhint: {hint}" if hint else message)
        self.message = message
        self.hint = hint


class SettingsError(Error):
    """A host, context or certificate file is missing or invalid."""


class FileRefused(Error):
    """A Compose or stack file was not converted to a request. Nothing has changed."""


class DeploymentFailed(Error):
    """The managers have accepted a deployment, but it has not succeeded."""

    failures: Sequence[DeploymentFailure] = ()


class LabError(Error):
    """A `weft lab` command has failed."""


class FaultEnded(Error):
    """A fault was removed, or could not be renewed, before the end of its `with` block."""


class CommandFailed(Error):
    """A command in a task or on a lab's node has exited with a code other than 0."""

    result: subprocess.CompletedProcess[str]


def checked(result: subprocess.CompletedProcess[str]) -> subprocess.CompletedProcess[str]:
    """Returns the result of a command that has succeeded."""
    if result.returncode != 0:
        error = CommandFailed(f"{shlex.join(result.args)}: exit code {result.returncode}\n{result.stderr}".strip())
        error.result = result
        raise error
    return result


class CallError(Error):
    """A call has failed."""

    by_reason: ClassVar[dict[str, type["CallError"]]] = {}

    reason: str = "UNKNOWN"
    code: grpc.StatusCode = grpc.StatusCode.UNKNOWN
    metadata: Mapping[str, str] = {}
    #: Path of the invalid field in the request.
    field: str = ""
    #: A call that is repeated with this ID is carried out only once.
    request_id: str = ""

    def __init_subclass__(cls, reason: str) -> None:
        cls.reason = reason
        if reason in grpc.StatusCode.__members__:
            cls.code = grpc.StatusCode[reason]
        CallError.by_reason[reason] = cls


def from_rpc(failure: grpc.RpcError, request_id: str = "") -> CallError:
    """Converts an error of a generated stub."""
    call = cast(grpc.Call, failure)
    info, bad = error_details_pb2.ErrorInfo(reason=call.code().name), error_details_pb2.BadRequest()
    trailers = {key: value for key, value in call.trailing_metadata() or () if isinstance(value, bytes)}
    for detail in status_pb2.Status.FromString(trailers.get("grpc-status-details-bin", b"")).details:
        for known in (info, bad):
            detail.Unpack(known)
    hint = trailers.get("weft-hint-bin", b"").decode(errors="replace")
    # A later release may have more reasons.
    kind = CallError.by_reason.get(info.reason) or CallError.by_reason[call.code().name]
    error = kind(call.details() or info.reason, hint)
    error.reason, error.code, error.metadata = info.reason, call.code(), dict(info.metadata)
    error.field = next((violation.field for violation in bad.field_violations), "")
    error.request_id = request_id
    return error


class Cancelled(CallError, reason="CANCELLED"):
    """The call was cancelled."""


class Unknown(CallError, reason="UNKNOWN"):
    """The call has failed without a known cause."""


class InvalidArgument(CallError, reason="INVALID_ARGUMENT"):
    """The request is invalid."""


class DeadlineExceeded(CallError, reason="DEADLINE_EXCEEDED"):
    """The call's `timeout` has passed. A change may have been made."""


class NotFound(CallError, reason="NOT_FOUND"):
    """The object does not exist; `metadata` has its `kind` and `name`."""


class AlreadyExists(CallError, reason="ALREADY_EXISTS"):
    """The name is taken; `metadata` has the object's `kind` and `name`."""


class PermissionDenied(CallError, reason="PERMISSION_DENIED"):
    """The caller may not make the call."""


class ResourceExhausted(CallError, reason="RESOURCE_EXHAUSTED"):
    """A limit is reached."""


class FailedPrecondition(CallError, reason="FAILED_PRECONDITION"):
    """The state of the cluster does not allow the call."""


class Aborted(CallError, reason="ABORTED"):
    """Another change came first."""


class OutOfRange(CallError, reason="OUT_OF_RANGE"):
    """A revision or another position is out of range."""


class Unimplemented(CallError, reason="UNIMPLEMENTED"):
    """The daemon's release does not have the call."""


class Internal(CallError, reason="INTERNAL"):
    """The daemon has failed."""


class Unavailable(CallError, reason="UNAVAILABLE"):
    """No daemon has carried out the call, although it was repeated."""


class DataLoss(CallError, reason="DATA_LOSS"):
    """Stored data is damaged."""


class Unauthenticated(CallError, reason="UNAUTHENTICATED"):
    """The caller is unknown."""


class InvalidField(InvalidArgument, reason="INVALID_FIELD"):
    """A value is invalid; `field` has its path."""


class GlobalDriver(InvalidArgument, reason="GLOBAL_DRIVER"):
    """Only the managers can create this kind of network."""


class InvalidUnlockKey(InvalidArgument, reason="INVALID_UNLOCK_KEY"):
    """The unlock key is wrong."""


class OtherRoot(InvalidArgument, reason="OTHER_ROOT"):
    """The join token belongs to another root certificate."""


class InUse(FailedPrecondition, reason="IN_USE"):
    """Other objects use the object."""


class SubnetOverlaps(FailedPrecondition, reason="SUBNET_OVERLAPS"):
    """The subnet overlaps one that is in use."""


class AddressUnavailable(FailedPrecondition, reason="ADDRESS_UNAVAILABLE"):
    """The network cannot assign the requested address."""


class NoCluster(FailedPrecondition, reason="NO_CLUSTER"):
    """The node is in no cluster."""


class NeedsManager(FailedPrecondition, reason="NEEDS_MANAGER"):
    """The node is a worker, and only managers answer the call."""


class Locked(FailedPrecondition, reason="LOCKED"):
    """The manager waits for its unlock key."""


class NotLocked(FailedPrecondition, reason="NOT_LOCKED"):
    """The manager needs no unlock key."""


class AlreadyAMember(FailedPrecondition, reason="ALREADY_A_MEMBER"):
    """The node is in a cluster already."""


class FaultsNotAllowed(FailedPrecondition, reason="FAULTS_NOT_ALLOWED"):
    """The cluster does not allow faults."""


class FaultBreaksQuorum(FailedPrecondition, reason="FAULT_BREAKS_QUORUM"):
    """The fault would leave no majority of the managers, and `force` is not set."""


class FaultNotConfirmed(FailedPrecondition, reason="FAULT_NOT_CONFIRMED"):
    """A node has not put the fault in force."""


class PoolExhausted(ResourceExhausted, reason="POOL_EXHAUSTED"):
    """A pool has no free subnet, address or port."""


class VersionChanged(Aborted, reason="VERSION_CHANGED"):
    """The object has changed since the caller read it."""


class OutcomeUnknown(Unavailable, reason="OUTCOME_UNKNOWN"):
    """The change may have been made; repeat the call with `request_id`."""


class NoQuorum(Unavailable, reason="NO_QUORUM"):
    """Too few managers are reachable."""


class RevisionNotKept(OutOfRange, reason="REVISION_NOT_KEPT"):
    """The watch cannot continue, because the changes are too old; watch from revision 0."""


class RevisionInFuture(OutOfRange, reason="REVISION_IN_FUTURE"):
    """The revision is from another cluster, or from before a recovery; watch from revision 0."""


class InvalidToken(Unauthenticated, reason="INVALID_TOKEN"):
    """The join token is wrong."""


class NoCertificate(Unauthenticated, reason="NO_CERTIFICATE"):
    """The call needs a client certificate."""


class NotAllowed(PermissionDenied, reason="NOT_ALLOWED"):
    """The certificate's role does not allow the call."""


class CertificateRevoked(PermissionDenied, reason="CERTIFICATE_REVOKED"):
    """The certificate was revoked."""


class OpensAccess(FailedPrecondition, reason="OPENS_ACCESS"):
    """The change lacks a restriction; to lift it, list `open-access` in the metadata entry `weft-allow`."""


class OverwritesSecret(FailedPrecondition, reason="OVERWRITES_SECRET"):
    """The secret was updated by hand; to replace it, list `overwrite-secrets` in `weft-allow`."""


class ImageUnavailable(FailedPrecondition, reason="IMAGE_UNAVAILABLE"):
    """The image of a service cannot be read."""


class OtherCluster(PermissionDenied, reason="OTHER_CLUSTER"):
    """The certificate belongs to another cluster."""


class FormerRoot(PermissionDenied, reason="FORMER_ROOT"):
    """The certificate was issued by a root that has been rotated."""


class RequestIdReused(CallError, reason="REQUEST_ID_REUSED"):
    """Another request had this request ID."""


class OtherNode(CallError, reason="OTHER_NODE"):
    """Another node answers the call; `hint` names it."""


class AddressInUse(CallError, reason="ADDRESS_IN_USE"):
    """Another program listens on the cluster port."""


class NotAMember(CallError, reason="NOT_A_MEMBER"):
    """The caller's node was removed from the cluster."""


class NotAManager(CallError, reason="NOT_A_MANAGER"):
    """The caller's node was demoted."""


class MachineCopied(CallError, reason="MACHINE_COPIED"):
    """The caller has a copy of another machine's state directory."""
