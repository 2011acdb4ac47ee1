"""Runs the scenarios in pkg/e2e of docker/compose on Weft, and compares the results with compose_scenarios.txt.

usage: compose_scenarios.py CHECKOUT

A scenario is a chain of calls in Go, which Python's parser reads after a few substitutions. Its steps for the `docker`
command are left out, as are its checks of Docker's labels, images and ended one-off containers. It then passes `partly`.
"""

import ast
import json
import operator
import os
import re
import shutil
import subprocess
import sys
import tempfile
import time
from collections import Counter, namedtuple
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

SUITE = Path(sys.argv[1], "pkg/e2e")
# Features that Weft does not want, and the tools for Docker's image store.
UNWANTED_KEYS = re.compile(r"^\s*(post_start|pre_start|pre_stop|provider|models|develop):", re.MULTILINE)
UNWANTED_FILES = re.compile("bridge|commit|export|image|model|multiplatform|provider|publish|watch")
REFUSAL = re.compile("error: .*(unexpected argument|unrecognized subcommand|unsupported|not supported|cannot be used).*")
OPERATORS = {ast.Add: operator.add, ast.Mult: operator.mul}

Call = namedtuple("Call", "name arguments options")
Container = namedtuple("Container", "number id state")


class Result(Exception):
    """Ends a scenario, with a word and its evidence."""


def parse(go):
    tokens = []
    for token in re.findall(r'`[^`]*`|"(?:[^"\\]|\\.)*"|//[^\n]*|:=|\bconst |.', go, re.DOTALL):
        if token[0] == "`":
            tokens.append(repr(token.strip("`")))
        elif not token.startswith("//") and not (token == "\n" and tokens[-1:] == ["."]) and token not in ("\t", "const "):
            tokens.append("=" if token == ":=" else token)
    try:
        return ast.parse("".join(tokens)).body
    except SyntaxError as error:
        raise Result("unread", error.msg) from error


class Scenario:
    def __init__(self, name):
        self.project = name.lower()[4:34]
        self.folder = str(shutil.copytree(SUITE / "testdata" / name, Path.home() / "scenarios" / name))
        self.names = {"t": None, "time": None, "fmt": None, "filepath": None}
        self.variables = []
        self.before = {}
        self.output = None
        self.is_partial = False
        self.other_texts = []

    def evaluate(self, node):
        match node:
            case ast.Constant(value):
                return value
            case ast.Name(name) if name in self.names:
                return self.names[name]
            case ast.Attribute(ast.Name("time"), "Second" | "Minute" as unit):
                return 60 if unit == "Minute" else 1
            case ast.BinOp(left, sign, right):
                return OPERATORS[type(sign)](self.evaluate(left), self.evaluate(right))
            case ast.Expr(value):
                return self.evaluate(value)
            case ast.Assign([ast.Name(name)], value):
                return self.names.update({name: self.evaluate(value)})
            case ast.Call(ast.Name(name), arguments):
                return self if name == "NewScenario" else Call(name, list(map(self.evaluate, arguments)), {})
            case ast.Call(ast.Attribute(receiver, name), arguments):
                return self.method(self.evaluate(receiver), name, list(map(self.evaluate, arguments)))
        raise Result("unread", ast.unparse(node))

    def method(self, receiver, name, arguments):
        match name:
            case "WithEnv" | "WithStdin" | "MayFail" | "Within":
                receiver.options.setdefault(name, []).extend(arguments)
            case "Env":
                self.variables += arguments
            case "Step":
                self.step(*arguments[1:])
            case "Project":
                return self.project
            case "Dir":
                return self.folder
            case "TempDir":
                return tempfile.mkdtemp(dir=Path.home())
            case "Join":
                return os.path.join(*arguments)
            case "Sprintf":
                return arguments[0] % tuple(arguments[1:])
            case _ if name not in ("Defer", "Requires"):
                raise Result("unread", name)
        return receiver

    def weft(self, *words, variables=(), text=""):
        command = ["timeout", "200", "env", *self.variables, *variables, os.environ["WEFT"], *words]
        return subprocess.run(command, input=text, capture_output=True, text=True, check=False)

    def containers(self):
        """Returns the newest task of each slot, by service."""
        found = {}
        for line in self.weft("stack", "ps", "--format=json", self.project).stdout.splitlines():
            task = json.loads(line)
            key, number = re.search(rf"{self.project}_(.*)\.(\d+)", task["Name"]).groups()
            word = task["CurrentState"].split()[0]
            state = dict.fromkeys(["Complete", "Failed", "Shutdown"], "exited").get(word, "created")
            slots = found.setdefault(key, [])
            if task["DesiredState"] != "Remove" and all(other.number != int(number) for other in slots):
                slots.append(Container(int(number), task["ID"], "running" if word in ("Running", "Starting") else state))
        # A service that was created as stopped has no task yet.
        services = self.weft("stack", "services", "--format={{.Name}} {{.Replicas}}", self.project).stdout
        for key in re.findall(rf"{self.project}_(\S+) .*stopped", services):
            found.setdefault(key, [Container(1, "", "created")])
        return found

    def step(self, command, *checks):
        if command.name != "ComposeCmd":
            if command.arguments[0] == "rm":
                raise Result("unread", "it removes a container behind the back of Compose")
            self.is_partial = True
            return
        self.before = self.containers()
        self.output = self.weft(
            *("compose", "-p", self.project, "-f", f"{self.folder}/compose.yaml", *command.arguments),
            variables=command.options.get("WithEnv", []),
            text="".join(command.options.get("WithStdin", [])),
        )
        evidence = f"{command.arguments}: {(self.output.stdout + self.output.stderr)[-500:]!r}"
        if refusal := REFUSAL.search(self.output.stderr):
            raise Result("refused", refusal[0])
        if self.output.returncode and "MayFail" not in command.options:
            raise Result("fails", evidence)
        for check in checks:
            if self.holds(check):
                continue
            if not re.match("Output|Std", check.name):
                word = "announced" if re.search("^(warning|error)", self.output.stderr, re.MULTILINE) else "differs"
                raise Result(word, f"{check.name}{check.arguments} after {evidence}")
            self.other_texts.append(f"{check.name}{check.arguments} after {evidence}")

    def holds(self, check):
        text = self.output.stdout + self.output.stderr
        match [check.name, *check.arguments]:
            case ["Eventually", inner, seconds]:
                deadline = time.monotonic() + seconds
                while not self.holds(inner) and time.monotonic() < deadline:
                    time.sleep(0.5)
                return self.holds(inner)
            case ["OutputContains", part]:
                return part in text
            case ["OutputNotContains", part]:
                return part not in text
            case ["StdoutContains", part]:
                return part in self.output.stdout
            case ["StderrContains", part]:
                return part in self.output.stderr
            case ["OutputMatches", pattern]:
                return re.search(pattern, text)
            case ["OutputMatchesCount", pattern, count]:
                return len(re.findall(pattern, text)) == count
            case ["ExitCode", code]:
                return self.output.returncode == code
            case ["FileExists" | "FileContains", path, *parts]:
                return Path(path).exists() and all(part in Path(path).read_text() for part in parts)
            case [name, *_] if re.match("OneOff|Label|Image|builtOnce", name):
                self.is_partial = True
                return True
        return self.holds_for_containers(check)

    def hostnames(self, tasks):
        """A restart makes a new task, which has the host name of the one whose files it has."""
        return {self.weft("container", "inspect", "--format={{.Config.Hostname}}", task).stdout or task for task in tasks}

    def holds_for_containers(self, check):
        now = self.containers()

        def ids(containers, key):
            return {container.id for container in containers.get(key, [])}

        match [check.name, *check.arguments]:
            case ["ServiceState" | "ServiceHealthy", key, *state]:
                return {container.state for container in now.get(key, [])} == set(state or ["running"])
            case ["ServiceScale", key, count]:
                return len(ids(now, key)) == count
            case ["ServiceNotCreated", key]:
                return not ids(now, key)
            case ["ReplicaNumbers", key, *numbers]:
                return sorted(container.number for container in now.get(key, [])) == sorted(numbers)
            case ["NotRecreated", *keys]:
                return all(self.hostnames(ids(now, key)) == self.hostnames(ids(self.before, key)) for key in keys)
            case ["Recreated", *keys]:
                return all(ids(now, key).isdisjoint(ids(self.before, key)) for key in keys)
        raise Result("unread", check.name)


def play(name, body):
    scenario = Scenario(name)
    try:
        for statement in parse(body):
            scenario.evaluate(statement)
        word = "text" if scenario.other_texts else "partly" if scenario.is_partial else "same"
        evidence = " ".join(scenario.other_texts)
    except Result as result:
        word, evidence = result.args
    scenario.weft("stack", "rm", "--detach", scenario.project)
    print(name, word, evidence, flush=True)
    return word


def scenarios():
    for source in sorted(SUITE.glob("*_test.go")):
        for name, body in re.findall(r"\nfunc (Test\w+)\([^\n]*\n(.*?)\n}\n", source.read_text(), re.DOTALL):
            files = [file.read_text() for file in (SUITE / "testdata" / name).glob("*.yaml")]
            if files and not UNWANTED_FILES.match(source.name) and not any(map(UNWANTED_KEYS.search, files)):
                yield name, body


def main():
    lines = Path(__file__).with_suffix(".txt").read_text().splitlines()
    expected = dict(line.split()[:2] for line in lines if line.startswith("Test"))
    bodies = dict(scenarios())
    with ThreadPoolExecutor(3) as pool:
        results = dict(zip(bodies, pool.map(play, bodies, bodies.values())))
    print(Counter(results.values()))
    unexpected = {
        name: results.get(name, "missing")
        for name in results | expected
        if results.get(name) not in expected.get(name, "same|partly").split("|")
    }
    if unexpected:
        sys.exit(f"unexpected results: {unexpected}")


main()
