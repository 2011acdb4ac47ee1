"""Deployments of files, and the managers' verdicts."""

import os
import uuid
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest
from google.protobuf import json_format

import weft
from weft import errors
from weft.v1 import api_pb2, stack_pb2

FILE = """
services:
  web:
    image: $WEFT_TEST_IMAGE
    command: [sh, -c, "${RUN:-exec sleep 9999}"]
    stop_grace_period: 100ms
    secrets: [password]
    deploy: {update_config: {failure_action: rollback, monitor: 2s}, rollback_config: {monitor: 100ms}}
secrets: {password: {file: password}}
"""
TIMEOUT = 120


@pytest.fixture(scope="module")
def lab() -> Iterator[weft.Lab]:
    with weft.Lab(Path(__file__).parent / "lab.yml") as lab:
        yield lab


@pytest.fixture
def file(tmp_path: Path) -> Path:
    (tmp_path / "password").write_text("sésame")
    (tmp_path / "compose.yaml").write_text(FILE)
    return tmp_path / "compose.yaml"


def test_verdict_is_about_this_deployment_only(lab: weft.Lab, file: Path) -> None:
    lab.client.deploy(file, name="shop", timeout=TIMEOUT)
    assert lab.client.exec("shop_web.1", "cat", "/run/secrets/password").stdout == "sésame"
    bad = lab.client.deploy(file, name="shop", env={"RUN": "exit 3"}, wait=False)
    for _ in ("during the rollback", "after it"):
        with pytest.raises(errors.DeploymentFailed, match="service shop_web: .*roll"):
            lab.client.wait(bad, timeout=TIMEOUT)
    assert not lab.client.deploy(file, name="shop", timeout=TIMEOUT).changes
    # This removes the status of the rollback.
    lab.exec("n1", "weft", "service", "scale", "shop_web=2")
    with pytest.raises(errors.DeploymentFailed, match="after this deployment"):
        lab.client.wait(bad, timeout=TIMEOUT)


def test_repeated_call_does_not_get_the_verdict_of_a_later_deployment(lab: weft.Lab, file: Path) -> None:
    def request(run: str) -> stack_pb2.DeployStackRequest:
        command = ("weft", "stack", "config", "--request", "-c", str(file), "late")
        printed = lab.exec("n1", "env", f"RUN={run}", *command).stdout
        return json_format.Parse(printed, stack_pb2.DeployStackRequest(request_id=uuid.uuid4().hex))

    bad, good = request("exit 3"), request("exec sleep 9999")
    lab.client.stacks.Deploy(bad)
    lab.client.wait(lab.client.stacks.Deploy(good), timeout=TIMEOUT)
    lab.client.wait(lab.client.stacks.Deploy(good), timeout=TIMEOUT)
    with pytest.raises(errors.DeploymentFailed, match="after this deployment"):
        lab.client.wait(lab.client.stacks.Deploy(bad), timeout=TIMEOUT)


def test_route_that_does_not_answer_is_a_warning(lab: weft.Lab, file: Path) -> None:
    lab.client.deploy(file, name="site", timeout=TIMEOUT)
    lab.exec("n1", "weft", "route", "create", "-d", "--no-tls", "site.test", "site_web:80")
    wait = stack_pb2.WaitDeploymentRequest(services=["site_web"])
    with pytest.warns(match="http://site.test is not ready"):
        lab.client.wait(stack_pb2.DeployStackResponse(wait=wait), timeout=TIMEOUT)


def test_request_is_that_of_the_command_line(lab: weft.Lab, file: Path) -> None:
    lab.client.deploy(file, name="same", stack=True, timeout=TIMEOUT)
    assert "No changes" in lab.exec("n1", "weft", "stack", "deploy", "-c", str(file), "same").stdout


def test_refusals_change_nothing(lab: weft.Lab, file: Path) -> None:
    file.write_text("services: {web: {build: .}}")
    with pytest.raises(errors.FileRefused, match="no image yet") as refused:
        lab.client.deploy(file, name="unbuilt")
    assert refused.value.hint and "hint:" not in refused.value.message
    with pytest.raises(errors.NotFound):
        list(lab.client.stacks.Wait(stack_pb2.WaitDeploymentRequest(services=["unbuilt_web"])))
    with pytest.raises(errors.InvalidArgument, match="nothing to wait for"):
        lab.client.wait(stack_pb2.DeployStackResponse())


def test_wait_goes_on_with_the_next_leader(lab: weft.Lab, tmp_path: Path) -> None:
    file = tmp_path / "job.yml"
    file.write_text(
        f"""
services:
  job:
    image: {os.environ["WEFT_TEST_IMAGE"]}
    command: [sh, -c, "echo began; until [ -e /tmp/end ]; do sleep 0.1; done"]
    deploy: {{mode: replicated-job, placement: {{constraints: [node.hostname==n2]}}}}
"""
    )
    deployed = lab.client.deploy(file, name="slow", stack=True, wait=False)
    with ThreadPoolExecutor() as pool:
        waiting = pool.submit(lab.client.wait, deployed, timeout=TIMEOUT)
        lab.client.wait_for_log("slow_job", "began")
        lab.stop("n1")
        assert lab.client.services.List(api_pb2.ListServicesRequest()).services
        assert not waiting.done()
        lab.client.exec("slow_job.1", "touch", "/tmp/end", check=False)
        waiting.result()
