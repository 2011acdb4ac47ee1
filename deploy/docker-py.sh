#!/bin/bash
# Downloads the tests of docker-py and what they need from PyPI to target/docker-py.
set -euo pipefail
cd "$(dirname "$0")/.."

# Later source distributions have no tests.
release=7.0.0
checksum=323736fb92cd9418fc5e7133bc953e11a9da04f4483f828b527db553f1e7e5a3
directory=target/docker-py
[ ! -d $directory/source ] || exit 0

/usr/bin/python3 -m venv $directory/venv
cd $directory
# This release of docker-py does not work with requests 2.32.
venv/bin/pip install -q pytest pytest-timeout requests==2.31.0 packaging paramiko websocket-client
venv/bin/pip download -q --no-binary docker --no-deps docker==$release
echo "$checksum  docker-$release.tar.gz" | sha256sum --quiet -c
tar --no-same-owner -xf docker-$release.tar.gz
mv docker-$release source
