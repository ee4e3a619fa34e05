#!/bin/sh
# Builds etcd and NATS from their makers' source into bin, unless they are there.
set -eu

bin=$PWD/bin etcd=go.etcd.io/etcd/server/v3 nats=github.com/nats-io/nats-server/v2
if [ ! -x "$bin/etcd" ] || [ ! -x "$bin/nats-server" ]; then
	echo "build etcd and NATS (the first time this takes some minutes)"
	module=$(mktemp -d) # of their own: "go install" refuses etcd, since its go.mod replaces modules
	trap 'rm -rf "$module"' EXIT
	cd "$module"
	go mod init peers
	go get "$etcd@v3.7.4" "$nats@v2.15.3"
	go build -o "$bin/etcd" "$etcd"
	go build -o "$bin/nats-server" "$nats"
fi
