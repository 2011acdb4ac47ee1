"""A Docker plugin with a network driver of scope global and an address management driver.

Usage: driver.py SOCKET DIRECTORY

A network is a bridge on each node, with a VXLAN device that floods to the discovered nodes. With the option `gateway`
the bridge is the gateway, with `closed` the members get no way out, and with `tun` a link without a MAC address.
The options `mac` and `prefix` choose the members' MAC address and `DstPrefix`. With `inside`, the driver puts the link
into the sandbox itself, and names none.
Addresses are assigned from the top of a pool. With the option `placeholder`, a pool names itself as its gateway.

Files in DIRECTORY:
  calls  a line for each call: method and request
  held   the resources that exist now
  wrong  calls that the protocol does not allow, such as a second removal
  hang   written by the test: replies to this method wait while the file names it
  lower  written by the test: replies are in lower case
  macs   written by the test: addresses are assigned only to MAC addresses
"""

import ipaddress
import json
import subprocess
import sys
import threading
import time
from http.server import BaseHTTPRequestHandler
from pathlib import Path
from socketserver import ThreadingUnixStreamServer

directory = Path(sys.argv[2])
lock = threading.Lock()
held = {}
peers = set()
addresses = {}


class RefusedError(Exception):
    pass


def run(line):
    subprocess.run(line.split(), check=True)


def append(name, line):
    with (directory / name).open("a") as file:
        file.write(line + "\n")


def take(kind, name, value=None):
    if (kind, name) in held:
        raise ValueError(f"{kind} {name} exists")
    held[kind, name] = value


def names(kind):
    return [name for other, name in held if other == kind]


def flood(verb, networks, nodes):
    for network in networks:
        for node in nodes:
            run(f"bridge fdb {verb} 00:00:00:00:00:00 dev dx{network} dst {node}")


def network_driver(method, call):
    network, endpoint = call.get("NetworkID", "")[:8], call.get("EndpointID", "")[:8]
    node = call.get("DiscoveryData", {})
    match method:
        case "GetCapabilities":
            return {"Scope": "global"}
        case "AllocateNetwork":
            if "refuse" in call["Options"]:
                raise RefusedError("refused on request")
            take("allocation", network)
            return {"Options": {"vni": str(int(network[:5], 16) + 1)}}
        case "FreeNetwork":
            del held["allocation", network]
        case "DiscoverNew" if not node["Self"]:
            flood("append", names("network"), {node["Address"]} - peers)
            peers.add(node["Address"])
        case "DiscoverDelete" if not node["Self"]:
            peers.remove(node["Address"])
            flood("del", names("network"), [node["Address"]])
        case "CreateNetwork":
            options, gateway = call["Options"]["com.docker.network.generic"], call["IPv4Data"][0]["Gateway"]
            take("network", network, (options, gateway))
            run(f"ip link add db{network} up address 02:00:00:00:00:01 type bridge")
            run(f"ip link add dx{network} up master db{network} type vxlan id {options['vni']} dstport 4800")
            flood("append", [network], peers)
            if "gateway" in options:
                run(f"ip address add {gateway} dev db{network}")
        case "DeleteNetwork":
            if any(held["endpoint", name] == network for name in names("endpoint")):
                raise ValueError("the network has endpoints")
            del held["network", network]
            run(f"ip link del dx{network}")
            run(f"ip link del db{network}")
        case "CreateEndpoint" if "tun" in held["network", network][0]:
            take("endpoint", endpoint, network)
            run(f"ip tuntap add dv{endpoint} mode tun")
        case "CreateEndpoint":
            take("endpoint", endpoint, network)
            run(f"ip link add dh{endpoint} up master db{network} type veth peer name dv{endpoint}")
            addresses[endpoint] = call["Interface"]["Address"]
            return {"Interface": {"MacAddress": held["network", network][0].get("mac", "")}}
        case "DeleteEndpoint":
            if ("join", endpoint) in held:
                raise ValueError("the endpoint has not left")
            del held["endpoint", endpoint]
            # The pair is gone if its namespace has ended.
            subprocess.run(["ip", "link", "del", f"dh{endpoint}"], check=False)
        case "Join":
            take("join", endpoint)
            options, gateway = held["network", network]
            name = {"SrcName": f"dv{endpoint}", "DstPrefix": options.get("prefix", "eth")}
            if "inside" in options:
                run(f"ip link set dv{endpoint} netns {call['SandboxKey']} name own0")
                run(f"nsenter --net={call['SandboxKey']} ip address add {addresses[endpoint]} dev own0")
                run(f"nsenter --net={call['SandboxKey']} ip link set own0 up")
            return {
                "InterfaceName": None if "inside" in options else name,
                "Gateway": gateway.split("/")[0] if "gateway" in options else "",
                "StaticRoutes": [{"Destination": "224.0.0.0/4", "RouteType": 1}],
                "DisableGatewayService": "closed" in options,
            }
        case "Leave":
            del held["join", endpoint]
        case "ProgramExternalConnectivity":
            take("connectivity", endpoint)
        case "RevokeExternalConnectivity":
            del held["connectivity", endpoint]
    return {}


def ipam_driver(method, call):
    pool, needs_mac = call.get("PoolID"), (directory / "macs").exists()
    match method:
        case "GetCapabilities":
            return {"RequiresRequestReplay": (directory / "replay").exists(), "RequiresMACAddress": needs_mac}
        case "GetDefaultAddressSpaces":
            return {"LocalDefaultAddressSpace": "node", "GlobalDefaultAddressSpace": "all"}
        case "RequestPool":
            # The first offer is the network of the lab's hosts.
            offers = ["fd77::/120"] if call["V6"] else ["10.99.0.0/24", "10.77.0.0/24", "10.77.1.0/24"]
            free = [pool for pool in ([call["Pool"]] if call["Pool"] else offers) if ("pool", pool) not in held]
            if not free:
                raise RefusedError("no free pool")
            take("pool", free[0])
            data = {"com.docker.network.gateway": free[0]} if "placeholder" in call["Options"] else None
            return {"PoolID": free[0], "Pool": free[0], "Data": data}
        case "ReleasePool":
            del held["pool", pool]
        case "RequestAddress":
            keys = {"RequestAddressType", "com.docker.network.endpoint.macaddress"}
            if needs_mac and keys.isdisjoint(call["Options"]):
                raise RefusedError("no MAC address")
            prefix = ipaddress.ip_network(pool)
            offers = [call["Address"]] if call["Address"] else [str(host) for host in prefix.hosts()]
            free = [address for address in offers if ("address", address) not in held]
            if not free:
                raise RefusedError("no free address")
            take("address", free[-1])
            return {"Address": f"{free[-1]}/{prefix.prefixlen}"}
        case "ReleaseAddress":
            del held["address", call["Address"]]
    return {}


def answer(interface, method, call):
    append("calls", f"{method} {json.dumps(call, sort_keys=True)}")
    key = "Error" if interface == "IpamDriver" else "Err"
    try:
        if interface == "Plugin":
            return {"Implements": ["NetworkDriver", "IpamDriver"]}
        return ipam_driver(method, call) if interface == "IpamDriver" else network_driver(method, call)
    except RefusedError as error:
        return {key: str(error)}
    except (KeyError, ValueError, subprocess.CalledProcessError) as error:
        append("wrong", f"{method}: {error!r}")
        return {key: repr(error)}
    finally:
        (directory / "held.new").write_text("".join(f"{kind} {name}\n" for kind, name in sorted(held)))
        (directory / "held.new").replace(directory / "held")


class Handler(BaseHTTPRequestHandler):
    def do_POST(self):
        body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        interface, method = self.path.lstrip("/").split(".")
        with lock:
            reply = answer(interface, method, json.loads(body or "{}"))
        while (directory / "hang").read_text() == method:
            time.sleep(0.05)
        self.send_response_only(200)
        self.end_headers()
        text = json.dumps(reply)
        self.wfile.write((text.lower() if (directory / "lower").exists() else text).encode())


for name in ["calls", "held", "wrong", "hang"]:
    (directory / name).touch()
Path(sys.argv[1]).unlink(missing_ok=True)
ThreadingUnixStreamServer(sys.argv[1], Handler).serve_forever()
