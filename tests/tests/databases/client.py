"""Writes and reads numbered records.

    client.py KIND write HOST...   for ever; appends `HOST NUMBER TIME` to /out/acks for each acknowledgement
    client.py KIND read HOST       prints the numbers that one member has
"""

import itertools
import sys
import threading
import time
from pathlib import Path

PASSWORD = Path("/run/secrets/db_password").read_text().strip()
INTERVAL = 0.1
CONNECT_TIMEOUT = 2
# A client waits long for an answer, so that a connection that Weft fails to end shows as a pause.
TIMEOUT = 90
TABLE = "create table if not exists records (number bigint primary key)"


class Sql:
    has_table = False

    def query(self, text):
        with self.connection.cursor() as cursor:
            cursor.execute(text)
            return [row[0] for row in cursor] if cursor.description else []

    def write(self, number):
        if not Sql.has_table:
            self.query(TABLE)
            Sql.has_table = True
        self.query(f"insert into records values ({number})")
        return True

    def read(self):
        return self.query("select number from records")


class Postgresql(Sql):
    def __init__(self, host):
        import psycopg2

        self.connection = psycopg2.connect(
            host=host,
            user="postgres",
            password=PASSWORD,
            connect_timeout=CONNECT_TIMEOUT,
            keepalives_idle=TIMEOUT,
            tcp_user_timeout=TIMEOUT * 1000,
        )
        self.connection.autocommit = True

    def write(self, number):
        return self.query("select pg_is_in_recovery()") == [False] and super().write(number)


class Galera(Sql):
    def __init__(self, host):
        import pymysql

        self.connection = pymysql.connect(
            host=host,
            user="app",
            password=PASSWORD,
            database="app",
            autocommit=True,
            connect_timeout=CONNECT_TIMEOUT,
            read_timeout=TIMEOUT,
        )


class Redis:
    def __init__(self, host):
        import redis

        # The usual client would connect again unnoticed, and WAIT counts only the writes of its connection.
        self.connection = redis.Connection(
            host, password=PASSWORD, socket_connect_timeout=CONNECT_TIMEOUT, socket_timeout=TIMEOUT
        )
        self.refusal = redis.ResponseError

    def query(self, *words):
        self.connection.send_command(*words)
        return self.connection.read_response()

    def write(self, number):
        try:
            self.query("SADD", "records", number)
            return self.query("WAIT", 1, 1000) > 0
        except self.refusal:
            return False

    def read(self):
        return [int(number) for number in self.query("SMEMBERS", "records")]


def write(kind, host, numbers):
    """Keeps a connection to a member that only reads, as a pool does."""
    client = None
    last_error = None
    with open("/out/acks", "a", buffering=1) as acks:
        for number in numbers:
            try:
                client = client or kind(host)
                if client.write(number):
                    acks.write(f"{host} {number} {time.time()}\n")
                    last_error = None
            except Exception as error:  # noqa: BLE001 - each library has its own errors
                client = None
                if repr(error) != last_error:
                    last_error = repr(error)
                    print(host, last_error, flush=True)
            time.sleep(INTERVAL)


def main(name, action, *hosts):
    kind = {"postgresql": Postgresql, "redis": Redis, "galera": Galera}[name]
    if action == "read":
        print(*kind(hosts[0]).read())
        return
    for index, host in enumerate(hosts):
        threading.Thread(target=write, args=(kind, host, itertools.count(index, len(hosts)))).start()
    threading.Event().wait()


main(*sys.argv[1:])
