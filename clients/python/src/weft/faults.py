"""Faults that last as long as a `with` block."""

import contextlib
import threading
import warnings
from collections.abc import Iterator
from datetime import timedelta

from google.protobuf.duration_pb2 import Duration

from . import errors
from .v1 import fault_pb2, fault_pb2_grpc

#: Seconds after which the fault of a killed process ends.
LEASE = 20.0
RENEWALS_PER_LEASE = 5


def duration(time: float | timedelta) -> Duration:
    message = Duration()
    message.FromTimedelta(time if isinstance(time, timedelta) else timedelta(seconds=time))
    return message


@contextlib.contextmanager
def held(stub: fault_pb2_grpc.FaultServiceStub, spec: fault_pb2.FaultSpec, force: bool) -> Iterator[fault_pb2.Fault]:
    added = stub.Add(fault_pb2.AddFaultRequest(spec=spec, duration=duration(LEASE), force=force))
    fault, ended = added.fault, threading.Event()

    def renew() -> None:
        while not ended.wait(LEASE / RENEWALS_PER_LEASE):
            # The removal finds out whether the fault has lasted.
            with contextlib.suppress(errors.CallError):
                stub.Renew(fault_pb2.RenewFaultRequest(fault=fault.id, duration=duration(LEASE)), timeout=LEASE / 2)

    def remove() -> None:
        ended.set()
        renewal.join()
        for warning in stub.Remove(fault_pb2.RemoveFaultRequest(fault=fault.id)).warnings:
            warnings.warn(warning, stacklevel=4)

    renewal = threading.Thread(target=renew, name=f"weft fault {fault.id}", daemon=True)
    renewal.start()
    try:
        for warning in added.warnings:
            warnings.warn(warning, stacklevel=3)
        yield fault
    except BaseException:
        # The block's own exception matters more, and the fault ends by itself.
        with contextlib.suppress(errors.CallError):
            remove()
        raise
    try:
        remove()
    except errors.NotFound as error:
        raise errors.FaultEnded(f"fault {fault.id} has ended before its block") from error
