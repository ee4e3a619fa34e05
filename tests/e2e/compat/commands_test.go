//go:build e2e

package compat_test

import (
	"testing"

	"pipelinedht/tests/harness"
)

// Operators upgrade the commands on their own machines before or after the nodes.
func TestCommandsAndNodesOfLastReleaseWorkWithCurrentOnes(t *testing.T) {
	old, current := harness.BuildCommit(t, lastRelease(t)), harness.Program()
	t.Parallel()
	// $1 has the commands under test, and $2 is the node's release. The settings come first, because each command reads them.
	const script = `set -eux; dht=$1 other=$2; export DHT_ADDR=$3 DHT_TIMEOUT=20s; cd "$4"
		is() { want=$1; shift; got=$("$@"); [ "$got" = "$want" ]; }
		exits() { want=$1; shift; got=0; "$@" || got=$?; [ $got = "$want" ]; }
		"$dht" config replicas 5; "$dht" config missing 404; "$dht" config replace-after 2h
		"$dht" ready; "$dht" where a/1

		"$dht" put a/1 one; is one "$dht" get a/1; exits 3 "$dht" get a/2
		exits 4 "$dht" put a/1 other --if-version 7
		is 2 "$dht" add a/2 2
		echo '{"key":"a/3","value":"three"}' | "$dht" import -
		is 3 "$dht" count --prefix a/; is "$(printf 'a/1\na/2\na/3')" "$dht" keys --prefix a/

		"$dht" lock mutex -- sh -c '"$0" lock mutex --timeout 1s -- true; [ $? = 4 ]' "$other"
		"$other" lock mutex -- sh -c '"$0" lock mutex --timeout 1s -- true; [ $? = 4 ]' "$dht"

		"$dht" backup repository/
		"$dht" del --prefix a/ --yes; is 0 "$dht" count --prefix a/
		"$dht" restore repository/; is 3 "$dht" count --prefix a/
		"$dht" export --prefix a/`

	for name, c := range map[string]struct{ commands, node string }{"old commands": {old, current}, "old node": {current, old}} {
		t.Run(name, func(t *testing.T) {
			n := harness.StartSpec(t, harness.Spec{Name: "peer1", Program: c.node, Args: []string{"--partitions", "4"}})

			r := harness.Shell(t, script, c.commands, c.node, n.Address(), t.TempDir())

			harness.ExpectExit(t, r, harness.ExitOK, `"value":"three"`)
		})
	}
}
