#!/bin/sh
# Starts three nodes on this machine, in memory, joins them, prints what to try,
# and stops them on Ctrl-C. Usage: cluster.sh path/to/dht [first port [directory for pid files]]
set -eu
dht=$1
port1=${2:-9876}
port2=$((port1 + 1))
port3=$((port1 + 2))
dir=${3:-$(dirname "$dht")}

answers() { "$dht" peers --addr "localhost:$1" >/dev/null 2>&1; }

# A new peer1 would take the others out of a cluster that still runs.
for port in "$port1" "$port2" "$port3"; do
	if answers "$port"; then
		echo "a node runs on port $port: stop it first"
		exit 1
	fi
done

# A pid file goes with its process, so that stop never signals an ID that was reused.
serve() {
	trap '' HUP TERM
	"$dht" serve --name "$1" --port "$2" --log-level warn &
	echo $! >"$dir/$1.pid"
	wait
	rm -f "$dir/$1.pid"
}

stop() {
	trap '' HUP INT TERM
	for name in peer1 peer2 peer3; do
		[ ! -f "$dir/$name.pid" ] || kill -TERM "$(cat "$dir/$name.pid")" 2>/dev/null || true
	done
	wait
	echo "stopped"
}

rm -f "$dir/peer1.pid" "$dir/peer2.pid" "$dir/peer3.pid"
trap stop EXIT
trap 'exit 0' HUP INT TERM
serve peer1 "$port1" &
serve peer2 "$port2" &
serve peer3 "$port3" &

for i in 1 2 3; do
	port=$((port1 + i - 1))
	tries=0
	until answers "$port"; do
		tries=$((tries + 1))
		sleep 0.1
		[ -f "$dir/peer$i.pid" ] && [ "$tries" -lt 100 ] || { echo "peer$i did not start on port $port"; exit 1; }
	done
	[ "$i" = 1 ] || "$dht" join --addr "localhost:$port" "peer1:localhost:$port1"
done

cat <<EOF

A cluster of three serves on ports $port1, $port2 and $port3. Any node serves any key.
In a second terminal, write to peer3, kill it, and read from another node:

  curl -X PUT --data-binary hello localhost:$port3/db/greeting
  kill -9 $(cat "$dir/peer3.pid")
  curl localhost:$port1/db/greeting

Start it again. It has lost its memory, and rejoins by itself:

  $dht serve --name peer3 --port $port3 &
  $dht ready --wait --addr localhost:$port3
  $dht status --addr localhost:$port1

The console is at http://localhost:$port1. Ctrl-C stops the nodes that were started here.
EOF
wait
