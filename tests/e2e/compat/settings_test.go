//go:build e2e

package compat_test

import (
	"testing"

	"pipelinedht/tests/harness"
)

// The commands of this release cannot read a ring that has replace_after.
const firstWithReplaceAfter = "d8b761a6c07cae9ae6c7bb007d65c1c4d72d0b57"

func TestCommandsWorkWithAllSettingsChanged(t *testing.T) {
	old, current := harness.BuildCommit(t, firstWithReplaceAfter), harness.Program()
	t.Parallel()
	for _, c := range []struct{ node, commands string }{{current, current}, {current, old}, {old, current}} {
		n := harness.StartSpec(t, harness.Spec{Name: "peer1", Program: c.node, Args: []string{"--partitions", "4"}})
		const script = `set -ex; export DHT_ADDR="$2" DHT_TIMEOUT=20s
			"$1" config replicas 5; "$1" config missing 404; "$1" config replace-after 2h
			"$1" add counter 1; "$1" lock mutex -- true; "$1" backup "$3"; "$1" restore "$3"; "$1" export`

		r := harness.Shell(t, script, c.commands, n.Address(), harness.Dir(t, "repository"))

		harness.ExpectExit(t, r, harness.ExitOK, `"key":"counter"`)
	}
}
