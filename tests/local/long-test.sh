#!/bin/sh
# Runs go test with the given arguments. Ends with the failed and skipped tests, with reasons, and with the slowest tests.
set -u
go=${GO:-go}
gotestsum=gotest.tools/gotestsum@v1.13.0

events=$(mktemp) || exit
trap 'rm -f "$events"' EXIT
trap 'exit 1' INT TERM

"$go" run "$gotestsum" --format standard-quiet --jsonfile-timing-events "$events" -- -count=1 -vet=off -timeout 30m "$@"
status=$?
"$go" run "$gotestsum" tool slowest --jsonfile "$events" --threshold 15s | sed 's/^/=== SLOW: /'
exit "$status"
