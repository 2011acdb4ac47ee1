"""Deploys other people's stack files with the image of the lab, and compares the readers of Weft and Docker.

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

# The lines of `weft stack deploy --plan` after `docker stack deploy` that docs/reference/stack-file.md lists.
MEANT = re.compile(
    r"""No[ ]changes | ~[ ]service[ ].*
    | [ ]+\+[ ]labels\.weft\.depends-on:.*
    | [ ]+~[ ]container\.shm_size:.*
    | [ ]+-[ ]container\.env:[^=]*  # Variables without any value.
    """,
    re.VERBOSE,
)


def run(*args, env=None):
    return subprocess.run(args, input="x", capture_output=True, text=True, check=False, env=env)


def weft(*args):
    return run(os.environ["WEFT"], *args)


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
    # The source of a mount is a path, whatever the variable is called.
    values.update({name: "./{}" for name in re.findall(r"(?m)^\s*- [\"']?\$\{?(\w+)\}?:/", text)})
    Path(".env").write_text("".join(f"{name}={value.format(name.lower().replace('_', ''))}\n" for name, value in values.items()))
    images = {name: {"image": IMAGE} for name in yaml.safe_load(text)["services"]}
    Path("lab.yml").write_text(json.dumps({"services": images}))
    command = ["stack", "config", "-c", "stack.yml", "-c", "lab.yml"]
    while missing := re.search(r"(\S+): No such file", weft(*command).stderr):
        touch(missing[1])
    return yaml.safe_load(ok(*command))


def placement_for_the_lab(service, nodes):
    """Pins a single task with volumes, if its author did. `nodes` has the node for each list of constraints."""
    deploy = service.get("deploy", {})
    constraints = deploy.get("placement", {}).get("constraints")
    is_single = deploy.get("mode", "replicated") == "replicated" and deploy.get("replicas", 1) == 1
    if not (constraints and is_single and service.get("volumes")):
        return {}
    return {"constraints": [nodes.setdefault(tuple(constraints), f"node.hostname==n{len(nodes) % 2 + 1}")]}


def service_for_the_lab(service, nodes):
    is_job = service.get("deploy", {}).get("mode", "").endswith("job")
    volumes = [mount for mount in service.get("volumes", []) if mount["type"] != "bind"]
    return {
        "image": IMAGE,
        "entrypoint": ["/bin/sh", "-c", "true" if is_job else "exec /bin/sleep 1000"],
        "user": "0",
        "stop_signal": "SIGKILL",
        "healthcheck": {"test": ["CMD", "/bin/true"], "interval": "1s"},
        "deploy": {"placement!": placement_for_the_lab(service, nodes), "resources": {"reservations": "!reset"}},
        "ulimits": "!reset",
        "logging": "!reset" if service.get("logging", {}).get("driver") == "journald" else {},
        "volumes!": volumes,
    }


def create_external(stack):
    for kind in ("network", "secret", "config", "volume"):
        for key, item in stack.get(kind + "s", {}).items():
            if item and item.get("external"):
                more = {"network": ["-d", "overlay"], "volume": []}.get(kind, ["-"])
                weft(kind, "create", item.get("name", key), *more)


def only_reorders_mounts(line):
    lists = re.fullmatch(r" +~ container\.mounts: (.*) -> (.*)", line)
    return lists and sorted(lists[1].split()) == sorted(lists[2].split())


def compare(text, stack):
    """Deploys with the docker command, and checks that Weft's reader would change only what is meant."""
    # One file with changed lines: Docker merges files differently, and parsing would change unquoted values.
    text = re.sub(r"(?m)^(\s+image:) .*$", rf"\1 {IMAGE}", text)
    Path("same.yml").write_text(re.sub(r"(?m)^(\s+file:) .*$", r"\1 ./content", text))
    files = ["-c", "same.yml"]
    written = yaml.safe_load(text)
    if any("image" not in service for service in written["services"].values()):
        images = {name: {"image": IMAGE} for name in stack["services"]}
        Path("images.yml").write_text(json.dumps({"version": written.get("version", "3.13"), "services": images}))
        files += ["-c", "images.yml"]
    variables = dict(line.split("=", 1) for line in Path(".env").read_text().splitlines())
    done = run("docker", "stack", "deploy", "--resolve-image=never", *files, "app", env={**variables, **os.environ})
    assert done.returncode == 0, f"docker stack deploy: {done.stderr[-600:]}"
    plan = ok("stack", "deploy", "--plan", *files, "app").splitlines()
    if "images.yml" in files:
        # Docker sorts the mounts when it merges files.
        plan = [line for line in plan if not only_reorders_mounts(line)]
    assert all(map(MEANT.fullmatch, plan)), "the readers differ:\n" + "\n".join(plan)


def deploy(_, stack):
    nodes = {}
    lab = {"services": {name: service_for_the_lab(it, nodes) for name, it in stack["services"].items()}}
    for kind in ("secrets", "configs", "volumes"):
        for key, item in stack.get(kind, {}).items():
            if item and item.get("external"):
                continue
            if item and "file" in item:
                lab.setdefault(kind, {})[key] = {"file": "content"}
            elif kind == "volumes":
                lab.setdefault(kind, {})[key] = {"driver": "!reset", "driver_opts": "!reset"}
    Path("lab.yml").write_text(json.dumps(lab).replace('"!reset"', "!reset null").replace('!":', '": !override'))
    command = ["stack", "deploy", "-c", "stack.yml", "-c", "lab.yml", "app"]
    ok(*command)
    assert len(ok("stack", "services", "-q", "app").split()) == len(stack["services"])
    assert ok(*command, "--plan") == "No changes\n"


def passes(check, file):
    # Files may refer to the directories above them.
    directory = Path.home() / check.__name__ / file.stem / "a/b/c"
    directory.mkdir(parents=True)
    os.chdir(directory)
    try:
        text = file.read_text()
        stack = read(text)
        touch("content")
        create_external(stack)
        check(text, stack)
        print(f"{file.name}: {check.__name__}: ok", flush=True)
        return True
    except AssertionError as error:
        print(f"{file.name}: {check.__name__}: {error}", flush=True)
        return False
    finally:
        weft("stack", "rm", "app")
        # The next file may use the same names on other nodes.
        for node in ("n1", "n2"):
            for volume in ok("--node", node, "volume", "ls", "-q").split():
                weft("--node", node, "volume", "rm", volume)
        for kind in ("network", "secret", "config"):
            ok(kind, "prune", "-f")


results = []
# The compared services keep the author's mounts and commands, so they must not run.
for check, availability in ((compare, "drain"), (deploy, "active")):
    for node in ok("node", "ls", "-q").split():
        ok("node", "update", "--availability", availability, node)
    results += [passes(check, Path(file)) for file in sys.argv[1:]]
sys.exit(not all(results))
