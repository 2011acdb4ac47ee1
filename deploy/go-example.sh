#!/bin/bash
# Builds the example of clients/go as target/go/deploy, with Debian's Go and its libraries.
set -euo pipefail
cd "$(dirname "$0")/.."

DEBIAN_FRONTEND=noninteractive apt-get install -y -qq --no-install-recommends golang-go golang-google-grpc-dev \
  golang-github-golang-protobuf-1-5-dev \
  golang-google-protobuf-dev libprotobuf-dev protobuf-compiler protoc-gen-go protoc-gen-go-grpc </dev/null >/dev/null
export GO111MODULE=off GOPATH=$PWD/target/go:/usr/share/gocode
rm -rf target/go
mkdir -p target/go/src/deploy
cp clients/go/*.go target/go/src/deploy
ln -s "$PWD/proto" target/go/proto
cd target/go/src/deploy
[ -z "$(gofmt -l .)" ] || { gofmt -d . && exit 1; }
go generate main.go
go build -o ../../deploy
