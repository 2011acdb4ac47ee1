"""Pushes an image of the shop to a registry: publish.py DIRECTORY REGISTRY SERVICE TAG [FAULT]

All images share one layer with Debian's programs, which the first call builds. DIRECTORY keeps its description.
"""

import hashlib
import io
import json
import subprocess
import sys
import sysconfig
import tarfile
from pathlib import Path
from urllib.request import ProxyHandler, Request, build_opener

HERE = Path(__file__).parent
# deploy/setup.sh unpacks the packages that this host lacks.
UNPACKED = Path("/usr/local/lib/weft-tests/servers")
ROOTS = [UNPACKED, Path("/")]
POSTGRES_USER = 999
DATA = "var/lib/postgresql/data"
SECOND = 10**9
OCI = "application/vnd.oci.image"


def find(pattern):
    for root in ROOTS:
        if found := sorted(root.glob(pattern)):
            return found[-1]
    sys.exit(f"error: {pattern} is missing\nhint: deploy/setup.sh test")


def inside(path):
    """Returns the name in the image of a file of this host."""
    return str(path).removeprefix(str(UNPACKED)).lstrip("/")


def libraries(programs):
    triplet = sysconfig.get_config_var("MULTIARCH")
    environment = {"LD_LIBRARY_PATH": f"{UNPACKED}/usr/lib/{triplet}:{UNPACKED}/lib/{triplet}"}
    listed = subprocess.run(["/usr/bin/ldd", *programs], env=environment, capture_output=True, text=True, check=True)
    return {Path(word) for word in listed.stdout.split() if word.startswith("/") and not word.endswith(":")}


def build_layer():
    postgres = find("usr/lib/postgresql/*/bin/postgres").parent.parent
    stdlib = Path(sysconfig.get_path("stdlib"))
    driver = find("usr/lib/python3/dist-packages/psycopg2")
    programs = [
        postgres / "bin/postgres",
        postgres / "bin/initdb",
        postgres / "lib/plpgsql.so",
        postgres / "lib/dict_snowball.so",
        find(f"usr/lib/postgresql/{postgres.name}/bin/pg_isready"),
        find("usr/sbin/nginx"),
        Path(sys.executable),
    ]
    # Debian's redis-server is a link to this program.
    redis = find("usr/bin/redis-check-rdb")
    modules = [*stdlib.glob("lib-dynload/*.so"), *driver.glob("*.so")]
    trees = [stdlib, driver, find(f"usr/share/postgresql/{postgres.name}")]
    unused = {"test", "man", "distutils", "lib2to3", "pydoc_data", "sitecustomize.py"}

    def wanted(entry):
        name = Path(entry.name).name
        return None if name in unused or name.startswith("config-") else entry

    archive = io.BytesIO()
    with tarfile.open(fileobj=archive, mode="w", dereference=True) as tar:

        def add(name, text="", **fields):
            entry = tarfile.TarInfo(name)
            entry.size = len(text)
            for field, value in fields.items():
                setattr(entry, field, value)
            tar.addfile(entry, io.BytesIO(text.encode()))

        for path in [*programs, *sorted(libraries([*programs, redis, *modules])), *trees]:
            tar.add(path, inside(path), filter=wanted)
        tar.add(redis, "bin/redis-server")
        tar.add("/bin/busybox", "bin/busybox")
        for name in ("sh", "sleep", "wget"):
            add(f"bin/{name}", type=tarfile.SYMTYPE, linkname="busybox")
        for name in ("app.py", "database.sh", "writer.py"):
            tar.add(HERE / name, name)
        for name in ("tmp", "var/lib/nginx", "var/log/nginx"):
            add(name, type=tarfile.DIRTYPE, mode=0o1777)
        add(DATA, type=tarfile.DIRTYPE, mode=0o700, uid=POSTGRES_USER)
        users = {"root": 0, "postgres": POSTGRES_USER, "nobody": 65534}
        add("etc/passwd", "".join(f"{name}:x:{n}:{n}::/:/bin/sh\n" for name, n in users.items()))
        add("etc/group", "root:x:0:\nnogroup:x:65534:\n")
        add("etc/nsswitch.conf", "hosts: files dns\n")
    return archive.getvalue(), f"/bin:/usr/bin:/usr/sbin:/{inside(postgres)}/bin"


def settings(service, fault):
    def check(command, timeout, start_period):
        times = {"Interval": SECOND, "Timeout": timeout * SECOND, "StartPeriod": start_period * SECOND}
        return {"Test": ["CMD", *command.split()], "Retries": 3, **times}

    config = {
        "proxy": {"Cmd": ["nginx", "-c", "/etc/nginx.conf"], "StopSignal": "SIGQUIT"},
        "app": {
            "Cmd": [sys.executable, "/app.py"],
            "User": "nobody",
            "Healthcheck": check("wget -q -O /dev/null http://127.0.0.1:8000/health", timeout=2, start_period=4),
        },
        "db": {
            "Cmd": ["sh", "/database.sh"],
            "User": "postgres",
            "StopSignal": "SIGINT",
            "Volumes": {f"/{DATA}": {}},
            # A busy disk holds up the database for seconds.
            "Healthcheck": check("pg_isready -h 127.0.0.1 -t 15", timeout=15, start_period=60),
        },
        "cache": {"Cmd": ["redis-server", "--protected-mode", "no", "--save", ""]},
    }[service]
    if fault == "crashes":
        config["Cmd"] = ["sh", "-c", "sleep 1; exit 1"]
    return config


def main(directory, registry, service, tag, fault=""):
    def send(method, path, data=b"", kind="application/octet-stream"):
        url = path if "://" in path else f"http://{registry}/v2/{service}/{path}"
        return build_opener(ProxyHandler({})).open(Request(url, data, {"Content-Type": kind}, method=method))

    def upload(data, kind):
        digest = "sha256:" + hashlib.sha256(data).hexdigest()
        send("PUT", f"{send('POST', 'blobs/uploads/').headers['Location']}&digest={digest}", data)
        return {"mediaType": f"{OCI}.{kind}", "digest": digest, "size": len(data)}

    kept = Path(directory) / "layer.json"
    if not kept.exists():
        data, path = build_layer()
        kept.write_text(json.dumps([upload(data, "layer.v1.tar"), path, service]))
    layer, path, owner = json.loads(kept.read_text())
    send("POST", f"blobs/uploads/?mount={layer['digest']}&from={owner}")

    environment = [f"PATH={path}", f"PGDATA=/{DATA}", f"RELEASE={tag}", f"FAULT={fault}"]
    config = {
        "architecture": subprocess.check_output(["dpkg", "--print-architecture"], text=True).strip(),
        "os": "linux",
        "config": {**settings(service, fault), "Env": environment},
        "rootfs": {"type": "layers", "diff_ids": [layer["digest"]]},
    }
    kind = f"{OCI}.manifest.v1+json"
    described = upload(json.dumps(config).encode(), "config.v1+json")
    manifest = {"schemaVersion": 2, "mediaType": kind, "config": described, "layers": [layer]}
    send("PUT", f"manifests/{tag}", json.dumps(manifest).encode(), kind)


main(*sys.argv[1:])
