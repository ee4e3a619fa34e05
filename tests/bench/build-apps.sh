#!/bin/sh
# Builds the applications of the clients' benchmark into bin. Its argument is the commit of the release to compare with.
set -eu

bin=$PWD/bin
go build -o "$bin/bench-app" ./tests/bench/app/dht
go -C tests/bench/app/peers build -o "$bin/bench-app-peers" .

# Today's application is built within the release's source, and so with its client.
source=$(mktemp -d)
trap 'rm -rf "$source"' EXIT
git archive "$1" | tar -x -C "$source"
rm -rf "$source/tests/bench/app"
cp -R tests/bench/app "$source/tests/bench"
go -C "$source" build -o "$bin/bench-app-release" ./tests/bench/app/dht
go -C "$source" build -o "$bin/dht-release" ./cmd/dht

# The scripts load our clients from bin, where the store for Express finds express-session.
rm -rf "$bin/clients"
mkdir -p "$bin/clients/dht" "$bin/clients/release"
cp -R httpapi/client/javascript httpapi/client/python "$bin/clients/dht"
cp -R "$source/httpapi/client/javascript" "$source/httpapi/client/python" "$bin/clients/release"
echo '{"type": "module"}' >"$bin/clients/package.json"
