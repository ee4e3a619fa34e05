#!/bin/sh
# Builds etcd from its makers' source into bin, unless it is there.
set -eu

bin=$PWD/bin etcd=go.etcd.io/etcd/server/v3
if [ ! -x "$bin/etcd" ]; then
	echo "build etcd (the first time this takes some minutes)"
	module=$(mktemp -d) # of its own: "go install" refuses etcd, since its go.mod replaces modules
	trap 'rm -rf "$module"' EXIT
	cd "$module"
	go mod init peers
	go get "$etcd@v3.7.5"
	go build -o "$bin/etcd" "$etcd"
fi
