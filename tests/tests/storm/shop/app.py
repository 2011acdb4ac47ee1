"""A shop: PUT /orders/ID commits an order, GET /orders lists them, and GET /visit uses only the cache.

FAULT makes it a bad release: `sick` fails its health check, and `dies` and `hangs` do so after they have served.
"""

import os
import signal
import socket
import sys
import threading
import time
from contextlib import closing
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

import psycopg2

FAULT = os.environ["FAULT"]
GOOD_SECONDS = 3
TIMEOUT = 10
healthy = threading.Event()
hanging = threading.Event()


def query(statement, *values):
    password = Path("/run/secrets/password").read_text().strip()
    database = psycopg2.connect(host="db", user="postgres", password=password, connect_timeout=TIMEOUT)
    # The inner block commits.
    with closing(database), database, database.cursor() as cursor:
        cursor.execute(statement, values)
        return cursor.fetchall() if cursor.description else []


def count_visit():
    with socket.create_connection(("cache", 6379), TIMEOUT) as cache:
        cache.sendall(b"INCR visits\r\n")
        reply = cache.recv(64)
    if not reply.startswith(b":"):
        raise OSError(f"the cache answered {reply!r}")


def fail_later():
    healthy.wait()
    time.sleep(GOOD_SECONDS)
    if FAULT == "dies":
        os._exit(1)
    hanging.set()


class Shop(BaseHTTPRequestHandler):
    def answer(self):
        if self.path == "/health":
            healthy.set()
            return (503 if FAULT == "sick" else 200), ""
        if self.path == "/orders":
            return 200, " ".join(str(order) for (order,) in query("SELECT id FROM orders"))
        if self.path == "/visit":
            count_visit()
        else:
            query("INSERT INTO orders VALUES (%s) ON CONFLICT DO NOTHING", int(self.path.removeprefix("/orders/")))
        return 200, socket.gethostname()

    def do_GET(self):
        while hanging.is_set():
            time.sleep(60)
        try:
            status, text = self.answer()
        except (OSError, psycopg2.Error) as error:
            status, text = 500, f"{socket.gethostname()}: {error}"
        self.send_response(status)
        self.end_headers()
        self.wfile.write(text.encode())

    do_PUT = do_GET

    def log_message(self, *_):
        pass


class Server(ThreadingHTTPServer):
    request_queue_size = 128


signal.signal(signal.SIGTERM, lambda *_: sys.exit(0))
if FAULT in ("dies", "hangs"):
    threading.Thread(target=fail_later, daemon=True).start()
Server(("", 8000), Shop).serve_forever()
