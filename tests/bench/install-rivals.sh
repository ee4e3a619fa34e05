#!/bin/sh
# Installs PostgreSQL, Redis, and their drivers for Python and Node, into bin/rivals and bin/node_modules. They come from
# conda-forge if there is micromamba. Otherwise Debian's packages must be installed, which are older.
set -eu

rivals=$PWD/bin/rivals

from_conda_forge() {
	# PostgreSQL does not run as root, and its user may not be allowed into root's clone.
	prefix=$rivals
	[ "$(id -u)" -ne 0 ] || prefix=/opt/pipelinedht-rivals

	[ -x "$prefix/bin/postgres" ] || micromamba create --yes --quiet --prefix "$prefix" --override-channels --channel conda-forge \
		postgresql=18 redis-server=8 python asyncpg redis-py hiredis django
	[ "$prefix" = "$rivals" ] || ln -sfn "$prefix" "$rivals"
}

from_debian() {
	postgres=$(printf '%s\n' /usr/lib/postgresql/*/bin/postgres | sort -V | tail -n 1)
	if [ ! -x "$postgres" ] || ! command -v redis-server >/dev/null || ! /usr/bin/python3 -c 'import asyncpg, django, hiredis, redis' 2>/dev/null; then
		echo "bench-clients: install micromamba, or: apt-get install postgresql redis-server python3-asyncpg python3-django python3-hiredis python3-redis" >&2
		exit 1
	fi

	mkdir -p "$rivals/bin"
	ln -sf "$postgres" /usr/bin/python3 "$rivals/bin"
}

if [ ! -x "$rivals/bin/postgres" ]; then
	if command -v micromamba >/dev/null; then from_conda_forge; else from_debian; fi
fi
[ -d bin/node_modules/express ] || npm install --prefix bin --no-save --no-audit --no-fund --ignore-scripts pg@8.23.1 ioredis@6.2.0 \
	express@5.3.0 express-session@1.19.0 connect-pg-simple@10.0.0 connect-redis@11.0.0 redis@6.4.0
