"""The client against real daemons. It needs `weft` in PATH, and an image with busybox in WEFT_TEST_IMAGE."""

import os
import signal
import subprocess
import sys
import time
from collections.abc import Iterator
from pathlib import Path

import pytest

import weft
from weft import errors
from weft.v1 import api_pb2, fault_pb2, types_pb2

HERE = Path(__file__).parent
TIMEOUT = 120


@pytest.fixture(scope="module")
def lab() -> Iterator[weft.Lab]:
    with weft.Lab(HERE / "lab.yml") as lab:
        network = types_pb2.NetworkSpec(name="net", driver="overlay")
        lab.client.networks.Create(api_pb2.CreateNetworkRequest(spec=network))
        spec = types_pb2.ServiceSpec(name="web")
        spec.container.image = os.environ["WEFT_TEST_IMAGE"]
        spec.container.args.extend(["sleep", "1000000"])
        spec.container.stop_grace_period.FromSeconds(1)
        spec.mode.replicated.replicas = 2
        spec.networks.add(network="net")
        lab.client.services.Create(api_pb2.CreateServiceRequest(spec=spec))
        running = set()
        for event in lab.client.watch("task", service="web", timeout=TIMEOUT):
            if event.task.status.state == types_pb2.TASK_STATE_RUNNING:
                running.add(event.task.slot)
            if len(running) == 2:
                break
        yield lab


def test_errors_have_their_reason_hint_and_field(lab: weft.Lab) -> None:
    with pytest.raises(errors.NotFound) as missing:
        lab.client.services.Get(api_pb2.GetServiceRequest(service="nobody"))
    assert missing.value.metadata == {"kind": "service", "name": "nobody"}
    with pytest.raises(errors.InvalidField) as invalid:
        lab.client.networks.Create(api_pb2.CreateNetworkRequest(spec=types_pb2.NetworkSpec(name="a b")))
    assert invalid.value.field == "spec.name"
    with pytest.raises(errors.InUse):
        lab.client.networks.Remove(api_pb2.RemoveNetworkRequest(network="net"))
    with pytest.raises(errors.RevisionInFuture, match="hint: start again"):
        next(lab.client.watch(from_revision=1 << 60))
    with pytest.raises(errors.LabError, match="n9"):
        lab.cut("n9")


def test_commands_pass_input_output_and_exit_codes(lab: weft.Lab) -> None:
    text = "ü $HOME;\n" * 500_000
    assert lab.client.exec("web.1", "cat", input=text).stdout == text
    assert lab.client.exec("web.2", "cat").stdout == ""
    with pytest.raises(errors.CommandFailed, match="exit code 3\nno") as failed:
        lab.client.exec("web.2", "sh", "-c", "echo no >&2; exit 3")
    assert failed.value.result.returncode == 3
    assert lab.exec("n2", "sh", "-c", 'hostname; cat; echo "$0"', "a b", input="in\n").stdout == "n2\nin\na b\n"
    assert lab.exec("n2", "false", check=False).returncode == 1
    with pytest.raises(errors.DeadlineExceeded):
        lab.exec("n2", "sleep", "1000000", timeout=0.2)
    with pytest.raises(errors.DeadlineExceeded):
        lab.client.exec("web.1", "sleep", "1000000", timeout=0.2)


def test_other_nodes_are_reached_through_a_manager(lab: weft.Lab) -> None:
    lab.exec("n3", "weft", "network", "create", "on-n3")
    for node in ("n2", "n3"):
        networks = lab.client.on_node(node).local_networks.List(api_pb2.ListNetworksRequest()).networks
        assert ("on-n3" in [network.spec.name for network in networks]) == (node == "n3")


def test_fault_lasts_as_long_as_its_block(lab: weft.Lab) -> None:
    ping = ("web.1", "ping", "-c1", "-W2", "2.web")
    with lab.client.fault("web.1", "web", partition=True) as fault:
        assert fault.spec.direction == fault_pb2.FAULT_DIRECTION_BOTH
        assert "100% packet loss" in lab.client.exec(*ping, check=False).stdout
    lab.client.exec(*ping)
    assert not lab.client.faults.List(fault_pb2.ListFaultsRequest()).faults


def test_a_context_reaches_no_other_cluster(lab: weft.Lab, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("XDG_CONFIG_HOME", str(tmp_path))
    subprocess.run(["weft", "context", "create", "prod", "--endpoint", lab.nodes()[0]["Host"]], check=True)
    subprocess.run(["weft", "--context", "prod", "node", "ls"], check=True)
    with weft.connect(context="prod") as client:
        cluster = client.cluster.Inspect(api_pb2.InspectClusterRequest()).cluster.id

    file = tmp_path / "weft/contexts.json"
    file.write_text(file.read_text().replace(cluster, "0" * len(cluster)))
    with weft.connect(context="prod") as client, pytest.raises(errors.OtherCluster):
        client.cluster.Inspect(api_pb2.InspectClusterRequest())


def test_contexts_connect_by_socket_tls_and_ssh(lab: weft.Lab, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    def name(client: weft.Client) -> str:
        with client:
            return client.cluster.Info(api_pb2.InfoRequest()).hostname

    def cli(*args: str) -> None:
        subprocess.run(["weft", *args], check=True)

    n1, n2, n3 = lab.nodes()
    # This ssh runs the remote command here.
    (tmp_path / "ssh").write_text('#!/bin/sh\n[ "$3" = ssh://me@far:22 ] && exec sh -c "$4"\n')
    (tmp_path / "ssh").chmod(0o755)
    monkeypatch.setenv("PATH", str(tmp_path), prepend=os.pathsep)
    cli("context", "create", "near", "--endpoint", n1["Host"])
    cli("context", "create", "far", "--endpoint", n2["Host"].replace("unix://", "ssh://me@far:22"))
    cli("context", "use", "near")
    assert name(weft.connect()) == "n1"
    monkeypatch.setenv("WEFT_CONTEXT", "far")
    assert name(weft.connect()) == "n2"
    monkeypatch.setenv("WEFT_HOST", n3["Host"])
    assert name(weft.connect()) == "n3"
    assert name(weft.connect(context="near")) == "n1"
    with pytest.raises(errors.SettingsError, match="no such context"):
        weft.connect(context="other")

    # Only the lab's nodes reach its addresses.
    cli("cluster", "client-cert", "guest", "--role", "read", "--dir", str(tmp_path))
    for file in ("ca.crt", "guest.crt", "guest.key"):
        (tmp_path / file).write_text((tmp_path / file).read_text(), encoding="utf-16", newline="\r\n")
    files = f"ca={tmp_path}/ca.crt,cert={tmp_path}/guest.crt,key={tmp_path}/guest.key"
    cli("context", "create", "tls", "--endpoint", f"host=tcp://{n1['Address']},{files}")
    script = """
import weft
from weft.v1 import api_pb2
client = weft.connect(context="tls")
print(len(client.nodes.List(api_pb2.ListNodesRequest()).nodes))
try:
    client.services.Remove(api_pb2.RemoveServiceRequest(service="web"))
except weft.errors.NotAllowed as error:
    print(error.code.name)
"""
    assert lab.exec("n2", sys.executable, "-c", script).stdout == "3\nPERMISSION_DENIED\n"


def test_watch_and_calls_outlast_their_manager(lab: weft.Lab) -> None:
    def create(name: str) -> None:
        spec = types_pb2.NetworkSpec(name=name, driver="overlay")
        lab.client.networks.Create(api_pb2.CreateNetworkRequest(spec=spec))

    events = lab.client.watch("network", timeout=TIMEOUT)
    next(event for event in events if event.kind == api_pb2.WATCH_KIND_BOOKMARK)
    create("before")
    lab.stop("n1", power=True)
    create("during")
    lab.start("n1")
    create("after")
    created = (event.network.spec.name for event in events if event.kind == api_pb2.WATCH_KIND_CREATED)
    assert [next(created) for _ in range(3)] == ["before", "during", "after"]


def test_lab_ends_with_a_killed_test(tmp_path: Path) -> None:
    (tmp_path / "one.yml").write_text("nodes: {solo: {role: manager}}\n")
    (tmp_path / "test_killed.py").write_text("""
import os, pathlib, pytest, time
@pytest.mark.weft_lab("one.yml")
def test_killed(weft_lab):
    socket = pathlib.Path(weft_lab.nodes()[0]["Host"].removeprefix("unix://"))
    pathlib.Path("socket").symlink_to(socket)
    if os.fork() == 0:
        # This child lives as long as the lab.
        while socket.parent.exists() and os.path.lexists("socket"):
            time.sleep(0.1)
        os._exit(0)
    os.kill(os.getpid(), 9)
""")
    assert subprocess.run([sys.executable, "-m", "pytest"], cwd=tmp_path, check=False).returncode == -signal.SIGKILL
    directory, deadline = (tmp_path / "socket").readlink().parent, time.monotonic() + TIMEOUT
    while directory.exists() and time.monotonic() < deadline:
        time.sleep(0.1)
    is_left = directory.exists()
    (tmp_path / "socket").unlink()
    assert not is_left


def test_mistake_in_the_lab_file_names_its_line(tmp_path: Path) -> None:
    (tmp_path / "lab.yml").write_text("nodes:\n  n1: {rolle: manager}\n")
    with pytest.raises(errors.LabError, match="lab.yml:2"), weft.Lab(tmp_path / "lab.yml"):
        pass
