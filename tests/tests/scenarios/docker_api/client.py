"""Uses docker-py as a script does, and replaces a container as Watchtower and Portainer do."""

import http.client
import os
import socket
import time
from unittest import mock

import docker

IMAGE = os.environ["IMAGE"]
client = docker.DockerClient(os.environ["DOCKER_HOST"], version="auto")

assert client.containers.run(IMAGE, "echo hello", remove=True) == b"hello\n"

client.networks.create("py")
old = client.containers.run(
    IMAGE, "sh", name="shell", detach=True, tty=True, stdin_open=True, network="py", ports={80: 8081}, mem_limit="64m"
)
assert old.exec_run("sh -c 'echo a; echo b >&2; exit 2'", demux=True) == (2, (b"a\n", b"b\n"))


def begin_late(response, begin=http.client.HTTPResponse.begin):
    """Reads the headers as late as on a busy machine, when the output is ready too."""
    time.sleep(0.5)
    begin(response)


ended = client.containers.run(IMAGE, "echo past", detach=True)
ended.wait()
with mock.patch.object(http.client.HTTPResponse, "begin", begin_late):
    outputs = ended.attach(logs=True), old.exec_run("echo quick").output
assert outputs == (b"past\n", b"quick\n"), outputs
ended.remove()

# Input in one write with the request reaches the command.
cat = client.api.exec_create(old.id, "cat", stdin=True)["Id"]
head = f"POST /exec/{cat}/start HTTP/1.1\r\nConnection: Upgrade\r\nUpgrade: tcp\r\nContent-Length: 2\r\n\r\n"
with socket.socket(socket.AF_UNIX) as raw:
    raw.connect(os.environ["DOCKER_HOST"].removeprefix("unix://"))
    raw.sendall(head.encode() + b"{}early")
    answer = raw.recv(1)
    raw.shutdown(socket.SHUT_WR)
    answer += raw.makefile("rb").read()
assert answer.endswith(b"early"), answer

old.resize(33, 111)
terminal = old.attach_socket(params={"stdin": 1, "stdout": 1, "stream": 1})
os.write(terminal.fileno(), b"stty size; exit 5\n")
assert b"33 111" in terminal.read()
assert old.wait()["StatusCode"] == 5

old.reload()
old.remove()
config = {
    **old.attrs["Config"],
    "HostConfig": old.attrs["HostConfig"],
    "NetworkingConfig": {"EndpointsConfig": old.attrs["NetworkSettings"]["Networks"]},
}
new = client.containers.get(client.api.create_container_from_config(config, "shell")["Id"])
new.start()
assert new.attrs["HostConfig"] == old.attrs["HostConfig"], (new.attrs, old.attrs)

# Open streams must not keep other requests waiting.
streams = [client.events() for _ in range(200)]
new.remove(force=True)
