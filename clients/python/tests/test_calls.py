"""Repetition of calls, resumption of watches and exceptions, against a scripted daemon."""

import itertools
import threading
from collections.abc import Callable, Iterator
from typing import Any
from unittest.mock import Mock

import grpc
import pytest
from google.protobuf.any_pb2 import Any as Packed
from google.rpc import error_details_pb2, status_pb2  # type: ignore[import-untyped]

import weft
from weft import errors, faults
from weft.v1 import api_pb2, api_pb2_grpc, fault_pb2, fault_pb2_grpc, types_pb2

Serve = Callable[..., str]
Code = grpc.StatusCode
Refusal = tuple[grpc.StatusCode, str]
LOST, UNKNOWN, NO_QUORUM = ((Code.UNAVAILABLE, reason) for reason in ("UNAVAILABLE", "OUTCOME_UNKNOWN", "NO_QUORUM"))


def refuse(context: grpc.ServicerContext, refusal: Refusal) -> None:
    detail = Packed()
    detail.Pack(error_details_pb2.ErrorInfo(reason=refusal[1], domain="weft"))
    status = status_pb2.Status(code=refusal[0].value[0], details=[detail])
    context.set_trailing_metadata((("grpc-status-details-bin", status.SerializeToString()),))
    context.abort(refusal[0], "refused")


class Script:
    """A method that refuses its first calls, and keeps all requests."""

    def __init__(self, answer: Any, *refusals: Refusal, forever: bool = False) -> None:
        self.answer, self.requests = answer, list[Any]()
        self.refusals = itertools.chain(refusals, itertools.cycle(refusals[-1:] if forever else ()))

    def __call__(self, request: Any, context: grpc.ServicerContext) -> Any:
        self.requests.append(request)
        if refusal := next(self.refusals, None):
            refuse(context, refusal)
        return self.answer


def services(remove: Script) -> tuple[Any, Mock]:
    return api_pb2_grpc.add_ServiceServiceServicer_to_server, Mock(Remove=remove)


REMOVE, REMOVED = api_pb2.RemoveServiceRequest(service="web"), api_pb2.RemoveServiceResponse()


def test_each_call_is_repeated_with_a_request_id_of_its_own(serve: Serve) -> None:
    remove = Script(REMOVED, UNKNOWN, LOST)
    with weft.connect(serve(services(remove))) as client:
        client.services.Remove(REMOVE)
        client.services.Remove(REMOVE)
        client.services.Remove(api_pb2.RemoveServiceRequest(request_id="chosen-by-the-caller"))
    first, second, third, other, given = (request.request_id for request in remove.requests)
    assert first == second == third != other
    assert len(first) == 32
    assert given == "chosen-by-the-caller"


def test_unknown_outcome_is_not_hidden_by_later_failures(serve: Serve) -> None:
    remove = Script(REMOVED, UNKNOWN, NO_QUORUM, forever=True)
    with weft.connect(serve(services(remove)), retry_for=1) as client, pytest.raises(errors.OutcomeUnknown) as raised:
        client.services.Remove(REMOVE)
    assert len(remove.requests) > 1
    assert raised.value.request_id == remove.requests[0].request_id


def test_timeout_covers_all_attempts(serve: Serve) -> None:
    remove = Script(REMOVED, LOST, forever=True)
    client = weft.connect(serve(services(remove)), retry_for=1e9)
    with client, pytest.raises((errors.Unavailable, errors.DeadlineExceeded)):
        client.services.Remove(REMOVE, timeout=0.3)


def test_refusals_are_not_repeated_and_new_reasons_fall_back_to_their_code(serve: Serve) -> None:
    remove = Script(REMOVED, (Code.FAILED_PRECONDITION, "IN_USE"), (Code.ABORTED, "OF_A_LATER_RELEASE"))
    with weft.connect(serve(services(remove))) as client:
        with pytest.raises(errors.InUse):
            client.services.Remove(REMOVE)
        with pytest.raises(errors.Aborted) as raised:
            client.services.Remove(REMOVE)
    assert raised.value.reason == "OF_A_LATER_RELEASE"
    assert len(remove.requests) == 2


def test_only_calls_about_the_cluster_move_to_another_host(serve: Serve) -> None:
    remove, leave = Script(REMOVED), Script(api_pb2.LeaveResponse())
    worker = serve(services(Script(REMOVED, (Code.FAILED_PRECONDITION, "NEEDS_MANAGER"), forever=True)))
    manager = serve(services(remove), (api_pb2_grpc.add_ClusterServiceServicer_to_server, Mock(Leave=leave)))
    with weft.connect(f"{manager}.missing", worker, manager, retry_for=0) as client:
        client.services.Remove(REMOVE)
        with pytest.raises(errors.Unavailable):
            client.cluster.Leave(api_pb2.LeaveRequest())
    assert (len(remove.requests), len(leave.requests)) == (1, 0)


def watches(serve: Serve, *calls: list[tuple[int, str] | Refusal]) -> tuple[weft.Client, list[int]]:
    """Serves one list for each call: revisions with the ID of a task or "" for a bookmark, and refusals."""
    asked: list[int] = []

    def watch(request: api_pb2.WatchRequest, context: grpc.ServicerContext) -> Iterator[api_pb2.WatchResponse]:
        asked.append(request.from_revision)
        for revision, task in calls[len(asked) - 1]:
            if isinstance(revision, Code):
                refuse(context, (revision, task))
            else:
                kind = api_pb2.WATCH_KIND_UPDATED if task else api_pb2.WATCH_KIND_BOOKMARK
                yield api_pb2.WatchResponse(revision=revision, kind=kind, task=types_pb2.Task(id=task))

    host = serve((api_pb2_grpc.add_WatchServiceServicer_to_server, Mock(Watch=watch)))
    return weft.connect(host, retry_for=0), asked


def test_watch_yields_each_event_once_wherever_it_breaks(serve: Serve) -> None:
    client, asked = watches(
        serve,
        [(0, "removed-meanwhile"), LOST],
        [(0, "a"), (5, ""), (6, "b"), (8, "c"), LOST],
        [NO_QUORUM],
        [(8, "c"), (8, "d"), (Code.INTERNAL, "INTERNAL")],
        [(8, "c"), (8, "d"), (9, "e"), (12, "")],
        [(Code.OUT_OF_RANGE, "REVISION_NOT_KEPT")],
    )
    seen: list[str] = []
    with client, pytest.raises(errors.RevisionNotKept):
        seen.extend(event.task.id for event in client.watch("task", timeout=60))
    assert seen == ["a", "", "b", "c", "d", "e"]
    assert asked == [0, 0, 8, 8, 8, 12]


def test_watch_without_a_daemon_fails(serve: Serve) -> None:
    with weft.connect(f"{serve()}.missing", retry_for=0.2) as client, pytest.raises(errors.Unavailable):
        next(client.watch())


def test_fault_that_a_node_has_not_confirmed_warns(serve: Serve) -> None:
    add = Script(fault_pb2.AddFaultResponse(fault=fault_pb2.Fault(id="f1"), warnings=["n2 has not confirmed"]))
    remove = Script(fault_pb2.RemoveFaultResponse())
    host = serve((fault_pb2_grpc.add_FaultServiceServicer_to_server, Mock(Add=add, Remove=remove)))
    with weft.connect(host) as client, pytest.warns(UserWarning, match="n2"), client.fault("web", "db", loss=100):
        pass


def test_fault_is_renewed_and_its_early_end_is_reported(serve: Serve, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(faults, "LEASE", 0.5)
    renewed = threading.Event()

    def renew(request: fault_pb2.RenewFaultRequest, _: grpc.ServicerContext) -> fault_pb2.RenewFaultResponse:
        if request.fault == "f1":
            renewed.set()
        return fault_pb2.RenewFaultResponse()

    add = Script(fault_pb2.AddFaultResponse(fault=fault_pb2.Fault(id="f1")))
    remove = Script(None, (Code.NOT_FOUND, "NOT_FOUND"), forever=True)
    host = serve((fault_pb2_grpc.add_FaultServiceServicer_to_server, Mock(Add=add, Renew=renew, Remove=remove)))
    with weft.connect(host) as client:
        with pytest.raises(errors.FaultEnded), client.fault("web", "db", delay=0.05):
            assert renewed.wait(60)
        with pytest.raises(KeyError), client.fault("web", "db", partition=True):
            raise KeyError
    assert add.requests[0].spec.delay.ToMilliseconds() == 50
    assert [request.fault for request in remove.requests] == ["f1", "f1"]
