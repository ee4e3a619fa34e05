#!/bin/sh
# Runs after an install or an upgrade, and also after one that failed or was cancelled. The first argument is
# "configure" or "abort-..." from dpkg, and the number of installed versions from rpm.
set -e
getent passwd dht >/dev/null || useradd --system --user-group --home-dir /var/lib/dht --shell /usr/sbin/nologin dht
# So the node can read what an administrator puts there, such as its secret.
chgrp dht /etc/dht
chmod g+s /etc/dht

case "$1" in
[0-9]*)
	[ "$1" != 1 ] || systemctl preset dht.service
	restart="systemctl try-restart"
	;;
*)
	# Debian's way: a service is enabled and starts at once, unless an administrator has said otherwise.
	if deb-systemd-helper --quiet was-enabled dht.service; then
		deb-systemd-helper enable dht.service >/dev/null
	else
		deb-systemd-helper update-state dht.service >/dev/null
	fi
	# An upgrade has the old version as its second argument. It does not start a node that somebody has stopped.
	restart="deb-systemd-invoke try-restart"
	if [ -z "$2" ] || [ -e /run/dht-installing ]; then
		restart="deb-systemd-invoke restart"
	fi
	rm -f /run/dht-installing
	;;
esac
# After a failure the old version stays. If it still runs, it goes on undisturbed. It was stopped only if it
# was about to be removed.
case "$1" in
abort-remove) restart="deb-systemd-invoke start" ;;
abort-*) exit 0 ;;
esac

[ -d /run/systemd/system ] || exit 0
systemctl daemon-reload
# Only an administrator enables the backup. It may have been stopped by a removal of the package.
if systemctl --quiet is-enabled dht-backup.service; then
	$restart dht-backup.service || echo "the backup does not run: 'systemctl status dht-backup' says why"
fi
# This returns when the node is ready, so packages may be upgraded on one machine after the other. But no package can wait
# for a cluster that is not there.
timeout 120 $restart dht.service || echo "dht is not ready: 'systemctl status dht' says why"
