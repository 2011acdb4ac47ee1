"""A site that uses PostgreSQL, Redis and uploads. The file /release says how it behaves."""

import socket
import sys
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

import psycopg2

RELEASE = Path("/release").read_text().strip()
database = psycopg2.connect("host=db user=postgres")
database.autocommit = True


class Handler(BaseHTTPRequestHandler):
    def do_GET(self):
        database.cursor().execute(f"SELECT * FROM {RELEASE}")
        with socket.create_connection(("redis", 6379)) as redis:
            redis.sendall(b"INCR visits\r\n")
            assert redis.recv(32).startswith(b":")
        Path("/uploads", RELEASE).touch()
        self.send_response(500 if RELEASE == "failing" else 200)
        self.end_headers()
        self.wfile.write(RELEASE.encode())


if sys.argv[1] == "migrate":
    database.cursor().execute(f"CREATE TABLE {RELEASE} ()")
else:
    ThreadingHTTPServer(("", 8000), Handler).serve_forever()
