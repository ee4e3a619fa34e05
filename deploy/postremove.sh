#!/bin/sh
# After a removal. Settings and data stay, until dpkg says "purge".
set -e
if [ "$1" = purge ]; then
	deb-systemd-helper purge dht.service >/dev/null
	rm -f /etc/systemd/system/multi-user.target.wants/dht-backup.service
	rm -rf /etc/dht /var/lib/dht
fi
[ ! -d /run/systemd/system ] || systemctl daemon-reload
