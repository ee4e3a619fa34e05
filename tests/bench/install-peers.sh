#!/bin/sh
# Installs what the bench compares with, where it is missing: Redis as Debian has it, and etcd and NATS from their makers'
# source, into bin. Where a machine runs services, Debian's package starts a Redis on its usual port. The bench leaves that one alone.
set -eu

if [ "${1-}" != --no-redis ] && ! command -v redis-server >/dev/null; then
	if ! command -v apt-get >/dev/null || [ "$(id -u)" -ne 0 ]; then
		echo "bench-peers: there is no redis-server; as root, on Debian: apt-get install redis-server" >&2
		exit 1
	fi
	apt-get update
	DEBIAN_FRONTEND=noninteractive apt-get install --yes --no-install-recommends redis-server
fi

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
