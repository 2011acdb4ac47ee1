"""gRPC channels to one or more daemons, and the choice among them."""

import codecs
import threading
import time
from collections.abc import Callable, Sequence
from contextlib import ExitStack
from dataclasses import dataclass
from pathlib import Path
from typing import Any
from urllib.parse import quote

import grpc

from .endpoint import Endpoint, File
from .errors import CallError, SettingsError
from .ssh import Tunnel

CLUSTER_PORT = 2377
SERVER_NAME = "weft-manager"
#: Seconds after a failed renewal of a certificate, until the next attempt.
RENEWAL_PAUSE = 60
OPTIONS = (
    ("grpc.max_receive_message_length", 256 << 20),
    # Without pings, a watch would wait forever on a connection whose peer has vanished.
    ("grpc.keepalive_time_ms", 10_000),
    ("grpc.keepalive_timeout_ms", 5_000),
    ("grpc.http2.ping_timeout_ms", 5_000),
    ("grpc.http2.max_pings_without_data", 0),
    # By default, gRPC waits up to two minutes before it dials a restarted daemon.
    ("grpc.initial_reconnect_backoff_ms", 100),
    ("grpc.max_reconnect_backoff_ms", 1_000),
    # The command line ignores proxy variables too.
    ("grpc.enable_http_proxy", 0),
)

#: Calls that have the same effect on every manager. All others concern the node that receives them.
CLUSTER_WIDE = tuple(
    f"/weft.v1.{name}"
    for name in (
        "AlertService/",
        "AuditService/List",
        "BindingService/",
        "ClusterService/Inspect",
        "ClusterService/Update",
        "DeviceService/",
        "FaultService/",
        "FlowService/",
        "NetworkService/",
        "NodeService/",
        "PolicyService/",
        "ProblemService/",
        "RouteService/",
        "SecretService/",
        "ServiceService/",
        "StackService/",
        "TaskContainerService/",
        "TaskService/",
        "UserService/",
        "VolumeMoveService/",
        "WatchService/",
    )
)


class Channels:
    """Acts as one channel. Calls about the cluster go to the current host, and calls about a node to the first."""

    def __init__(self, endpoints: Sequence[Endpoint]) -> None:
        with ExitStack() as opened:
            self._channels = [_open(endpoint, opened) for endpoint in endpoints]
            self._opened = opened.pop_all()
        self.current = 0
        self.cluster = endpoints[0].cluster if endpoints else None
        self.is_closed = False
        self._endpoints = endpoints
        #: Variables that give the program weft the same credentials.
        self.variables: dict[str, str] = {}

    def __len__(self) -> int:
        return len(self._channels)

    def flags(self) -> list[str]:
        """Returns the flags that connect the program weft to the current host."""
        endpoint = self._endpoints[self.current]
        host = with_port(endpoint.host)
        values = {"host": host, "tls-ca": endpoint.ca, "tls-cert": endpoint.cert, "tls-key": endpoint.key}
        return [f"--{name}={value}" for name, value in values.items() if value]

    def skip(self, failed: int) -> None:
        """Makes the host after `failed` the current one, unless another thread has already moved on."""
        if self.current == failed:
            self.current = (failed + 1) % len(self)

    def close(self) -> None:
        self.is_closed = True
        self._opened.close()

    def unary_unary(self, method: str, *args: Any, **kwargs: Any) -> Any:
        return self._for(method).unary_unary(method, *args, **kwargs)

    def unary_stream(self, method: str, *args: Any, **kwargs: Any) -> Any:
        return self._for(method).unary_stream(method, *args, **kwargs)

    def stream_unary(self, method: str, *args: Any, **kwargs: Any) -> Any:
        return self._for(method).stream_unary(method, *args, **kwargs)

    def stream_stream(self, method: str, *args: Any, **kwargs: Any) -> Any:
        return self._for(method).stream_stream(method, *args, **kwargs)

    def _for(self, method: str) -> grpc.Channel:
        return self._channels[self.current if method.startswith(CLUSTER_WIDE) else 0]


@dataclass
class Certificate:
    """The result of a login, with its times in seconds since 1970."""

    credentials: grpc.ChannelCredentials
    renew_at: float
    end: float


class UserChannels(Channels):
    """Channels of a user with a key, who logs in again before the certificate ends."""

    def __init__(self, hosts: Sequence[str], log_in: Callable[[float], Certificate], retry_for: float, key: str) -> None:
        super().__init__([])
        self._endpoints = [Endpoint(host) for host in hosts]
        self.variables = {"WEFT_KEY": key}
        self._hosts = hosts
        self._log_in = log_in
        self._retry_for = retry_for
        self._renewal = threading.Lock()
        self._use(log_in(retry_for))

    def _use(self, certificate: Certificate) -> None:
        self._certificate = certificate
        # Former channels stay open for their streams.
        self._channels = [
            self._opened.enter_context(secure_channel(host, certificate.credentials)) for host in self._hosts
        ]

    def _for(self, method: str) -> grpc.Channel:
        with self._renewal:
            if not self.is_closed:
                self._renew_if_due()
        return super()._for(method)

    def _renew_if_due(self) -> None:
        if time.time() >= self._certificate.end:
            self._use(self._log_in(self._retry_for))
        elif time.time() >= self._certificate.renew_at:
            try:
                self._use(self._log_in(0))
            except CallError:
                self._certificate.renew_at = time.time() + RENEWAL_PAUSE


def with_port(host: str) -> str:
    """Adds the default port to `tcp://HOST`."""
    scheme, _, address = host.partition("://")
    has_port = ":" in address.rpartition("]")[2]
    return host if has_port or scheme != "tcp" else f"{host}:{CLUSTER_PORT}"


def secure_channel(host: str, credentials: grpc.ChannelCredentials) -> grpc.Channel:
    """Returns a channel to the manager at `tcp://HOST[:PORT]`."""
    target = "dns:///" + with_port(host).partition("://")[2]
    return grpc.secure_channel(target, credentials, (*OPTIONS, ("grpc.ssl_target_name_override", SERVER_NAME)))


def _open(endpoint: Endpoint, opened: ExitStack) -> grpc.Channel:
    scheme, _, address = endpoint.host.partition("://")
    if scheme == "tcp" and address:
        files = (_read("ca", endpoint.ca), _read("key", endpoint.key), _read("cert", endpoint.cert))
        return opened.enter_context(secure_channel(endpoint.host, grpc.ssl_channel_credentials(*files)))
    if scheme == "ssh":
        tunnel = Tunnel(address)
        opened.callback(tunnel.close)
        address = tunnel.path
    elif scheme != "unix" or not address:
        raise SettingsError(f"host {endpoint.host!r}: expected unix:///PATH, tcp://HOST:PORT or ssh://USER@HOST")
    options = (*OPTIONS, ("grpc.default_authority", "localhost"))
    return opened.enter_context(grpc.insecure_channel(f"unix:{quote(address)}", options))


def _read(name: str, path: File | None) -> bytes:
    hint = "create the files on a manager: weft cluster client-cert NAME"
    if path is None:
        raise SettingsError(f"{name} is required with tcp://", hint)
    try:
        data = Path(path).read_bytes()
        text = data.decode("utf-16" if data.startswith((codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE)) else "utf-8-sig")
    except (OSError, UnicodeError) as error:
        raise SettingsError(f"{name} {path}: {error}", hint) from error
    if "-----BEGIN" not in text:
        raise SettingsError(f"{name} {path}: is not a PEM file", hint)
    return "".join(f"{line}\n" for line in text.splitlines()).encode()
