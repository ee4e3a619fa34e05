#!/bin/sh
# Builds the archive of the Helm chart, or says that Helm is missing. "make dist" runs it:
#
#   sh deploy/package-chart.sh v1.2.3 dist
set -eu
[ $# = 2 ] || { echo "usage: $0 VERSION DIRECTORY" >&2; exit 2; }
command -v helm >/dev/null || { echo "no Helm chart: it needs helm"; exit 0; }

# Helm stores the files' times, which differ between checkouts. So it gets a copy with a fixed time.
copy=$(mktemp -d)
trap 'rm -rf "$copy"' EXIT
cp -RL "$(dirname "$0")/helm" "$copy/chart"
TZ=UTC0 find "$copy/chart" -exec touch -t 200001010000 {} +
helm package "$copy/chart" --version "${1#v}" --app-version "$1" --destination "$2"
