"""Generates the stubs in src/weft/v1 from the schema. Hatch runs it before each build."""

import os
import shutil
import subprocess
import sys
from pathlib import Path
from typing import Any

from hatchling.builders.hooks.plugin.interface import BuildHookInterface

HERE = Path(__file__).resolve().parent
SCHEMA = HERE.parent.parent / "proto"
STUBS = HERE / "src/weft/v1"


def generate() -> None:
    files = sorted(SCHEMA.glob("weft/v1/*.proto"))
    if not files:
        # A source distribution has the stubs instead of the schema.
        if STUBS.is_dir():
            return
        raise SystemExit(f"error: {SCHEMA} has no schema\nhint: build the package in a checkout of Weft")
    shutil.rmtree(STUBS, ignore_errors=True)
    outputs = [f"--{kind}_out={HERE / 'src'}" for kind in ("python", "grpc_python", "mypy", "mypy_grpc")]
    # protoc searches PATH for its plugins, and a virtual environment need not be activated.
    path = os.pathsep.join([os.environ.get("PATH", os.defpath), os.path.dirname(sys.executable)])
    command = [sys.executable, "-m", "grpc_tools.protoc", f"-I{SCHEMA}", "--mypy_opt=quiet", "--mypy_grpc_opt=quiet"]
    subprocess.run([*command, *outputs, *files], check=True, env={**os.environ, "PATH": path})
    (STUBS / "__init__.py").write_text('"""Messages and stubs of the API, generated from its schema."""\n')


class Hook(BuildHookInterface):  # type: ignore[type-arg]  # Releases of Hatch differ in the parameters.
    def initialize(self, version: str, build_data: dict[str, Any]) -> None:
        generate()


if __name__ == "__main__":
    generate()
