"""Finds the daemon as the command line does: by arguments, variables and saved contexts."""

import json
import os
from dataclasses import dataclass
from pathlib import Path

from .errors import SettingsError

DEFAULT_HOST = "unix:///run/weft/weft.sock"
DEFAULT_CONTEXT = "default"

File = str | os.PathLike[str]


@dataclass(frozen=True)
class Endpoint:
    """Address of a daemon, with the files that `tcp://` needs."""

    host: str
    ca: File | None = None
    cert: File | None = None
    key: File | None = None
    #: ID of the cluster that the daemon must be in.
    cluster: str | None = None


def find(context: str | None = None) -> Endpoint:
    """Returns the endpoint of `context`, or else of WEFT_HOST, WEFT_CONTEXT, the current context or this host."""
    if not context and (host := os.environ.get("WEFT_HOST")):
        return Endpoint(host)
    name = context or os.environ.get("WEFT_CONTEXT")
    if name == DEFAULT_CONTEXT:
        return Endpoint(DEFAULT_HOST)
    path = Path(os.environ.get("XDG_CONFIG_HOME") or Path.home() / ".config", "weft/contexts.json")
    try:
        saved = json.loads(path.read_bytes()) if path.exists() else {}
        name = name or saved.get("current") or DEFAULT_CONTEXT
        if name == DEFAULT_CONTEXT:
            return Endpoint(DEFAULT_HOST)
        if (found := saved.get("contexts", {}).get(name)) is None:
            raise SettingsError(f"context {name}: no such context", "weft context ls")
        known = saved.get("clusters", {}).get(name, {})
        return Endpoint(found["Host"], found.get("Ca"), found.get("Cert"), found.get("Key"), known.get("cluster"))
    except (OSError, ValueError, LookupError, TypeError, AttributeError) as error:
        raise SettingsError(f"{path}: cannot read the contexts: {error!r}", "weft context ls") from error
