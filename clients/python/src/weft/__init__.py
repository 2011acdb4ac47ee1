"""Client of Weft's gRPC API, with labs and faults for tests.

Reading order: `client` is the interface, `calls` and `watch` repeat and resume, `channels` and `endpoint` connect,
`errors` has the exceptions, and `lab` and `faults` serve tests. `v1` is generated.
"""

from . import errors
from .client import Client, connect
from .errors import Error
from .lab import Lab

__all__ = ["Client", "Error", "Lab", "connect", "errors"]
