"""Logins with a user's key. The managers' ports are open only inside the lab, so the programs run on a node."""

import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

import weft
from weft import errors
from weft.v1 import api_pb2, team_pb2, types_pb2

KEY = f"WFUSR-1-{'a' * 50}-{'b' * 25}@n1:2377"
PRELUDE = """
import os, time, pytest, weft
from weft import errors
from weft.v1 import team_pb2
key = os.environ["WEFT_KEY"]
def names(client):
    return [user.name for user in client.users.List(team_pb2.ListUsersRequest()).users]
"""


@pytest.fixture(scope="module")
def lab(tmp_path_factory: pytest.TempPathFactory) -> Iterator[weft.Lab]:
    file = tmp_path_factory.mktemp("lab") / "lab.yml"
    file.write_text("nodes: {n1: {role: manager}}")
    with weft.Lab(file) as lab:
        yield lab


def run_as_new_user(lab: weft.Lab, name: str, code: str) -> None:
    request = team_pb2.AddUserRequest(name=name, key=True, grant=types_pb2.Grant(read=["shop"]))
    run_with_key(lab, lab.client.users.Add(request).token, code)


def run_with_key(lab: weft.Lab, key: str, code: str) -> None:
    variables = (f"WEFT_KEY={key}", f"PYTHONPATH={Path(weft.__file__).parent.parent}")
    lab.exec("n1", "env", "-u", "WEFT_HOST", *variables, sys.executable, "-c", PRELUDE + code)


def test_key_gives_the_rights_of_its_user(lab: weft.Lab) -> None:
    code = r"""
with pytest.raises(errors.PermissionDenied):
    weft.connect().users.Remove(team_pb2.RemoveUserRequest(name="ci"))
assert names(weft.connect()) == ["ci"]
assert names(weft.connect(user_key=f'\ufeff"{key[:40]}\r\n{key[40:]}"\n')) == ["ci"]
assert names(weft.connect("tcp://127.0.0.1:1", "tcp://" + key.split("@")[1])) == ["ci"]
with pytest.raises(errors.Unauthenticated, match="another cluster"):
    weft.connect(user_key=key[:8] + "0" * 50 + key[58:])
with pytest.raises(errors.Unauthenticated, match="weft user renew"):
    weft.connect(user_key=key[:59] + "0" * 25 + key[84:])
"""
    run_as_new_user(lab, "ci", code)


def test_watch_starts_again_after_a_change_of_rights(lab: weft.Lab) -> None:
    request = team_pb2.AddUserRequest(name="mirror", key=True, grant=types_pb2.Grant(read=["shop"]))
    key = lab.client.users.Add(request).token
    events = lab.client.watch("service")
    revision = next(event.revision for event in events if event.kind == api_pb2.WATCH_KIND_BOOKMARK)
    lab.client.users.Update(team_pb2.UpdateUserRequest(name="mirror", grant=types_pb2.Grant(read=["bank"])))
    code = f"""
from weft.v1 import api_pb2
with pytest.raises(errors.RevisionNotKept, match="grant has changed"):
    next(iter(weft.connect().watch("service", from_revision={revision}, timeout=20)))
"""
    run_with_key(lab, key, code)


def test_program_gets_a_host_with_its_port(lab: weft.Lab) -> None:
    code = """
host = "tcp://" + key.split("@")[1]
assert weft.connect(host.removesuffix(":2377"))._channels.flags() == [f"--host={host}"]
"""
    run_as_new_user(lab, "short", code)


def test_variable_that_displaces_the_key_is_named(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("WEFT_KEY", KEY)
    monkeypatch.setenv("WEFT_HOST", "unix:///nonexistent")
    with pytest.warns(match="WEFT_KEY is ignored, because WEFT_HOST is set"):
        weft.connect().close()


def test_certificate_is_renewed_and_serves_on_if_that_fails(lab: weft.Lab) -> None:
    code = """
client = weft.connect()
start = time.time()
first = client._channels._certificate
time.time = lambda: start + 13 * 3600
assert names(client) == ["late"] and client._channels._certificate is not first
def refuse(retry_for):
    raise errors.Unavailable("no login")
client._channels._log_in = refuse
time.time = lambda: start + 23 * 3600
assert names(client) == ["late"]
time.time = lambda: start + 25 * 3600
with pytest.raises(errors.Unavailable, match="no login"):
    names(client)
"""
    run_as_new_user(lab, "late", code)


def test_named_socket_wins_over_the_variable(lab: weft.Lab, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("WEFT_KEY", KEY)
    with lab.connect("n1") as client:
        assert not client.alerts.List(team_pb2.ListAlertsRequest()).alerts


@pytest.mark.parametrize(("key", "hosts"), [("", ()), (KEY[:84], ()), (KEY + "x", ()), (KEY, ("ssh://n1",))])
def test_bad_settings_are_refused_without_the_secret(key: str, hosts: tuple[str, ...]) -> None:
    with pytest.raises(errors.SettingsError) as refused:
        weft.connect(*hosts, user_key=key)
    assert "b" * 25 not in str(refused.value)
