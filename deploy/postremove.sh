#!/bin/sh
# After a removal. Settings and data stay, until dpkg says "purge".
set -e
if [ "$1" = purge ]; then
	deb-systemd-helper purge dht.service >/dev/null
	rm -f /etc/systemd/system/multi-user.target.wants/dht-backup.service
	# A mount point can only be emptied. If that failed the purge, dpkg could never finish it.
	for dir in /etc/dht /var/lib/dht; do
		rm -rf "$dir" 2>&1 || echo "$dir stays: if a disk is mounted there, unmount it, and remove the directory"
	done
fi
[ ! -d /run/systemd/system ] || systemctl daemon-reload
