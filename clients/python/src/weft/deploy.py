"""Deploys a file: the program weft converts it, and the managers judge the result."""

import math
import os
import subprocess
import time
import warnings
from collections.abc import Iterator, Mapping, Sequence

import grpc
from google.protobuf import json_format

from . import errors
from .calls import Retries, is_broken, is_transient
from .channels import Channels
from .endpoint import File
from .v1 import policy_pb2, stack_pb2, stack_pb2_grpc

#: Variables that would lead the program to another cluster than the client.
CONNECTION = ("WEFT_HOST", "WEFT_CONTEXT", "WEFT_KEY")


def arguments(files: Sequence[File], name: str | None, stack: bool, prune: bool, with_registry_auth: bool) -> list[str]:
    """Returns the command line that prints the request."""
    if name == "":
        raise errors.SettingsError("the name is empty", "leave it out to take that of the file")
    flags = ["--request", "--with-registry-auth"] if with_registry_auth else ["--request"]
    if prune:
        flags.append("--prune" if stack else "--remove-orphans")
    if stack:
        sources = [f"--compose-file={os.fspath(file)}" for file in files]
        return ["stack", "config", *sources, *flags, *(["--", name] if name else [])]
    sources = [f"--file={os.fspath(file)}" for file in files]
    return ["compose", *sources, *([f"--project-name={name}"] if name else []), "config", *flags]


def convert(
    channels: Channels, args: Sequence[str], env: Mapping[str, str], deadline: float | None
) -> stack_pb2.DeployStackRequest:
    """Runs `weft ... config --request` with the client's credentials."""
    program = os.environ.get("WEFT_PROGRAM") or "weft"
    variables = {name: value for name, value in {**os.environ, **env}.items() if name not in CONNECTION}
    try:
        done = subprocess.run(
            [program, *channels.flags(), *args],
            env=variables | channels.variables,
            stdin=subprocess.DEVNULL,
            capture_output=True,
            timeout=left(deadline),
            check=False,
        )
    except subprocess.TimeoutExpired:
        raise errors.DeadlineExceeded("the file was not converted in time") from None
    except OSError as error:
        raise errors.SettingsError(f"cannot run {program}: {error}", "install Weft, or set WEFT_PROGRAM") from None
    said = done.stderr.decode(errors="replace").strip()
    if done.returncode != 0:
        message, _, hint = said.partition("\nhint: ")
        raise errors.FileRefused(message, hint)
    for line in said.splitlines():
        warnings.warn(line.removeprefix("warning: "), stacklevel=3)
    try:
        return json_format.Parse(done.stdout, stack_pb2.DeployStackRequest())
    except json_format.ParseError:
        # Its message may quote a secret.
        raise errors.SettingsError(f"{program} is newer than this package", "upgrade the package") from None


def notices(answer: stack_pb2.DeployStackResponse, call: grpc.Call) -> Iterator[str]:
    """Yields the warnings that the command line would print."""
    for key, value in call.initial_metadata():
        if key == "weft-access-bin" and isinstance(value, bytes):
            yield from policy_pb2.AccessChange.FromString(value).notices
    for change in answer.changes:
        yield from change.notices
        for undone in change.undone:
            yield f"{change.kind} {change.name}: the file undoes a change that was made by hand: {undone.path}"
        if change.action == stack_pb2.STACK_ACTION_IN_USE:
            yield f"{change.kind} {change.name} is still in use; the next deployment with prune removes it"


def verdict(
    stub: stack_pb2_grpc.StackServiceStub,
    channels: Channels,
    request: stack_pb2.WaitDeploymentRequest,
    retry_for: float,
    deadline: float | None,
) -> stack_pb2.WaitDeploymentResponse:
    """Returns the last answer of `Wait`, from any of the hosts."""
    retries = Retries(retry_for, len(channels))
    while True:
        host = channels.current
        has_answered = False
        try:
            for answer in stub.Wait(request, timeout=left(deadline)):
                if answer.verdict != stack_pb2.DEPLOYMENT_VERDICT_WAITING:
                    return answer
                has_answered = True
                retries = Retries(math.inf if deadline else retry_for, len(channels))
            raise errors.Unavailable("the manager has ended the wait")
        except errors.CallError as error:
            if channels.is_closed or not ((has_answered and is_broken(error)) or is_transient(error, len(channels))):
                raise
            channels.skip(host)
            if not retries.pause(deadline):
                raise


def left(deadline: float | None) -> float | None:
    return deadline and deadline - time.monotonic()
