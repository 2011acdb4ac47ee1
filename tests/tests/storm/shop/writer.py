"""Commits orders over a connection that stays open, and records each acknowledged one.

With an argument, it runs that statement in the container of the database, and prints the result.
"""

import random
import sys
import time
from contextlib import closing, suppress
from pathlib import Path

import psycopg2


def connect(host):
    password = Path("/run/secrets/password").read_text().strip()
    keepalive = {"keepalives_idle": 1, "keepalives_interval": 1, "tcp_user_timeout": 3000}
    database = psycopg2.connect(host=host, user="postgres", password=password, connect_timeout=10, **keepalive)
    database.autocommit = True
    return closing(database)


if sys.argv[1:]:
    with connect("127.0.0.1") as database, database.cursor() as cursor:
        cursor.execute(sys.argv[1])
        if cursor.description:
            print("\n".join(str(order) for (order,) in cursor))
    sys.exit()

with Path("/witness/commits").open("ab", buffering=0) as commits:
    while True:
        with suppress(psycopg2.Error), connect("db") as database, database.cursor() as cursor:
            while True:
                order = random.getrandbits(62)
                cursor.execute("INSERT INTO orders VALUES (%s)", [order])
                commits.write(b"%d\n" % order)
                time.sleep(0.03)
        time.sleep(0.2)
