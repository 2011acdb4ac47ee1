"""Connections through ssh(1), which runs `weft system dial-stdio` on the other host."""

import contextlib
import re
import shlex
import shutil
import socket
import subprocess
import tempfile
import threading

from .errors import SettingsError


class Tunnel:
    """A Unix socket that starts ssh for each connection, because gRPC cannot use a pipe."""

    def __init__(self, address: str) -> None:
        login, _, remote = address.partition("/")
        if not re.fullmatch(r"(\w[\w.-]*@)?[\w\[][\w.:\[\]-]*", login, re.ASCII):
            raise SettingsError(f"host ssh://{address}: expected ssh://[USER@]HOST[:PORT][/SOCKET]")
        if not shutil.which("ssh"):
            raise SettingsError(f"host ssh://{address}: ssh is not installed")
        host = [f"--host=unix:///{remote}"] if remote else []
        self._command = ["ssh", "-T", "--", f"ssh://{login}", shlex.join(["weft", *host, "system", "dial-stdio"])]
        # TMPDIR may be too long for the address of a socket. Only this user can enter the directory.
        self._directory = tempfile.TemporaryDirectory(prefix="weft-ssh.", dir="/tmp")
        self.path = f"{self._directory.name}/socket"
        self._listener = socket.socket(socket.AF_UNIX)
        self._listener.bind(self.path)
        self._listener.listen()
        threading.Thread(target=self._accept, daemon=True).start()

    def close(self) -> None:
        with contextlib.suppress(OSError):
            self._listener.shutdown(socket.SHUT_RDWR)
        self._listener.close()
        self._directory.cleanup()

    def _accept(self) -> None:
        with contextlib.suppress(OSError):
            while True:
                with self._listener.accept()[0] as connection:
                    # ssh ends when gRPC closes the connection.
                    ssh = subprocess.Popen(self._command, stdin=connection.fileno(), stdout=connection.fileno())
                threading.Thread(target=ssh.wait, daemon=True).start()
