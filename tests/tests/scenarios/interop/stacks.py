"""Deploys other people's stack files with the image of the lab.

Variables, files and external objects are made up. An override file replaces what needs the author's programs or hosts.
"""

import json
import os
import re
import subprocess
import sys
from pathlib import Path

import yaml

IMAGE = os.environ["IMAGE"]
# Values of variables, by their names. Others get their own name.
VALUES = {"PORT|REPLICAS|_NUM|COUNT": "1", "DIR|PATH|FILE|STOREBASE|VOL": "./{}", "CONSTRAINT": "node.id!={}", "": "{}"}


def weft(*args):
    return subprocess.run([os.environ["WEFT"], *args], input="x", capture_output=True, text=True, check=False)


def ok(*args):
    done = weft(*args)
    assert done.returncode == 0, done.stderr[-600:]
    return done.stdout


def touch(path):
    path = Path(path).resolve()
    assert path.is_relative_to(Path.home()), path
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text("A=b\n")


def read(text):
    Path("stack.yml").write_text(text)
    names = set(re.findall(r"(?<!\$)\$\{?([A-Za-z_]\w*)\b(?!:?-)", text))
    values = {name: next(value for key, value in VALUES.items() if re.search(key, name)) for name in names}
    Path(".env").write_text("".join(f"{name}={value.format(name.lower().replace('_', ''))}\n" for name, value in values.items()))
    images = {name: {"image": IMAGE} for name in yaml.safe_load(text)["services"]}
    Path("lab.yml").write_text(json.dumps({"services": images}))
    command = ["stack", "config", "-c", "stack.yml", "-c", "lab.yml"]
    while missing := re.search(r"(\S+): No such file", weft(*command).stderr):
        touch(missing[1])
    return yaml.safe_load(ok(*command))


def service_for_the_lab(service):
    is_job = service.get("deploy", {}).get("mode", "").endswith("job")
    volumes = [mount for mount in service.get("volumes", []) if mount["type"] != "bind"]
    return {
        "image": IMAGE,
        "entrypoint": ["/bin/sh", "-c", "true" if is_job else "exec /bin/sleep 1000"],
        "user": "0",
        "stop_signal": "SIGKILL",
        "healthcheck": {"test": ["CMD", "/bin/true"], "interval": "1s"},
        "deploy": {"placement": "!reset", "resources": {"reservations": "!reset"}},
        "ulimits": "!reset",
        "logging": "!reset" if service.get("logging", {}).get("driver") == "journald" else {},
        "volumes!": volumes,
    }


def deploy(text):
    stack = read(text)
    lab = {"services": {name: service_for_the_lab(it) for name, it in stack["services"].items()}}
    touch("content")
    for kind in ("network", "secret", "config", "volume"):
        for key, item in stack.get(kind + "s", {}).items():
            item = item or {}
            if item.get("external"):
                more = {"network": ["-d", "overlay"], "volume": []}.get(kind, ["-"])
                weft(kind, "create", item.get("name", key), *more)
            elif "file" in item:
                lab.setdefault(kind + "s", {})[key] = {"file": "content"}
            elif kind == "volume":
                lab.setdefault("volumes", {})[key] = {"driver_opts": "!reset"}
    Path("lab.yml").write_text(json.dumps(lab).replace('"!reset"', "!reset null").replace('!":', '": !override'))
    command = ["stack", "deploy", "-c", "stack.yml", "-c", "lab.yml", "app"]
    ok(*command)
    assert len(ok("stack", "services", "-q", "app").split()) == len(stack["services"])
    assert ok(*command, "--plan") == "No changes\n"


failed = 0
for file in map(Path, sys.argv[1:]):
    # Files may refer to the directories above them.
    directory = Path.home() / file.stem / "a/b/c"
    directory.mkdir(parents=True)
    os.chdir(directory)
    try:
        deploy(file.read_text())
        print(f"{file.name}: deployed", flush=True)
    except AssertionError as error:
        failed += 1
        print(f"{file.name}: {error}", flush=True)
    weft("stack", "rm", "app")
    for kind in ("network", "secret", "config"):
        ok(kind, "prune", "-f")
sys.exit(failed)
