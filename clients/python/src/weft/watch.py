"""A watch that continues after its connection or its manager is lost."""

import math
import time
from collections.abc import Generator, Iterator

from . import errors
from .calls import Retries, is_broken, is_transient
from .channels import Channels
from .v1.api_pb2 import WATCH_KIND_BOOKMARK, WatchRequest, WatchResponse
from .v1.api_pb2_grpc import WatchServiceStub


class Position:
    """The events that the caller has got, so that it gets none twice."""

    def __init__(self, revision: int) -> None:
        self.revision = revision
        self.received = 0
        # A change may have several events, of which only the last has the new revision. A watch that is resumed
        # between them sends the first ones again.
        self._at_revision: set[bytes] = set()

    def new_events(self, stream: Iterator[WatchResponse]) -> Iterator[WatchResponse]:
        if self.revision == 0:
            # An interrupted listing starts again, and the next one may lack objects of this one.
            listing = []
            for event in stream:
                self.received += 1
                listing.append(event)
                if event.kind == WATCH_KIND_BOOKMARK:
                    self.revision = event.revision
                    yield from listing
                    break
        repeated = set(self._at_revision)
        for event in stream:
            self.received += 1
            if event.revision > self.revision:
                self.revision, self._at_revision = event.revision, set()
            if (
                event.kind != WATCH_KIND_BOOKMARK
                and (key := event.SerializeToString(deterministic=True)) not in repeated
            ):
                self._at_revision.add(key)
                yield event


def resumed(
    stub: WatchServiceStub, channels: Channels, request: WatchRequest, retry_for: float, timeout: float | None
) -> Generator[WatchResponse, None, None]:
    deadline = None if timeout is None else time.monotonic() + timeout
    position = Position(request.from_revision)
    retries = Retries(retry_for, len(channels))
    while True:
        host, request.from_revision, received = channels.current, position.revision, position.received
        stream = stub.Watch(request, timeout=deadline and deadline - time.monotonic())
        try:
            yield from position.new_events(stream)
            raise errors.Unavailable("the daemon has ended the watch")
        except errors.CallError as error:
            # A watch that has worked once is never given up.
            if position.received > received:
                retries = Retries(math.inf, len(channels))
            has_broken = position.received > received and is_broken(error)
            if channels.is_closed or not (has_broken or is_transient(error, len(channels))):
                raise
            channels.skip(host)
            if not retries.pause(deadline) or channels.is_closed:
                raise
        finally:
            stream.cancel()
