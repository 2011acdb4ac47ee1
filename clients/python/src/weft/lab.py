"""Labs: clusters on this machine, made by `weft lab`."""

import json
import os
import shlex
import shutil
import subprocess
import sys
import tempfile
import uuid
from collections.abc import Iterator
from pathlib import Path
from typing import Any, final

from .client import Client, connect
from .endpoint import File
from .errors import CallError, DeadlineExceeded, LabError, checked
from .v1.api_pb2 import ListServicesRequest

READY = "weft.Lab is ready"
#: Runs as the command of `weft lab run`. Its input ends with this process, even a killed one, and the lab with it.
KEEPER = f"import sys; print({READY!r}, flush=True); sys.stdin.read()"

#: Descriptors of the keepers' inputs. A forked child that kept them open would keep the labs up.
_inputs: set[int] = set()


def _release_inputs() -> None:
    with open(os.devnull, "wb") as null:
        while _inputs:
            os.dup2(null.fileno(), _inputs.pop(), inheritable=False)


os.register_at_fork(after_in_child=_release_inputs)


@final
class Lab:
    """The lab of a file, which is up inside a `with` block. It needs root.

    `program` is the path of weft; the default is WEFT_PROGRAM, or else `weft` in PATH.
    """

    #: Client of the lab's managers.
    client: Client

    def __init__(self, file: File = "lab.yml", *, name: str | None = None, program: File | None = None) -> None:
        self.file = os.path.abspath(file)
        self.name = name or f"py-{uuid.uuid4().hex[:8]}"
        program = os.fspath(program or os.environ.get("WEFT_PROGRAM") or "weft")
        if not (found := shutil.which(program)):
            raise LabError(f"cannot find the program {program}", "install Weft, or set WEFT_PROGRAM")
        # A test may change its directory and variables while the lab is up.
        parent = os.environ.get("WEFT_LAB_DIR")
        self._program, self._parent = os.path.abspath(found), parent and os.path.abspath(parent)

    def __enter__(self) -> "Lab":
        command = self._command("run", "-f", self.file, "--", sys.executable, "-I", "-c", KEEPER)
        self._log = tempfile.TemporaryFile("w+", errors="replace")
        read, self._input = os.pipe()
        _inputs.add(self._input)
        with open(read, "rb") as keeper_input:
            # In a session of its own, the lab outlives Ctrl-C until the blocks inside this one have ended.
            self._run = subprocess.Popen(
                command,
                stdin=keeper_input,
                stdout=subprocess.PIPE,
                stderr=self._log,
                env=self._variables(),
                text=True,
                start_new_session=True,
            )
        try:
            if f"{READY}\n" not in (self._run.stdout or ()):
                raise LabError("weft lab run has ended early")
            self.client = connect(*(node["Host"] for node in self.nodes() if node["Role"].lower() == "manager"))
        except BaseException:
            self._end()
            raise
        return self

    def __exit__(self, *_: object) -> None:
        self.client.close()
        self._end()

    def nodes(self) -> list[dict[str, Any]]:
        """Returns the nodes as `weft lab ls` shows them."""
        return [json.loads(line) for line in self._call("ls", "--format", "json").splitlines()]

    def connect(self, node: str) -> Client:
        """Returns a client of one node's daemon."""
        hosts = {found["Name"]: found["Host"] for found in self.nodes()}
        if node not in hosts:
            raise LabError(f"lab {self.name} has no node {node}", f"its nodes are {', '.join(hosts)}")
        return connect(hosts[node])

    def exec(
        self, node: str, *args: str, input: str = "", check: bool = True, timeout: float | None = None
    ) -> subprocess.CompletedProcess[str]:
        """Runs a command on a node. With `check`, an exit code other than 0 raises `CommandFailed`."""
        try:
            done = self._output(self._command("exec", node, "--", *args), input, timeout)
        except subprocess.TimeoutExpired:
            raise DeadlineExceeded(f"{node}: {shlex.join(args)} has not ended within {timeout} s") from None
        return checked(done) if check else done

    def logs(self, tail: int = 50) -> Iterator[tuple[str, str]]:
        """Yields a title and the last lines for each daemon and service."""
        for node in self.nodes():
            lines = Path(node["Log"]).read_text(errors="replace").splitlines()
            yield f"daemon {node['Name']}", "\n".join(lines[-tail:])
        try:
            services = self.client.services.List(ListServicesRequest(), timeout=5).services
        except CallError as error:
            yield "services", str(error)
            return
        for name in sorted(service.spec.name for service in services):
            try:
                yield f"service {name}", self.client.logs(name, tail=tail, timeout=5)
            except CallError as error:
                yield f"service {name}", str(error)

    def cut(self, *names: str) -> None:
        """Disconnects sites or nodes."""
        self._call("cut", "--", *names)

    def heal(self, *names: str) -> None:
        """Reconnects sites or nodes; all, if none is named."""
        self._call("heal", "--", *names)

    def stop(self, node: str, *, power: bool = False) -> None:
        """Shuts a node down, or cuts its power."""
        self._call("stop", *(["--power"] if power else []), "--", node)

    def start(self, node: str) -> None:
        """Boots a stopped node."""
        self._call("start", "--", node)

    def _variables(self) -> dict[str, str]:
        others = {name: value for name, value in os.environ.items() if name != "WEFT_LAB_DIR"}
        return {**others, "WEFT_LAB_DIR": self._parent} if self._parent else others

    def _command(self, verb: str, *args: str) -> list[str]:
        return [self._program, "lab", verb, f"--name={self.name}", *args]

    def _output(self, command: list[str], input: str, timeout: float | None) -> subprocess.CompletedProcess[str]:
        return subprocess.run(
            command,
            input=input,
            capture_output=True,
            errors="replace",
            env=self._variables(),
            timeout=timeout,
            check=False,
        )

    def _call(self, verb: str, *args: str) -> str:
        done = self._output(self._command(verb, *args), "", None)
        if done.returncode != 0:
            raise LabError(done.stderr.strip())
        return done.stdout

    def _end(self) -> None:
        _inputs.discard(self._input)
        os.close(self._input)
        with self._log:
            self._run.communicate()
            self._log.seek(0)
            if self._run.returncode != 0:
                raise LabError(self._log.read().strip()) from None
