"""Interceptor of all calls: request IDs, repetition, and exceptions by reason."""

import copy
import time
import uuid
from collections.abc import Callable
from typing import Any

import grpc

from . import errors
from .channels import CLUSTER_WIDE, Channels

FIRST_PAUSE = 0.05
MAX_PAUSE = 1.0
# The schema of this package: an update keeps the fields of later releases.
SCHEMA_LEVEL = 5
#: After one of these calls, the host is in another cluster or in none.
MEMBERSHIP = tuple(f"/weft.v1.ClusterService/{name}" for name in ("Init", "Join", "Leave", "Restore"))


class Details(grpc.ClientCallDetails):
    """Details of a call, with the time that is left and the target node."""

    def __init__(
        self, given: grpc.ClientCallDetails, timeout: float | None, node: str | None, cluster: str | None = None
    ) -> None:
        self.method, self.timeout = given.method, timeout
        target = (("weft-node", node), ("weft-cluster", cluster))
        self.metadata = (*(given.metadata or ()), *((key, value) for key, value in target if value))
        # gRPC takes the attributes that are missing here from `given`.


class Stream:
    """Responses of a call. Errors are converted; all else, such as `cancel`, is that of gRPC's call."""

    def __init__(self, call: Any) -> None:
        self._call = call

    def __iter__(self) -> "Stream":
        return self

    def __next__(self) -> Any:
        try:
            return next(self._call)
        except grpc.RpcError as failure:
            raise errors.from_rpc(failure) from None

    def __getattr__(self, name: str) -> Any:
        return getattr(self._call, name)


class Calls(
    grpc.UnaryUnaryClientInterceptor,
    grpc.UnaryStreamClientInterceptor,
    grpc.StreamUnaryClientInterceptor,
    grpc.StreamStreamClientInterceptor,
):
    def __init__(self, channels: Channels, retry_for: float, node: str | None) -> None:
        self._channels, self._retry_for, self._node = channels, retry_for, node

    def intercept_unary_unary(self, send: Callable[..., Any], details: grpc.ClientCallDetails, request: Any) -> Any:
        if getattr(request, "request_id", None) == "":
            # The caller may use its message for another call.
            request = copy.copy(request)
            request.request_id = uuid.uuid4().hex
        if getattr(request, "schema_level", None) == 0:
            request = copy.copy(request)
            request.schema_level = SCHEMA_LEVEL
        deadline = None if details.timeout is None else time.monotonic() + details.timeout
        moves = details.method.startswith(CLUSTER_WIDE)
        retries = Retries(self._retry_for, len(self._channels) if moves else 1)
        unknown: errors.CallError | None = None
        while True:
            host = self._channels.current
            outcome = send(self._details(details, deadline and deadline - time.monotonic()), request)
            if not isinstance(failure := outcome.exception(), grpc.RpcError):
                self._follow_membership(details)
                return outcome
            error = errors.from_rpc(failure, getattr(request, "request_id", ""))
            if isinstance(error, errors.OutcomeUnknown):
                unknown = error
            if moves and is_transient(error, len(self._channels)):
                self._channels.skip(host)
            elif not isinstance(error, errors.Unavailable):
                raise error
            if not retries.pause(deadline):
                # A later refusal does not undo an attempt that may have succeeded.
                raise unknown or error

    def intercept_unary_stream(self, send: Callable[..., Any], details: grpc.ClientCallDetails, request: Any) -> Any:
        return Stream(send(self._details(details, details.timeout), request))

    def intercept_stream_stream(self, send: Callable[..., Any], details: grpc.ClientCallDetails, requests: Any) -> Any:
        return self.intercept_unary_stream(send, details, requests)

    def intercept_stream_unary(self, send: Callable[..., Any], details: grpc.ClientCallDetails, requests: Any) -> Any:
        outcome = send(self._details(details, details.timeout), requests)
        if isinstance(failure := outcome.exception(), grpc.RpcError):
            raise errors.from_rpc(failure)
        self._follow_membership(details)
        return outcome

    def _details(self, given: grpc.ClientCallDetails, timeout: float | None) -> Details:
        return Details(given, timeout, self._node, self._channels.cluster)

    def _follow_membership(self, done: grpc.ClientCallDetails) -> None:
        if done.method in MEMBERSHIP:
            self._channels.cluster = None


def is_transient(error: errors.CallError, hosts: int) -> bool:
    """Returns whether a call about the cluster may succeed later, or on another of the hosts."""
    of_this_host = isinstance(error, errors.NeedsManager | errors.Locked | errors.NoCluster)
    return isinstance(error, errors.Unavailable) or (hosts > 1 and of_this_host)


def is_broken(error: errors.CallError) -> bool:
    """Returns whether gRPC may mean a broken connection by this error of a stream."""
    return isinstance(error, errors.Cancelled | errors.Unknown | errors.Internal)


class Retries:
    """Pauses between attempts. They go on for `seconds` after the first failure, and until each host had one."""

    def __init__(self, seconds: float, hosts: int) -> None:
        self._seconds, self._untried = seconds, hosts
        self._end: float | None = None
        self._pause = FIRST_PAUSE

    def pause(self, deadline: float | None) -> bool:
        """Waits after a failed attempt, and returns whether to make another."""
        now = time.monotonic()
        self._end = self._end or now + self._seconds
        self._untried -= 1
        if self._untried > 0:
            return deadline is None or now < deadline
        if now + self._pause >= min(self._end, deadline or self._end):
            return False
        time.sleep(self._pause)
        self._pause = min(2 * self._pause, MAX_PAUSE)
        return True
