#!/bin/sh
# Sessions of a web site that end when nobody has used them for a while.
#
#   sessions.sh begin USER    prints the id of a new session
#   sessions.sh user ID       prints whose session it is, and keeps it for another while
#   sessions.sh end ID
#
# DHT_ADDR has the nodes, as host:port or URLs, and DHT_TOKEN a token with read:sessions/ and write:sessions/. IDLE is
# how long a session lives without use. The exit status is 1 if the session is over, and 3 if the cluster cannot tell.
set -eu
usage() { echo "usage: $0 begin USER | user ID | end ID" >&2; exit 2; }
over() { echo "the session is over: log in again" >&2; exit 1; }
[ $# -eq 2 ] || usage
idle=${IDLE:-30m}

case $1 in
begin) id=$(od -An -N16 -tx1 /dev/urandom | tr -d ' \n') ;;
user | end) id=$2 ;;
*) usage ;;
esac
# An id comes from a browser. As part of a URL, one such as ../users/7 would name another key.
case $id in '' | *[!0-9a-f]*) over ;; esac

# The token goes through a pipe: other users of this machine can see the arguments of curl.
ask() { echo "header = \"Authorization: Bearer ${DHT_TOKEN:-}\"" | curl -K - -gs "$@"; }

# Take the first node that is ready. One that has left its cluster still responds, but is not.
base=
for node in $(echo "${DHT_ADDR:-localhost:9876}" | tr , ' '); do
	if ask -f --max-time 5 -o /dev/null "${node%/}/readyz"; then base=${node%/}; break; fi
done
[ -n "$base" ] || { echo "no node is ready: see dht status" >&2; exit 3; }

# session sends a request for the session's key, and prints the body of the response.
session() {
	response=$(ask --max-time 40 -w '%{http_code}' -H 'Prefer: handling=strict' "$@" "$base/db/sessions/$id") || response=000
	case $response in
	*200) printf %s "${response%200}" ;;
	*404) return 1 ;;
	000) echo "no response from $base" >&2; exit 3 ;;
	*) printf '%s responds: %s' "$base" "${response%???}" >&2; exit 3 ;;
	esac
}

case $1 in
begin)
	session -X PUT -H "DHT-TTL: $idle" --data-raw "$2" # --data-binary would read a file if USER starts with @
	echo "$id"
	;;
user)
	# PATCH gives the value a new time to live. It fails if the session is over, so none comes back.
	session -X PATCH -H "DHT-TTL: $idle" || over
	session || over
	;;
end)
	session -X DELETE || true # it was over already
	;;
esac
