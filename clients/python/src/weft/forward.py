"""A port of this machine whose connections lead to a task."""

import socket
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress

from . import errors
from .v1.port_forward_pb2 import ForwardRequest
from .v1.port_forward_pb2_grpc import PortForwardServiceStub

#: Returns the stub for the node of a running task, and the task's ID.
Locate = Callable[[], tuple[PortForwardServiceStub, str]]


def carry(connection: socket.socket, locate: Locate, port: int) -> None:
    ended = threading.Event()

    def requests(task: str) -> Iterator[ForwardRequest]:
        yield ForwardRequest(container=task, port=port)
        with suppress(OSError):
            while data := connection.recv(32 << 10):
                yield ForwardRequest(data=data)
            yield ForwardRequest(end=True)
            ended.wait()

    with connection:
        with suppress(errors.CallError, OSError):
            stub, task = locate()
            for answer in stub.Forward(requests(task)):
                connection.sendall(answer.data)
                if answer.end:
                    connection.shutdown(socket.SHUT_WR)
        ended.set()
        with suppress(OSError):
            connection.shutdown(socket.SHUT_RDWR)


@contextmanager
def listening(locate: Locate, port: int) -> Iterator[tuple[str, int]]:
    def accept() -> None:
        with suppress(OSError):
            while True:
                connection, _ = listener.accept()
                connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
                threading.Thread(target=carry, args=(connection, locate, port), daemon=True).start()

    locate()
    with socket.create_server(("127.0.0.1", 0)) as listener:
        threading.Thread(target=accept, daemon=True).start()
        try:
            yield listener.getsockname()
        finally:
            # Closing alone would not end `accept`.
            with suppress(OSError):
                listener.shutdown(socket.SHUT_RDWR)


def probe(locate: Locate, port: int, timeout: float) -> None:
    """Raises the daemon's error unless the port accepts a connection."""
    stub, task = locate()
    # Without an end of the data, the daemon resets the connection that it has opened.
    with suppress(errors.Aborted):
        list(stub.Forward(iter([ForwardRequest(container=task, port=port)]), timeout=timeout))
