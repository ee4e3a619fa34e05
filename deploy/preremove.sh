#!/bin/sh
# Before a removal, or before the old version goes in an upgrade: then the node runs on. dpkg says "remove", rpm 0.
set -e
[ -d /run/systemd/system ] || exit 0
case "$1" in
remove) deb-systemd-invoke stop dht-backup.service dht.service ;;
0) systemctl disable --now dht-backup.service dht.service ;;
esac
