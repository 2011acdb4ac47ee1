"""The client: generated stubs on a channel that repeats calls and raises exceptions by reason."""

import os
import re
import subprocess
import threading
import time
import uuid
import warnings
from collections.abc import Generator, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager
from dataclasses import replace
from datetime import timedelta
from typing import cast, final

import grpc

from . import deploy, errors, faults, forward, watch
from .calls import Calls
from .channels import Channels, UserChannels
from .endpoint import Endpoint, File, find
from .login import UserKey
from .v1 import (
    api_pb2,
    api_pb2_grpc,
    binding_pb2_grpc,
    container_pb2_grpc,
    device_pb2_grpc,
    fault_pb2,
    fault_pb2_grpc,
    flow_pb2,
    flow_pb2_grpc,
    image_pb2_grpc,
    plugin_pb2_grpc,
    policy_pb2_grpc,
    port_forward_pb2_grpc,
    problem_pb2_grpc,
    route_pb2_grpc,
    secret_pb2_grpc,
    service_image_pb2_grpc,
    stack_pb2,
    stack_pb2_grpc,
    team_pb2_grpc,
    trace_pb2_grpc,
    types_pb2,
    volume_backup_pb2_grpc,
    volume_move_pb2_grpc,
)

#: Bytes of input in one message.
CHUNK = 64 << 10
#: Seconds between two looks at a port or a log.
POLL = 0.2


def connect(
    *hosts: str,
    context: str | None = None,
    ca: File | None = None,
    cert: File | None = None,
    key: File | None = None,
    user_key: str | None = None,
    retry_for: float = 10.0,
) -> "Client":
    """Returns a client, which dials on first use.

    Each of `hosts` is `unix:///PATH`, `tcp://HOST:PORT` or `ssh://USER@HOST`; calls about the cluster move on to the
    next when one fails. Without hosts, the daemon is that of `context`, or else the one that the command line would
    use. `tcp://` needs the files `ca`, `cert` and `key`. A call is repeated for `retry_for` seconds while no daemon
    carries it out.

    A `user_key` replaces the files, and names the managers. It defaults to WEFT_KEY, unless a context, a file, or a
    host of another kind than `tcp://` is named. With a key, this function logs in at once.
    """
    if hosts and context:
        raise errors.SettingsError("hosts and a context exclude each other")
    has_credentials = any((context, ca, cert, key))
    if user_key is not None and has_credentials:
        raise errors.SettingsError("a user key excludes a context and certificate files")
    if not has_credentials and (user := _find_user(user_key, hosts)):
        return Client(UserChannels(user.hosts, user.log_in, retry_for, user.text), retry_for)
    endpoints = [Endpoint(host) for host in hosts] or [find(context)]
    endpoints = [replace(it, ca=ca or it.ca, cert=cert or it.cert, key=key or it.key) for it in endpoints]
    return Client(Channels(endpoints), retry_for)


def _find_user(given: str | None, hosts: Sequence[str]) -> UserKey | None:
    if given is not None:
        return UserKey.parse(given, hosts)
    has_arguments = bool(hosts)
    if not hosts and (named := os.environ.get("WEFT_HOST")):
        hosts = [named]
    applies = all(host.startswith("tcp://") for host in hosts) if hosts else not os.environ.get("WEFT_CONTEXT")
    text = os.environ.get("WEFT_KEY")
    if text == "" and applies:
        warnings.warn("WEFT_KEY is empty, so the client uses other credentials", stacklevel=3)
    if text and not applies and not has_arguments:
        variable = "WEFT_HOST" if hosts else "WEFT_CONTEXT"
        warnings.warn(f"WEFT_KEY is ignored, because {variable} is set", stacklevel=3)
    return UserKey.parse(text, hosts) if text and applies else None


@final
class Client:
    """Stubs of the API's services. Threads may share a client."""

    def __init__(self, channels: Channels, retry_for: float, node: str | None = None) -> None:
        self._channels, self._retry_for = channels, retry_for
        channel = grpc.intercept_channel(cast(grpc.Channel, channels), Calls(channels, retry_for, node))
        #: For stubs that have no attribute here.
        self.channel = channel
        self.cluster = api_pb2_grpc.ClusterServiceStub(channel)
        self.nodes = api_pb2_grpc.NodeServiceStub(channel)
        self.networks = api_pb2_grpc.NetworkServiceStub(channel)
        self.services = api_pb2_grpc.ServiceServiceStub(channel)
        self.service_images = service_image_pb2_grpc.ServiceImageServiceStub(channel)
        self.tasks = api_pb2_grpc.TaskServiceStub(channel)
        self.task_containers = api_pb2_grpc.TaskContainerServiceStub(channel)
        self.stacks = stack_pb2_grpc.StackServiceStub(channel)
        self.secrets = secret_pb2_grpc.SecretServiceStub(channel)
        self.policies = policy_pb2_grpc.PolicyServiceStub(channel)
        self.devices = device_pb2_grpc.DeviceServiceStub(channel)
        self.routes = route_pb2_grpc.RouteServiceStub(channel)
        self.bindings = binding_pb2_grpc.BindingServiceStub(channel)
        self.volume_moves = volume_move_pb2_grpc.VolumeMoveServiceStub(channel)
        self.faults = fault_pb2_grpc.FaultServiceStub(channel)
        self.containers = api_pb2_grpc.ContainerServiceStub(channel)
        self.runtime = container_pb2_grpc.RuntimeServiceStub(channel)
        self.layers = image_pb2_grpc.ContainerLayerServiceStub(channel)
        self.local_networks = api_pb2_grpc.LocalNetworkServiceStub(channel)
        self.attachments = api_pb2_grpc.AttachmentServiceStub(channel)
        self.images = image_pb2_grpc.ImageServiceStub(channel)
        self.volumes = image_pb2_grpc.VolumeServiceStub(channel)
        self.volume_backups = volume_backup_pb2_grpc.VolumeBackupServiceStub(channel)
        self.plugins = plugin_pb2_grpc.PluginServiceStub(channel)
        self.events = container_pb2_grpc.EventServiceStub(channel)
        self.traces = trace_pb2_grpc.TraceServiceStub(channel)
        self.users = team_pb2_grpc.UserServiceStub(channel)
        self.alerts = team_pb2_grpc.AlertServiceStub(channel)
        self.audit = team_pb2_grpc.AuditServiceStub(channel)
        self.problems = problem_pb2_grpc.ProblemServiceStub(channel)
        self.watches = api_pb2_grpc.WatchServiceStub(channel)
        self.flow_records = flow_pb2_grpc.FlowServiceStub(channel)
        self.traffic = flow_pb2_grpc.TrafficServiceStub(channel)
        self.local_faults = fault_pb2_grpc.LocalFaultServiceStub(channel)
        self.port_forwards = port_forward_pb2_grpc.PortForwardServiceStub(channel)

    def __enter__(self) -> "Client":
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def close(self) -> None:
        """Closes the connections, also for the clients of `on_node`, and ends their streams."""
        self._channels.close()

    def on_node(self, node: str) -> "Client":
        """Returns a client for the containers, images and volumes of another node, like `weft --node`."""
        return Client(self._channels, self._retry_for, node)

    def deploy(
        self,
        file: File,
        *more_files: File,
        name: str | None = None,
        stack: bool = False,
        env: Mapping[str, str] | None = None,
        prune: bool = False,
        with_registry_auth: bool = False,
        wait: bool = True,
        timeout: float | None = None,
    ) -> stack_pb2.DeployStackResponse:
        """Deploys files like `weft compose up --no-build`, or with `stack` like `weft stack deploy`.

        `env` adds variables for the files, and `prune` removes what they no longer have. With `wait`, a deployment that
        does not succeed raises `DeploymentFailed`. It needs the program weft, in PATH or WEFT_PROGRAM.
        """
        deadline = None if timeout is None else time.monotonic() + timeout
        args = deploy.arguments([file, *more_files], name, stack, prune, with_registry_auth)
        # This moves on to a host that answers, which the program then gets.
        self.services.List(api_pb2.ListServicesRequest(page_size=1), timeout=timeout)
        request = deploy.convert(self._channels, args, env or {}, deadline)
        answer, call = self.stacks.Deploy.with_call(request, timeout=deploy.left(deadline))
        for notice in deploy.notices(answer, call):
            warnings.warn(notice, stacklevel=2)
        if wait:
            self.wait(answer, timeout=deploy.left(deadline))
        return answer

    def wait(self, deployed: stack_pb2.DeployStackResponse, *, timeout: float | None = None) -> None:
        """Waits until a deployment has succeeded or reached its `pause_after`, or raises `DeploymentFailed`."""
        deadline = None if timeout is None else time.monotonic() + timeout
        answer = deploy.verdict(self.stacks, self._channels, deployed.wait, self._retry_for, deadline)
        for warning in answer.warnings:
            warnings.warn(warning, stacklevel=2)
        if answer.failures:
            reasons = "\n".join(f"{failure.subject}: {failure.reason}" for failure in answer.failures)
            error = errors.DeploymentFailed(reasons, answer.failures[0].hint)
            error.failures = answer.failures
            raise error

    def watch(
        self, *objects: str, service: str = "", from_revision: int = 0, timeout: float | None = None
    ) -> Generator[api_pb2.WatchResponse, None, None]:
        """Yields all objects, one BOOKMARK, and then each change once; with `from_revision`, only later changes.

        `objects` selects kinds, such as "task", and `service` one service and its tasks. The watch outlasts lost
        connections and managers. It raises `RevisionNotKept` if it has missed changes, and `DeadlineExceeded` after
        `timeout` seconds.
        """
        # Bookmarks keep the revision of a quiet watch within the history that managers keep.
        request = api_pb2.WatchRequest(
            from_revision=from_revision,
            objects=objects,
            service=service,
            skip_other_services=bool(service),
            bookmarks=True,
        )
        return watch.resumed(self.watches, self._channels, request, self._retry_for, timeout)

    def exec(
        self, task: str, *args: str, input: str = "", check: bool = True, timeout: float | None = None
    ) -> subprocess.CompletedProcess[str]:
        """Runs a command in a task, such as "web.1". With `check`, an exit code other than 0 raises `CommandFailed`."""
        start = api_pb2.ExecRequest.Start(container=task, args=args, stdin=bool(input), request_id=uuid.uuid4().hex)
        data, ended = input.encode(), threading.Event()

        def requests() -> Iterator[api_pb2.ExecRequest]:
            yield api_pb2.ExecRequest(start=start)
            for at in range(0, len(data), CHUNK):
                yield api_pb2.ExecRequest(stdin=data[at : at + CHUNK])
            yield api_pb2.ExecRequest(stdin_closed=True)
            ended.wait()

        try:
            answers = list(self.task_containers.Exec(requests(), timeout=timeout))
        finally:
            ended.set()
        if not answers or not answers[-1].HasField("exit_code"):
            raise errors.Unavailable(f"{task}: the command's output has ended without an exit code")
        stdout = b"".join(answer.stdout for answer in answers).decode(errors="replace")
        stderr = b"".join(answer.stderr for answer in answers).decode(errors="replace")
        done = subprocess.CompletedProcess(args, answers[-1].exit_code, stdout, stderr)
        return errors.checked(done) if check else done

    def flows(self, stack: str = "", *, denied: bool = False) -> list[flow_pb2.Flow]:
        """Returns the flows of a stack or service, like `weft flows`. It warns if they are incomplete."""
        request = flow_pb2.ListFlowsRequest(stack=stack, denied=denied)
        answer = self.flow_records.List(request)
        for notice in answer.notices:
            warnings.warn(notice, stacklevel=2)
        return list(answer.flows)

    def forward(self, target: str, port: int) -> AbstractContextManager[tuple[str, int]]:
        """Returns an address of this machine that leads to a TCP port of a service or task, inside a `with` block."""
        return forward.listening(lambda: self._locate(target), port)

    def logs(self, target: str, *, tail: int | None = None, timeout: float | None = None) -> str:
        """Returns the output of a service or task."""
        answers = self.services.Logs(api_pb2.ServiceLogsRequest(target=target, tail=tail), timeout=timeout)
        return b"".join(answer.record.data for answer in answers).decode(errors="replace")

    def wait_for_port(self, target: str, port: int, *, timeout: float = 60) -> None:
        """Waits until a service or task accepts TCP connections, or raises `DeadlineExceeded`."""
        deadline = time.monotonic() + timeout
        while True:
            try:
                return forward.probe(lambda: self._locate(target), port, timeout)
            except (errors.FailedPrecondition, errors.Unavailable) as error:
                if time.monotonic() > deadline:
                    raise errors.DeadlineExceeded(f"after {timeout} s: {error}") from None
            time.sleep(POLL)

    def wait_for_log(self, target: str, pattern: str, *, timeout: float = 60) -> re.Match[str]:
        """Waits until the output of a service or task matches a regular expression, or raises `DeadlineExceeded`."""
        deadline = time.monotonic() + timeout
        while not (found := re.search(pattern, text := self.logs(target, timeout=timeout), re.MULTILINE)):
            if time.monotonic() > deadline:
                raise errors.DeadlineExceeded(f"{target} has not printed {pattern!r}; its log ends:\n{text[-1000:]}")
            time.sleep(POLL)
        return found

    def _locate(self, target: str) -> tuple[port_forward_pb2_grpc.PortForwardServiceStub, str]:
        service = target.partition(".")[0]
        tasks = self.tasks.List(api_pb2.ListTasksRequest(service=service)).tasks
        for task in sorted(tasks, key=lambda it: (it.desired_state != types_pb2.DESIRED_STATE_RUNNING, it.slot)):
            if task.status.state == types_pb2.TASK_STATE_RUNNING and target in (service, task.name):
                return self.on_node(task.node_id).port_forwards, task.id
        raise errors.FailedPrecondition(f"{target} has no running task")

    def fault(
        self,
        source: str,
        target: str,
        *,
        partition: bool = False,
        reject: bool = False,
        delay: float | timedelta = 0,
        jitter: float | timedelta = 0,
        loss: float = 0,
        rate: float = 0,
        both: bool | None = None,
        ports: Sequence[int | str] = (),
        force: bool = False,
    ) -> AbstractContextManager[fault_pb2.Fault]:
        """Returns a fault that is in force inside a `with` block.

        `source` and `target` are those of `weft fault add`: "web", "web.1" or "node=n2,n3". Times are in seconds,
        `loss` in percent and `rate` in bits per second. By default, only a partition goes `both` ways.
        """
        for name, value in {"delay": delay, "jitter": jitter, "loss": loss, "rate": rate}.items():
            if isinstance(value, str):
                raise TypeError(f"{name} must be a number without a unit, not {value!r}")
        is_both = partition or reject if both is None else both
        spec = fault_pb2.FaultSpec(
            sources=[source],
            targets=[target],
            direction=fault_pb2.FAULT_DIRECTION_BOTH if is_both else fault_pb2.FAULT_DIRECTION_ONE_WAY,
            ports=[ports] if isinstance(ports, str) else [str(port) for port in ports],
            partition=partition or reject,
            reject=reject,
            delay=faults.duration(delay) if delay else None,
            jitter=faults.duration(jitter) if jitter else None,
            loss_percent=loss,
            rate_bits_per_second=round(rate),
        )
        return faults.held(self.faults, spec, force)
