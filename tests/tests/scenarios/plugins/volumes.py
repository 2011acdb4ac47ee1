"""A Docker volume plugin whose volumes are directories in $DATA, bound below $MOUNTS.

Usage: volumes.py SOCKET|PORT [CERTIFICATE-AND-KEY]

$DATA/.calls has a line for each Mount and Unmount. The methods in $DATA/.hang wait.
"""

import json
import os
import shutil
import ssl
import subprocess
import sys
import time
from http.server import BaseHTTPRequestHandler
from pathlib import Path
from socketserver import ThreadingTCPServer, ThreadingUnixStreamServer

DATA, MOUNTS = Path(os.environ["DATA"]), Path(os.environ["MOUNTS"])


def describe(name):
    return {"Name": name, "Mountpoint": str(MOUNTS / name), "Status": {"pid": os.getpid()}}


def record(method, call):
    with open(DATA / ".calls", "a") as calls:
        print(method, call["Name"], call["ID"], file=calls)


def users(name):
    lines = [line.split() for line in (DATA / ".calls").read_text().splitlines()]
    last = {mount: method for method, volume, mount in lines if volume == name}
    return [mount for mount, method in last.items() if method == "Mount"]


def hangs(method):
    try:
        return method in (DATA / ".hang").read_text().split()
    except FileNotFoundError:
        return False


def handle(method, call):
    name = call.get("Name", "")
    data, point = DATA / name, MOUNTS / name
    if method in ("Mount", "Unmount"):
        record(method, call)
    while hangs(method):
        time.sleep(0.05)
    if method in ("Get", "Remove", "Mount") and not data.exists():
        return {"Err": "no such volume"}
    match method:
        case "Activate":
            return {"Implements": ["VolumeDriver"]}
        case "Capabilities":
            return {"Capabilities": {"Scope": os.environ.get("SCOPE", "local")}}
        case "Create":
            options = call["Opts"] or {}
            if "refuse" in options:
                return {"Err": "refused on request"}
            data.mkdir(exist_ok=True)
            for key, value in options.items():
                (data / key).write_text(value)
        case "Get":
            return {"Volume": describe(name)}
        case "List":
            return {"Volumes": [describe(path.name) for path in DATA.iterdir() if path.is_dir()]}
        case "Remove":
            shutil.rmtree(data)
        case "Mount":
            point.mkdir(parents=True, exist_ok=True)
            if not point.samefile(data):
                subprocess.run(["mount", "--bind", data, point], check=True)
            return {"Mountpoint": str(point)}
        case "Unmount" if not users(name):
            subprocess.run(["umount", point], check=False)
    return {}


class Handler(BaseHTTPRequestHandler):
    def do_POST(self):
        body = self.rfile.read(int(self.headers["Content-Length"]))
        reply = handle(self.path.split(".")[1], json.loads(body or "{}"))
        self.send_response_only(500 if "Err" in reply else 200)
        self.end_headers()
        self.wfile.write(json.dumps(reply).encode())


if os.environ.get("FAIL"):
    sys.exit("failed on request")
if sys.argv[1].isdigit():
    server = ThreadingTCPServer(("127.0.0.1", int(sys.argv[1])), Handler)
    if sys.argv[2:]:
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        context.load_cert_chain(sys.argv[2])
        server.socket = context.wrap_socket(server.socket, server_side=True)
else:
    Path(sys.argv[1]).unlink(missing_ok=True)
    server = ThreadingUnixStreamServer(sys.argv[1], Handler)
server.serve_forever()
