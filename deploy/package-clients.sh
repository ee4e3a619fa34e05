#!/bin/sh
# Builds the wheel of the Python client and the npm tarball of the JavaScript client. "make dist" runs it:
#
#   sh deploy/package-clients.sh v1.2.3 dist linux/amd64
#
# For each platform, it also packs the program in that directory, here dist/dht-linux-amd64, for pip and for npm.
#
# It leaves out a package whose tools are missing, and says so: "make dist" needs only Go for binaries and images.
set -eu
[ $# -ge 2 ] || { echo "usage: $0 VERSION DIRECTORY [PLATFORM...]" >&2; exit 2; }
version=${1#v}
mkdir -p "$2"
out=$(cd "$2" && pwd)
shift 2

# After a git tag the version can be like 1.2.4-0.20270102150405-0123456789ab. npm takes that, but Python (PEP 440)
# needs 1.2.4.dev20270102150405+0123456789ab. After 1.3.0-rc1 it must sort behind it, and +dirty may follow.
python_version=$(echo "$version" | sed -E '
	s/-(0\.)?([0-9]{14})-/.dev\2+/
	s/\.0\.([0-9]{14})-/.post0.dev\1+/
	s/(\+.*)\+/\1./')

# The build runs in a copy, because it writes the version into the sources and leaves files behind.
copy=$(mktemp -d)
trap 'rm -rf "$copy"' EXIT
cd "$(dirname "$0")/.."
mkdir -p "$copy/deploy" "$copy/httpapi/client/javascript" "$copy/httpapi/client/python/dht"
cp LICENSE README.md package.json pyproject.toml "$copy"
cp deploy/build-javascript.mjs deploy/package_program.py "$copy/deploy"
cp httpapi/client/javascript/*.js httpapi/client/javascript/*.d.ts "$copy/httpapi/client/javascript"
package=httpapi/client/python/dht
cp $package/*.py $package/py.typed "$copy/$package"
sed "s/^__version__ = .*/__version__ = \"$python_version\"/" $package/__init__.py >"$copy/$package/__init__.py"
cd "$copy"

works() { "$@" >/dev/null 2>&1; }

build_wheel() {
	echo "build the Python package"
	# A Python that has the build tools needs no network. Otherwise pip downloads them.
	pip_wheel="python3 -m pip wheel"
	for python in python3 /usr/bin/python3; do
		if works $python -c 'import setuptools, wheel, pip'; then
			pip_wheel="$python -m pip wheel --no-build-isolation --no-index"
			break
		fi
	done
	$pip_wheel --quiet --no-deps --wheel-dir "$out" .
}

build_tarball() {
	echo "build the JavaScript package"
	npm pkg set version="$version"
	npm run --silent prepare
	npm pkg delete scripts # The tarball is built already, and npm would ask its users to approve the script.
	npm pack --loglevel=error >pack.log || { cat pack.log >&2; exit 1; }
	mv pipelinedht-*.tgz "$out/dht-js-$version.tgz" # npm's name for it is that of the Helm chart
}

if works python3 -c 'import pip'; then build_wheel; else echo "no Python package: it needs python3 with pip"; fi
# An older tsc rejects the target of build-javascript.mjs.
if works npm --version && works tsc --target es2026 --version; then
	build_tarball
else
	typescript=$(sed -n 's/.*"typescript": "\([^"]*\)".*/\1/p' package.json)
	echo "no JavaScript package: it needs npm, and a tsc that knows ES2026: npm install --global typescript@$typescript"
fi

for platform; do
	works python3 --version || { echo "no packages of the program: they need python3"; break; }
	binary=$out/dht-${platform%/*}-${platform#*/}
	[ "${platform%/*}" != windows ] || binary=$binary.exe
	python3 deploy/package_program.py "$binary" "$platform" "$version" "$python_version" "$out"
done
