"""A test's own programs reach its lab, and a failure shows the lab's logs."""

import os
import subprocess
import sys
from pathlib import Path

STACK = """
services:
  web:
    image: IMAGE
    command: sh -c 'head -c 3000000 /dev/zero >/big; echo serving on 80; sleep 1; exec httpd -f'
    deploy: {placement: {constraints: [node.hostname==n2]}}
  shell: {image: IMAGE, command: sleep 999}
"""
TEST = """
from http.client import HTTPConnection
import pytest, weft

def test_web(weft_lab):
    client = weft_lab.client
    assert client.wait_for_log("s_web", r"serving on (\\d+)$")[1] == "80"
    client.wait_for_port("s_web", 80)
    with client.forward("s_web", 80) as address:
        for _ in range(2):
            (browser := HTTPConnection(*address)).request("GET", "/big")
            assert len(browser.getresponse().read()) == 3000000
    with pytest.raises(weft.errors.DeadlineExceeded, match="nothing listens"):
        client.wait_for_port("s_web.1", 81, timeout=2)
    client.exec("s_shell.1", "wget", "-O/dev/null", "http://web/big")
    assert [(it.source, it.destination, it.port) for it in client.flows("s")] == [("s_shell", "s_web", 80)]
    pytest.fail("on purpose".upper())
"""


def test_lab_is_reached_and_its_logs_are_shown(tmp_path: Path) -> None:
    (tmp_path / "lab.yml").write_text("nodes: {n1: {role: manager}, n2: {}}\nstacks: {s: stack.yml}")
    (tmp_path / "stack.yml").write_text(STACK.replace("IMAGE", f"'{os.environ['WEFT_TEST_IMAGE']}'"))
    (tmp_path / "test_web.py").write_text(TEST)
    command = [sys.executable, "-m", "pytest"]
    report = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, check=False).stdout
    for part in ("ON PURPOSE", "log of daemon n2", "log of service s_web", "\nserving on 80"):
        assert part in report, report
