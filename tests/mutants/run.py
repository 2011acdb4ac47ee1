#!/usr/bin/env python3
"""Plants the bugs of bugs.toml in a copy of the sources, and checks that the simulation finds each.

Arguments select the bugs whose names contain one of them.
"""

import json
import os
import shutil
import subprocess
import sys
import tempfile
import tomllib
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
# The seeds of the simulation without WEFT_SOAK.
SEEDS = range(1, 51)


def replace(path: Path, old: str, new: str) -> None:
    text = path.read_text()
    if text.count(old) != 1:
        sys.exit(f"error: {path} has {old!r} {text.count(old)} times\nhint: update bugs.toml")
    path.write_text(text.replace(old, new))


def build(copy: Path, bugs: dict[str, dict[str, str]]) -> str:
    """Builds the simulation once, with a switch for each bug, and returns its path."""
    shutil.copytree(ROOT, copy, symlinks=True, ignore=shutil.ignore_patterns("target", ".git"))
    # With another version, the copy shares the built libraries but never replaces our own crates.
    manifest = copy / "Cargo.toml"
    version = tomllib.loads(manifest.read_text())["workspace"]["package"]["version"]
    replace(manifest, f'\nversion = "{version}"', f'\nversion = "{version}-mutants"')
    for name, bug in bugs.items():
        switch = f'std::env::var("WEFT_BUG").is_ok_and(|bug| bug == {json.dumps(name)})'
        new = bug["new"].replace("BUG", switch).replace("SAME", bug["old"])
        replace(copy / bug["file"], bug["old"], new)
    command = ["cargo", "test", "--workspace", "--test", "simulation", "--no-run", "--quiet"]
    command += ["--message-format=json-render-diagnostics", f"--target-dir={ROOT / 'target'}"]
    messages = map(json.loads, subprocess.check_output(command, cwd=copy).splitlines())
    return next(it["executable"] for it in messages if it.get("target", {}).get("name") == "simulation")


def fails(program: str, bug: str, seed: int) -> bool:
    env = os.environ | {"WEFT_BUG": bug, "WEFT_SEED": str(seed)}
    command = [program, "one_seed", "--exact", "--ignored", "--test-threads=1"]
    return subprocess.run(command, env=env, capture_output=True, check=False).returncode != 0


def rollouts_fail(program: str, bug: str) -> bool:
    command = [program, "rollouts_keep_the_rules", "--exact"]
    env = os.environ | {"WEFT_BUG": bug}
    return subprocess.run(command, env=env, capture_output=True, check=False).returncode != 0


def main() -> None:
    bugs = tomllib.loads(Path(__file__).with_name("bugs.toml").read_text())
    with tempfile.TemporaryDirectory() as directory:
        program = build(Path(directory) / "weft", bugs)
    if rollouts_fail(program, ""):
        sys.exit("error: the simulation of rollouts also fails without a planted bug")
    found = set()
    for bug in filter(lambda bug: any(word in bug for word in sys.argv[1:] or [""]), bugs):
        if "/controller/" in bugs[bug]["file"] and rollouts_fail(program, bug):
            print(f"{bug}: found by the simulation of rollouts", flush=True)
            continue
        seed = next((seed for seed in SEEDS if fails(program, bug, seed)), None)
        print(f"{bug}: {f'found by seed {seed}' if seed else 'NOT FOUND'}", flush=True)
        found.add(seed)
    for seed in filter(None, found):
        if fails(program, "", seed):
            sys.exit(f"error: seed {seed} also fails without a planted bug")
    sys.exit(None in found)


if __name__ == "__main__":
    main()
