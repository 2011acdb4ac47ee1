"""Gives the same random commands to Weft and to Docker Compose, and compares the marks that services see.

usage: compose_sequences.py FIRST-LAST
"""

import json
import os
import random
import re
import subprocess
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

STEPS = 4
MAIN = "trap 'exit 0' TERM; trap 'exit 1' USR1; sleep 9999 & wait"
# By their targets below /m. The image adds the unnamed volume /data.
MOUNTS = {
    "named": "named:{target}",
    "relative": "./data/db:{target}",
    "parent": "./data:{target}",
    "backup": "./data:{target}:ro",
    "part": "./data/db/wal:{target}:ro",
    "host": "/mnt/{project}/host:{target}",
    "inner": "/mnt/{project}/host/inner:{target}",
    "home": "~/db:{target}",
}
LIST = "ls -d /mark-* 2>/dev/null; find /m /data -name 'mark-*'"
MARK = "for d in / /data /m/*; do touch $d/mark-{name}-${{d##*/}} 2>/dev/null; done; true"
# A word with @ is no command of Compose.
REPERTOIRE = [
    "restart",
    "restart {key}",
    "@crash {key}",
    "@run {key}",
    "@run tool",
    "@release; @run {key}",
    "@release; up -d",
    "stop; start",
    "stop {key}",
    "stop; @manager; up -d",
    "stop {key}; rm -f; up -d",
    "rm -fsv {key}; up -d",
    "down; @manager; up -d",
    "down -v; up -d",
    "down {key}; up -d",
    "up -d --force-recreate {key}",
    "up -d --remove-orphans",
    "--profile tools up -d",
    "--profile tools down; up -d",
    "-f other.yaml up -d",
    "-f other.yaml down -v",
    "@home; up -d",
    "@folder; --profile tools up -d --force-recreate",
]


class Difference(Exception):
    pass


def files(project, chance):
    def service(choices, **settings):
        kinds = chance.sample(choices, min(3, len(choices)))
        return {
            "image": os.environ["IMAGE"],
            "entrypoint": ["sh", "-c"],
            "command": [MAIN],
            "environment": {"RELEASE": "${RELEASE}"},
            "volumes": [MOUNTS[kind].format(target=f"/m/{kind}", project=project) for kind in kinds],
            "deploy": {
                "restart_policy": {"condition": "any", "delay": "100ms"},
                "update_config": {"monitor": "100ms"},
                "placement": {"constraints": chance.choice([[], [], ["node.platform.os==linux"]])},
            },
            **settings,
        }

    kinds = list(MOUNTS)
    services = {
        "db": service(kinds),
        "app": service(kinds, depends_on=chance.choice([[], ["db"]])),
        "tool": service(kinds, profiles=["tools"]),
    }
    # With the same command, Weft would take it for a renamed service, and refuse it a path that the other writes.
    docs = service(["host"], command=[f"{MAIN} # docs"])
    return {
        "compose.yaml": {"name": project, "services": services, "volumes": {"named": {}}},
        "other.yaml": {"name": project, "services": {"docs": docs}},
    }


class Product:
    def __init__(self, project, contents, is_weft):
        self.project = project
        self.is_weft = is_weft
        self.program = os.environ["WEFT"] if is_weft else "docker"
        self.folder = Path.home() / "projects" / f"{project}-{Path(self.program).name}"
        self.folder.mkdir(parents=True)
        self.environment = {**os.environ, "RELEASE": "1", "HOME": f"/mnt/{project}/home"}
        self.said = ""
        for name, content in contents.items():
            (self.folder / name).write_text(json.dumps(content))

    def call(self, *words, check=True):
        done = subprocess.run(
            words, cwd=self.folder, env=self.environment, input="", capture_output=True, text=True, check=False
        )
        if check and done.returncode:
            raise Difference(f"{words} failed: {done.stderr[-800:]}")
        return done

    def compose(self, *words):
        done = self.call(*([self.program, "compose"] if self.is_weft else ["docker-compose"]), *words)
        self.said += done.stdout + done.stderr
        return done.stdout

    def containers(self):
        """Returns the ID of each running container, by its service."""
        if self.is_weft:
            rows = self.call(self.program, "compose", "-p", self.project, "ps", "--format={{.Name}} {{.ID}}")
        else:
            rows = self.call("docker", "ps", f"--filter=name=^{self.project}-", "--format={{.Names}} {{.ID}}")
        return dict(re.findall(rf"{self.project}[-_](\w+)[-.]1 (\w+)", rows.stdout))

    def inside(self, container, script, check=True):
        return self.call(self.program, "exec", container, "sh", "-c", script, check=check)

    def crash(self, key):
        container = self.containers().get(key)
        if not container:
            return
        self.inside(container, "touch /dev/crashed; kill -USR1 1", check=False)
        deadline = time.monotonic() + 90
        while self.inside(self.containers().get(key, container), "test ! -e /dev/crashed", check=False).returncode:
            if time.monotonic() > deadline:
                raise Difference(f"{self.program} has not restarted {key}")
            time.sleep(0.3)

    def take(self, step, number):
        """Returns what the services see after a step, as pairs of a service and a text. Leaves new marks."""
        seen = set()
        variables = self.environment
        self.said = ""
        for command in step.split("; "):
            match command.split():
                case ["@crash", key]:
                    self.crash(key)
                case ["@run", key]:
                    script = f"echo $RELEASE; {LIST}; {MARK.format(name=f'{number}-run')}"
                    seen |= {("run", line) for line in self.compose("run", "--rm", "-T", key, script).split()}
                case ["@release"]:
                    variables["RELEASE"] += "1"
                case ["@home"]:
                    variables["HOME"] += "1"
                case ["@manager"]:
                    variables.update(WEFT_HOST=variables["LAST_WEFT_HOST"], LAST_WEFT_HOST=variables["WEFT_HOST"])
                case ["@folder"]:
                    self.folder = self.folder.rename(f"{self.folder}-moved")
                case words:
                    self.compose(*words)
        for key, container in sorted(self.containers().items()):
            script = f"echo $RELEASE; {LIST}; {MARK.format(name=f'{number}-{key}')}"
            seen |= {(key, line) for line in self.inside(container, script).stdout.split()}
        return seen


def is_announced(weft, key, text, is_extra):
    """Returns whether Weft has named this very difference. No text excuses the loss of data in a mount."""
    service = f"{weft.project}_{key}"
    if text.startswith("/data/"):
        return is_extra and f"/data of {service}: data, in volume" in weft.said
    if text.startswith("/m/named/"):
        return is_extra and re.search(rf"volume {weft.project}_named stays on \w+, because", weft.said)
    return False


def compare(seed):
    """Returns `same`, `announced`, `FAILED`, or `void` if Compose cannot go on."""
    chance = random.Random(seed)
    project = f"p{seed}"
    contents = files(project, chance)
    weft = Product(project, contents, is_weft=True)
    docker = Product(project, contents, is_weft=False)
    steps = ["up -d"] + [chance.choice(REPERTOIRE).format(key=chance.choice(["db", "app"])) for _ in range(STEPS)]
    excused = set()
    verdict = "same"
    try:
        for number, step in enumerate(steps):
            expected = docker.take(step, number)
            found = weft.take(step, number)
            if number == 0 and len({key for key, _ in expected}) != 2:
                raise Difference(f"the services were not found: {expected}")
            # Compose releases the dependencies of `run`. Weft tells the command that does.
            if f"{project}_db differs from the files" in weft.said:
                verdict = "announced"
                # The new container of Compose has another release, root directory and unnamed volume.
                replaced = {(key, text) for key, text in found ^ expected if key == "db" and not text.startswith("/m/")}
                excused |= {text for _, text in replaced & found if text.startswith("/data/")}
                found -= replaced
                expected -= replaced
                for product in (docker, weft):
                    product.compose("up", "-d", "--force-recreate", "db")
            for key, text in sorted(found ^ expected):
                is_extra = (key, text) in found
                if text not in excused and not is_announced(weft, key, text, is_extra):
                    raise Difference(f"{key} {'sees' if is_extra else 'lacks'} {text}")
                excused.add(text)
                verdict = "announced"
    except Difference as difference:
        # `down SERVICE` of Compose removes the network of a stopped container, which then cannot start.
        is_void = re.search(r"^\('docker-compose'.*network \w+ not found", str(difference), re.DOTALL)
        verdict = "void" if is_void else "FAILED"
        mounts = {key: service["volumes"] for key, service in contents["compose.yaml"]["services"].items()}
        print(f"seed {seed}: {difference}\n  after {steps[: number + 1]}\n  with {mounts}\n{weft.said[-1200:]}")
    for product in (docker, weft):
        product.compose("--profile", "tools", "down", "-v", "--remove-orphans")
    print(f"seed {seed}: {verdict}", flush=True)
    return verdict


def main():
    first, last = map(int, sys.argv[1].split("-"))
    with ThreadPoolExecutor(4) as pool:
        verdicts = list(pool.map(compare, range(first, last + 1)))
    print({verdict: verdicts.count(verdict) for verdict in set(verdicts)})
    sys.exit("FAILED" in verdicts)


main()
