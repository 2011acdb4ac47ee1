"""A Docker network plugin that connects containers by a bridge. Usage: driver.py SOCKET"""

import json
import subprocess
import sys
from http.server import BaseHTTPRequestHandler
from socketserver import UnixStreamServer

networks = {}


def ip(line):
    subprocess.run(["ip", *line.split()], check=True)


def handle(method, call):
    bridge, link = "tb" + call.get("NetworkID", "")[:8], "tv" + call.get("EndpointID", "")[:8]
    if method == "CreateNetwork":
        options = call["Options"]["com.docker.network.generic"]
        networks[bridge] = (call["IPv4Data"][0]["Gateway"], options)
    gateway, options = networks.get(bridge, ("", {}))
    if method == options.get("refuse"):
        return {"Err": "refused on request"}
    match method:
        case "Activate":
            return {"Implements": ["NetworkDriver"]}
        case "GetCapabilities":
            return {"Scope": "local"}
        case "CreateNetwork":
            ip(f"link add {bridge} up address 02:00:00:00:00:01 type bridge")
            ip(f"address add {gateway} dev {bridge}")
        case "DeleteNetwork":
            ip(f"link del {bridge}")
        case "CreateEndpoint":
            ip(f"link add {link}h up master {bridge} type veth peer name {link}")
            return {"Interface": {"MacAddress": options.get("mac")}}
        case "DeleteEndpoint":
            ip(f"link del {link}")
        case "Join":
            return {
                "InterfaceName": {"SrcName": link, "DstPrefix": options.get("prefix", "eth")},
                "Gateway": gateway.split("/")[0],
                "StaticRoutes": [{"Destination": "192.0.2.0/24", "RouteType": 1}],
            }
    return {}


class Handler(BaseHTTPRequestHandler):
    def do_POST(self):
        body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        reply = handle(self.path.split(".")[1], json.loads(body or "{}") or {})
        self.send_response_only(200)
        self.end_headers()
        self.wfile.write(json.dumps(reply).encode())


UnixStreamServer(sys.argv[1], Handler).serve_forever()
