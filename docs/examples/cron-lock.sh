#!/bin/sh
# Runs a command on one machine only, though all machines have the same crontab:
#
#   0 3 * * *  cron-lock.sh backup /usr/local/bin/backup
#
# A machine that finds the lock taken does nothing. If the machine that runs the command dies, its lock ends
# after HOLD seconds. DHT_ADDR has the nodes, as host:port or URLs, and DHT_TOKEN a token with write:locks/.
#
# "dht lock" does the same, and can wait for its turn. If the lock is lost, it also stops the command's children.
set -eu
usage() { echo "usage: $0 NAME COMMAND...    $*" >&2; exit 2; }
[ $# -ge 2 ] || usage
case $1 in '' | .* | *[!A-Za-z0-9._-]*) usage "(NAME goes into a URL: use letters, digits, '.', '_' and '-')" ;; esac
hold=${HOLD:-60}
case $hold in *[!0-9]* | 0* | [1-5]) usage "(HOLD is a number of seconds, at least 6)" ;; esac
lock=db/locks/$1
shift

# The token goes through a pipe: other users of this machine can see the arguments of curl.
ask() { echo "header = \"Authorization: Bearer ${DHT_TOKEN:-}\"" | curl -K - -gs -o /dev/null "$@"; }

# Take the nodes that are ready. One that has left its cluster still grants locks, but they exclude nobody.
nodes=
for node in $(echo "${DHT_ADDR:-localhost:9876}" | tr , ' '); do
	if ask -f --max-time 5 "${node%/}/readyz"; then nodes="$nodes${node%/} "; fi
done
[ -n "$nodes" ] || { echo "no node is ready: see dht status" >&2; exit 1; }

renewed=$(date +%s) # the TTL starts no earlier than the request
answer=$(ask --max-time $((hold / 2)) -X PUT -H 'If-None-Match: *' -H "DHT-TTL: $hold" --data-raw "$(hostname)" \
	-w '%{http_code} %header{etag}' "${nodes%% *}/$lock") || true
case $answer in
200*) version=${answer#* } ;; # the ETag of our lock. Nobody else's lock has it.
412*) echo "another machine does it" >&2; exit 0 ;;
000*) echo "no response from ${nodes%% *}" >&2; exit 1 ;;
*) echo "${nodes%% *} responds with status $answer" >&2; exit 1 ;;
esac

# renew extends the lock through any node. It fails if the lock is lost, or expires in a second or two.
renew() {
	while true; do
		for node in $nodes; do
			now=$(date +%s)
			left=$((renewed + hold - 2 - now))
			[ "$left" -gt 0 ] || return 1
			case $(ask --max-time $(((left + 1) / 2)) -X PATCH -H "If-Match: $version" -H "DHT-TTL: $hold" -w '%{http_code}' "$node/$lock") in
			200) renewed=$now; return 0 ;;
			4*) return 1 ;;
			esac
		done
		[ "$left" -gt 1 ] || return 1
		sleep 1
	done
}

"$@" &
job=$!
(
	# Renew the lock as long as the command runs, even if this script is killed. If it is lost, the command must stop.
	while sleep $((hold / 3)) && kill -0 "$job"; do
		renew && continue
		kill "$job"
		(sleep 1; kill -KILL "$job") & # before the lock expires
		break
	done
) >/dev/null 2>&1 & # Its "sleep" outlives this script, and must not keep the output open for whoever reads it.
renewal=$!

status=0
wait "$job" || status=$?
kill "$renewal" 2>/dev/null || echo "the lock was lost" >&2
for node in $nodes; do
	if ask -f --max-time 5 -X DELETE -H "If-Match: $version" "$node/$lock"; then break; fi
done
exit "$status"
