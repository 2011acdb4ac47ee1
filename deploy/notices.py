#!/usr/bin/env python3
"""Prints the licences of the libraries in the program, each text once."""

import json
import re
import subprocess
from pathlib import Path

ROOT = Path(__file__).resolve().parent.parent
TARGETS = ["x86_64-unknown-linux-gnu", "aarch64-unknown-linux-gnu"]
LICENCE = re.compile(r"(licen[cs]e|copying|copyright|notice)(?!.*\.rs$)", re.IGNORECASE)
# The static programs contain these parts of the system that builds them.
SYSTEM = ["/usr/share/doc/libc6/copyright", "/usr/share/common-licenses/LGPL-2.1"]


def cargo(*arguments: str) -> str:
    return subprocess.check_output(["cargo", *arguments, "--locked"], cwd=ROOT, text=True)


def main() -> None:
    targets = [f"--target={target}" for target in TARGETS]
    programs = ["--package=weft", "--package=weft-shim", "--features=weft/jemalloc"]
    tree = cargo("tree", *programs, "--edges=normal,no-proc-macro", "--prefix=none", *targets)
    linked = {" ".join(line.split()[:2]) for line in tree.splitlines()}
    users = {(ROOT / "LICENSE").read_text().strip(): ["Weft", "the standard library of Rust"]}
    print("Weft contains these libraries. The source of each is at https://crates.io/crates/NAME.\n")
    for package in json.loads(cargo("metadata", "--format-version=1"))["packages"]:
        name = f"{package['name']} v{package['version']}"
        if not package["source"] or name not in linked:
            continue
        files = Path(package["manifest_path"]).parent.rglob("*")
        texts = {file.read_text(errors="replace").strip() for file in files if LICENCE.match(file.name) and file.is_file()}
        origin = "" if texts else f" (by {', '.join(package['authors']) or 'its authors'}; see {package['repository']})"
        print(f"{name}: {package['license']}{origin}")
        for text in sorted(texts):
            users.setdefault(text, []).append(name)
    for path in SYSTEM:
        users[Path(path).read_text().strip()] = ["the GNU C Library"]
    for text, names in users.items():
        print(f"\n{'=' * 80}\n{', '.join(names)}\n\n{text}")


if __name__ == "__main__":
    main()
