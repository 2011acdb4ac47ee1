#!/bin/sh
# Starts PostgreSQL. Like the usual images, it creates a new database if the volume is empty.
set -eu
if [ -s "$PGDATA/PG_VERSION" ]; then
  echo "$NODE with data" >>/witness/starts
else
  echo "$NODE on an empty volume" >>/witness/starts
  initdb --auth scram-sha-256 --pwfile /run/secrets/password --no-locale --no-sync
  echo 'host all all all password' >>"$PGDATA/pg_hba.conf"
  echo 'CREATE TABLE orders (id bigint PRIMARY KEY)' | postgres --single postgres
fi
exec postgres -c 'listen_addresses=*' -c unix_socket_directories= -c jit=off -c max_connections=200
