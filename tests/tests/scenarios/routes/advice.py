"""Serves the ACME directory in the argument, with the advice to renew every certificate at once (RFC 9773)."""

import json
import ssl
import sys
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from urllib.request import HTTPSHandler, ProxyHandler, build_opener

opener = build_opener(ProxyHandler({}), HTTPSHandler(context=ssl.create_default_context(cafile="server.pem")))
DIRECTORY = json.load(opener.open(sys.argv[1])) | {"renewalInfo": "https://10.99.0.254:14001/advice"}
ADVICE = {"suggestedWindow": {"start": "2020-01-01T00:00:00Z", "end": "2020-01-02T00:00:00Z"}}


class Handler(BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        body = json.dumps(DIRECTORY if self.path == "/dir" else ADVICE).encode()
        self.send_response(200)
        self.send_header("Retry-After", "21600")
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)


context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
context.load_cert_chain("server.pem", "server.key")
server = ThreadingHTTPServer(("10.99.0.254", 14001), Handler)
server.socket = context.wrap_socket(server.socket, server_side=True)
server.serve_forever()
