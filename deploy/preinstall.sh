#!/bin/sh
# Before the files are unpacked. Only here does dpkg tell an upgrade from an installation after a removal, which has
# stopped the node. postinstall.sh needs to know that.
set -e
[ -d /run/systemd/system ] || exit 0
[ "$1" != install ] || touch /run/dht-installing
